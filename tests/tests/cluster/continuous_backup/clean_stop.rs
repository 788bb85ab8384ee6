//! Nodes get SIGTERM under write load, and a restore then has every acknowledged write.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::{Signal, kill_process};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use twinkeep_client::{Client, v1};
use twinkeep_testkit::tier::sized;
use twinkeep_tests::backup::LOCAL_FOLDER;
use twinkeep_tests::{Cluster, Node, eventually, rounds};

use super::incident::Incident;

const UPLOADED: &str = "the backup has every write that this node knows";
const NOT_UPLOADED: &str = "the last writes may be missing from the backup";
const CALL_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Default)]
struct Acknowledged {
    keys: Vec<String>,
    revoked_tokens: Vec<String>,
}

struct Load {
    acknowledged: watch::Receiver<Acknowledged>,
    task: JoinHandle<()>,
}

impl Load {
    /// Returns once `count` keys and revocations are acknowledged. The writes go on.
    async fn start(cluster: &Cluster, count: usize) -> anyhow::Result<Self> {
        let client = |caller| {
            anyhow::Ok(cluster.client_at(caller, cluster.node("a1")?)?.with_deadline(CALL_MAX))
        };
        let (app, admin, request) = (client("app")?, client("admin")?, cluster.new_key()?);
        let (sender, mut acknowledged) = watch::channel(Acknowledged::default());
        let task = tokio::spawn(async move {
            loop {
                let (created, token) =
                    tokio::join!(app.create_key(request.clone()), revoke_new_token(&admin));
                sender.send_modify(|all| {
                    all.keys.extend(created.ok().and_then(|done| done.key).map(|key| key.key_id));
                    all.revoked_tokens.extend(token);
                });
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        let enough =
            acknowledged.wait_for(|all| all.keys.len().min(all.revoked_tokens.len()) >= count);
        tokio::time::timeout(Duration::from_secs(60), enough).await.context("too few writes")??;
        Ok(Self { acknowledged, task })
    }

    /// Restores the stopped cluster on a1, and looks for every acknowledged write.
    async fn check_restore(self, incident: &mut Incident) -> anyhow::Result<()> {
        self.task.abort();
        drop(self.task.await);
        let Acknowledged { keys, revoked_tokens } = self.acknowledged.borrow().clone();
        incident.restore("")?;
        incident.resume()?;
        let client = |caller| incident.cluster.client_at(caller, incident.cluster.node("a1")?);
        let (app, admin) = (client("app")?, client("admin")?);
        for key_id in &keys {
            let request = v1::DescribeKeyRequest { key_id: key_id.clone(), ..Default::default() };
            app.describe_key(request).await.with_context(|| format!("{key_id} is lost"))?;
        }
        let mut request = v1::ListCredentialsRequest::default();
        let mut revoked = Vec::new();
        loop {
            let page = admin.list_credentials(request.clone()).await?;
            revoked.extend(page.credentials.into_iter().filter(|one| one.revoked_unix_ms != 0));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        for id in &revoked_tokens {
            ensure!(revoked.iter().any(|one| one.id == *id), "the revocation of {id} is lost");
        }
        println!("{} keys and {} revocations are back", keys.len(), revoked_tokens.len());
        Ok(())
    }
}

async fn revoke_new_token(admin: &Client) -> Option<String> {
    let request =
        v1::CreateTokenRequest { caller: "app".to_owned(), lifetime_s: 3600, ..Default::default() };
    let token_id = admin.create_token(request).await.ok()?.credential.as_ref()?.id.clone();
    let request = v1::RevokeTokenRequest { token_id: token_id.clone(), ..Default::default() };
    admin.revoke_token(request).await.ok().map(|_| token_id)
}

/// Sends SIGTERM to running nodes at once, and waits until they have exited.
fn stop<'a>(cluster: &Cluster, nodes: impl IntoIterator<Item = &'a Node>) -> anyhow::Result<()> {
    let running = Vec::from_iter(nodes.into_iter().filter_map(|it| Some((it, cluster.pid(it)?))));
    running.iter().try_for_each(|(_, pid)| kill_process(*pid, Signal::TERM))?;
    eventually(|| {
        ensure!(running.iter().all(|(node, _)| cluster.pid(node).is_none()), "a node still runs");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_uploads_its_last_writes_or_says_that_it_could_not() -> anyhow::Result<()> {
    let mut incident = Incident::on_one_node().await?;
    let stops = rounds(sized(2, 20));
    for round in 0..stops {
        // The count moves the stop within the interval between two uploads.
        let load = Load::start(&incident.cluster, 3 + round * 7 % 20).await?;
        stop(&incident.cluster, incident.cluster.nodes())?;
        load.check_restore(&mut incident).await.with_context(|| format!("round {round}"))?;
    }
    incident.backup().verify("--all")?;

    let (cluster, a1) = (&incident.cluster, incident.cluster.node("a1")?);
    incident.run(&format!("mv {LOCAL_FOLDER} unmounted; touch {LOCAL_FOLDER}"))?;
    incident.create_key()?;
    stop(cluster, [a1])?;
    let log = cluster.messages(a1);
    let counts = [UPLOADED, NOT_UPLOADED].map(|text| log.matches(text).count());
    ensure!(counts == [stops, 1], "{counts:?}: {log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_stop_together_upload_their_last_writes() -> anyhow::Result<()> {
    for _ in 0..rounds(sized(1, 5)) {
        let mut incident = Incident::new(Cluster::small().await?)?;
        let load = Load::start(&incident.cluster, 5).await?;
        stop(&incident.cluster, incident.cluster.nodes())?;
        load.check_restore(&mut incident).await?;
        incident.backup().verify("--all")?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn last_node_uploads_its_last_writes_without_a_quorum() -> anyhow::Result<()> {
    let mut incident = Incident::new(Cluster::small().await?)?;
    let load = Load::start(&incident.cluster, 5).await?;
    let cluster = &incident.cluster;
    let leader = cluster.until_mode(v1::ReplicationMode::Sync).await?;
    cluster.kill(cluster.nodes().iter().filter(|node| node.name != leader.name))?;
    stop(cluster, [leader])?;
    load.check_restore(&mut incident).await
}
