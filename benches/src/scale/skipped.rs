//! The cost of calls beside records that they skip: destroyed keys, revoked tokens, and secrets in
//! subfolders.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use twinkeep_client::v1;
use twinkeep_report::{Report, Target};
use twinkeep_tests::clocks::{DAY_S, restart_with_clocks, set_clocks};
use twinkeep_tests::{Cluster, eventually};

use super::costs::{LOADING_CALL_MAX, LOADING_IN_FLIGHT};
use super::{deletion, erasure, new_instance, new_secret};
use crate::load::sample::median;
use crate::servers::cluster::{APP, Nodes};
use crate::system::cores;

/// The records of each kind in the smaller tenant.
const FEW: u32 = 1000;
/// The enabled keys, and the subfolders, of each tenant: one page.
const LISTED: u32 = 100;
/// Calls of each kind for each tenant.
const ROUNDS: usize = 101;
const ATTEMPTS_MAX: usize = 5;
const DESTRUCTION_MAX: Duration = Duration::from_secs(1800);
/// Each is the name of an instance and of a caller.
const TENANTS: [&str; 2] = ["few", "many"];

pub(super) async fn run(nodes: &Nodes, many: u32, report: &mut Report) -> anyhow::Result<()> {
    let cluster = nodes.cluster();
    set_clocks(cluster, cluster.nodes(), 0)?;
    restart_with_clocks(cluster, cluster.nodes())?;
    cluster.until_mode(v1::ReplicationMode::Sync).await?;
    nodes.pin(&[cores::SERVER, cores::LOAD])?;
    for (tenant, count) in TENANTS.into_iter().zip([FEW, many]) {
        load(cluster, tenant, count).await?;
        println!("loaded {count} records of each kind");
    }
    destroy_keys(cluster).await?;
    let (node, _) = nodes.leader_and_follower().await?;
    let app = nodes.client(&node)?;
    let admin = &cluster.client_at("admin", &node)?;
    // Until their erasure, the store steps over the deleted rows of key material.
    let deleted = app.delete_secret(deletion("few", "first".to_owned())).await?;
    erasure::until_erased(&node, deleted.state_index).await?;

    let keys = ratio(|instance_id| {
        app.list_keys(v1::ListKeysRequest { instance_id, ..Default::default() })
    });
    let folder = ratio(|instance_id| {
        app.list_secrets(v1::ListSecretsRequest {
            instance_id,
            one_per_folder: true,
            ..Default::default()
        })
    });
    let credentials = ratio(|caller| {
        admin.list_credentials(v1::ListCredentialsRequest { caller, ..Default::default() })
    });
    let token = ratio(|caller| retried(move || admin.create_token(new_token(caller.clone()))));
    for (call, records, ratio) in [
        ("ListKeys page", "destroyed keys", keys.await?),
        ("ListSecrets page of a folder", "secrets in subfolders", folder.await?),
        ("ListCredentials page", "revoked tokens", credentials.await?),
        ("CreateToken", "revoked tokens", token.await?),
    ] {
        report.add(format!("{call}, {many} {records}, to {FEW}"), ratio, "×", Target::AtMost(1.5));
    }
    Ok(())
}

fn new_token(caller: String) -> v1::CreateTokenRequest {
    v1::CreateTokenRequest { caller, lifetime_s: 30 * DAY_S, ..Default::default() }
}

async fn load(cluster: &Cluster, tenant: &str, count: u32) -> anyhow::Result<()> {
    let app = cluster.client(APP)?.with_deadline(LOADING_CALL_MAX);
    let admin = cluster.client("admin")?.with_deadline(LOADING_CALL_MAX);
    admin.create_instance(new_instance(tenant.to_owned())).await?;
    cluster.until_caught_up().await?;
    // The first secret creates the default key.
    app.create_secret(new_secret(tenant, "first".to_owned())).await?;
    let new_key = v1::CreateKeyRequest { instance_id: tenant.to_owned(), ..cluster.new_key()? };
    let add = async |number: u32| {
        let key_id = app.create_key(new_key.clone()).await?.key.context("no key")?.key_id;
        if number < count {
            app.schedule_key_deletion(v1::ScheduleKeyDeletionRequest {
                key_id,
                pending_window_days: 7,
                ..Default::default()
            })
            .await?;
            app.create_secret(new_secret(tenant, format!("{}/{number}", number % LISTED))).await?;
            let created = retried(|| admin.create_token(new_token(tenant.to_owned()))).await?;
            let token_id = created.credential.context("no credential")?.id;
            admin.revoke_token(v1::RevokeTokenRequest { token_id, ..Default::default() }).await?;
        }
        anyhow::Ok(())
    };
    stream::iter((0..count + LISTED).map(&add))
        .buffer_unordered(LOADING_IN_FLIGHT)
        .try_collect()
        .await
}

/// Repeats a call that the client does not retry, because a leader can change under this load.
async fn retried<T, E, F: Future<Output = Result<T, E>>>(call: impl Fn() -> F) -> Result<T, E> {
    for _ in 1..ATTEMPTS_MAX {
        if let Ok(response) = call().await {
            return Ok(response);
        }
    }
    call().await
}

/// Moves the clocks past the waiting period, and waits until no key is pending deletion.
async fn destroy_keys(cluster: &Cluster) -> anyhow::Result<()> {
    set_clocks(cluster, cluster.nodes(), 8 * DAY_S)?;
    let confirm = "twinkeep cluster confirm-deletions";
    let hold =
        eventually(|| cluster.succeeds(&format!("{confirm} --output json | jq -e .hold.id")))?;
    eventually(|| cluster.succeeds(&format!("{confirm} --hold {hold}")))?;
    let app = cluster.client(APP)?.with_deadline(LOADING_CALL_MAX);
    let began = Instant::now();
    for tenant in TENANTS {
        let pending = v1::ListKeysRequest {
            instance_id: tenant.to_owned(),
            state: v1::KeyState::PendingDeletion.into(),
            page_size: 1,
            ..Default::default()
        };
        while !app.list_keys(pending.clone()).await?.keys.is_empty() {
            ensure!(began.elapsed() < DESTRUCTION_MAX, "the keys are not destroyed");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    Ok(())
}

/// Calls for the two tenants in turn, and returns the ratio of their median latencies.
async fn ratio<T, F>(call: impl Fn(String) -> F) -> anyhow::Result<f64>
where
    F: Future<Output = Result<T, twinkeep_client::Error>>,
{
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (tenant, times) in TENANTS.into_iter().zip(&mut times) {
            let sent = Instant::now();
            Box::pin(call(tenant.to_owned())).await?;
            times.push(sent.elapsed().as_secs_f64());
        }
    }
    let [few, many] = times.map(median);
    Ok(many / few)
}
