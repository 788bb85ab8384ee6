//! A root rotation survives SIGKILL at each step, and the documented shares unseal afterwards.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;
use twinkeep_client::{Client, v1};
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::shamir::FIRST_SHARES;
use twinkeep_tests::{Cluster, Node, eventually, seed};

/// Enough keys for several re-wrap commands.
const KEYS: usize = 600;
const IN_FLIGHT: usize = 32;
/// Longest wait for a step, or for the end of an interrupted run.
const WAIT_MAX: Duration = Duration::from_secs(90);
/// About as long as a run takes from its start to the switch.
const SWITCH_MS: u64 = 300;
/// Long enough for the other nodes to elect a leader.
const DOWNTIME: Duration = Duration::from_millis(1500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    LeaderZone,
    Follower,
    Witness,
    CommandLine,
    /// All nodes, and the command line.
    Everything,
}

struct Drill {
    cluster: Cluster,
    admin: Client,
    victim: Victim,
}

impl Drill {
    /// Waits until both zones are in sync, and returns the nodes to kill.
    async fn targets(&self) -> anyhow::Result<Vec<&Node>> {
        let leader = self.cluster.until_mode(v1::ReplicationMode::Sync).await?;
        let is_target = |node: &&Node| match self.victim {
            Victim::LeaderZone => node.zone == leader.zone,
            Victim::Follower => node.zone != leader.zone && !node.witness,
            Victim::Witness => node.witness,
            Victim::CommandLine => false,
            Victim::Everything => true,
        };
        Ok(self.cluster.nodes().iter().filter(is_target).collect())
    }

    /// Runs the starter's command, and kills the victim once `moment` completes.
    async fn interrupt(
        &self,
        ceremony: &Ceremony<'_>,
        moment: impl Future<Output = anyhow::Result<()>>,
        sets: &[&[String]],
    ) -> anyhow::Result<()> {
        let targets = self.targets().await?;
        let run = self.cluster.spawn_command(&format!("{} --wait 10", ceremony.command()))?;
        moment.await?;
        self.cluster.kill(targets.iter().copied())?;
        // Dropping the process kills it.
        let is_spared = !matches!(self.victim, Victim::CommandLine | Victim::Everything);
        let run = is_spared.then_some(run);
        self.recover(&targets, sets).await?;
        if let Some(mut run) = run {
            run.ended(Instant::now() + WAIT_MAX).await?.context("the command hangs")?;
        }
        Ok(())
    }

    /// Kills the victim between two runs.
    async fn strike(&self, shares: &[String]) -> anyhow::Result<()> {
        let targets = self.targets().await?;
        self.cluster.kill(targets.iter().copied())?;
        self.recover(&targets, &[shares]).await
    }

    /// Restarts nodes, and unseals them with one of the sets until all use a newly created key.
    async fn recover(&self, killed: &[&Node], sets: &[&[String]]) -> anyhow::Result<()> {
        let cluster = &self.cluster;
        if matches!(self.victim, Victim::LeaderZone | Victim::Follower) {
            sleep(DOWNTIME).await;
        }
        killed.iter().try_for_each(|node| cluster.restart_after(node, ""))?;
        let unseal = |node: &Node| {
            let mut refusals = Vec::new();
            for &shares in sets {
                let Err(refusal) = cluster.unseal(node, shares) else { return Ok(()) };
                refusals.push(refusal.to_string());
            }
            bail!("{}", refusals.join("\n"))
        };
        eventually(|| {
            for node in cluster.data_nodes() {
                if cluster.is_sealed(node)? {
                    unseal(node)?;
                }
            }
            let key = cluster.create_key()?;
            cluster.data_nodes().try_for_each(|node| cluster.encrypt_at(node, &key))
        })
    }

    /// Waits until every data node holds the staged key, so that the next kill cannot destroy it.
    async fn until_held(&self) -> anyhow::Result<()> {
        for node in self.cluster.data_nodes() {
            let client = self.cluster.client_at("admin", node)?;
            let held = until(&client, |root| {
                root.staged.as_ref().is_some_and(|staged| !staged.handout.is_empty())
            });
            held.await.with_context(|| format!("{} does not fetch the staged key", node.name))?;
        }
        Ok(())
    }

    /// Interrupts one ceremony at each step up to the switch.
    async fn up_to_the_switch(&self, switch_delay: Duration) -> anyhow::Result<()> {
        let ceremony = Ceremony::rotate_root(&self.cluster, "first");
        let (old, new) = (FIRST_SHARES.map(str::to_owned).to_vec(), ceremony.shares());
        let is_key_lost = self.victim == Victim::Everything;
        ceremony.order()?;
        ceremony.approve()?;

        let staged = until(&self.admin, |root| root.staged.is_some());
        self.interrupt(&ceremony, staged, &[&old]).await.context("while staging")?;
        if is_key_lost && self.cluster.path("first/root.handout").exists() {
            ceremony.restage()?;
        } else {
            ceremony.stage()?;
        }
        ceremony.confirm()?;

        self.until_held().await?;
        self.strike(&old).await.context("after the confirmations")?;
        if is_key_lost {
            self.cluster.fails(ceremony.command(), 4, "--restage")?;
            ceremony.restage()?;
            ceremony.confirm()?;
        }

        self.until_held().await?;
        let switching = async {
            sleep(switch_delay).await;
            Ok(())
        };
        self.interrupt(&ceremony, switching, &[&new, &old]).await.context("while switching")?;
        if is_key_lost && epoch(&root(&self.admin).await?) == 1 {
            ceremony.restage()?;
            ceremony.confirm()?;
        }
        ceremony.finish()
    }

    /// Interrupts a second ceremony after its switch, since the first may have finished meanwhile.
    async fn after_the_switch(&self) -> anyhow::Result<()> {
        let ceremony = Ceremony::rotate_root(&self.cluster, "second");
        let new = ceremony.shares();
        ceremony.prepare()?;
        let rewrapping = until(&self.admin, |root| {
            epoch(root) == 3 && root.rewrap.as_ref().is_none_or(|progress| progress.done > 0)
        });
        self.interrupt(&ceremony, rewrapping, &[&new]).await.context("while re-wrapping")?;
        ceremony.finish()?;
        self.strike(&new).await.context("after the retirement")
    }
}

async fn root(client: &Client) -> anyhow::Result<v1::DescribeRootResponse> {
    Ok(client.describe_root(v1::DescribeRootRequest::default()).await?)
}

async fn until(
    client: &Client,
    holds: impl Fn(&v1::DescribeRootResponse) -> bool,
) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let described = root(client).await;
        if described.as_ref().is_ok_and(&holds) {
            return Ok(());
        }
        ensure!(began.elapsed() < WAIT_MAX, "the step was not reached: {described:?}");
        sleep(Duration::from_millis(5)).await;
    }
}

fn epoch(root: &v1::DescribeRootResponse) -> u32 {
    root.root_key.as_ref().map_or(0, |key| key.epoch)
}

/// Creates keys, and returns a ciphertext of each.
async fn ciphertexts(cluster: &Cluster) -> anyhow::Result<Vec<v1::DecryptRequest>> {
    let app = cluster.client("app")?.with_deadline(WAIT_MAX);
    let app = &app;
    let created = stream::iter(0..KEYS).map(|_| async move {
        let key_id = app.create_key(cluster.new_key()?).await?.key.context("no key")?.key_id;
        let request = v1::EncryptRequest { key_id, plaintext: "kept".into(), ..Default::default() };
        let ciphertext = app.encrypt(request).await?.ciphertext;
        anyhow::Ok(v1::DecryptRequest { ciphertext, ..Default::default() })
    });
    created.buffer_unordered(IN_FLIGHT).try_collect().await
}

async fn survives(victim: Victim) -> anyhow::Result<()> {
    let seed = seed();
    println!("seed {seed} (TWINKEEP_TEST_SEED)");
    let switch_delay =
        Duration::from_millis(StdRng::seed_from_u64(seed).random_range(0..SWITCH_MS));
    let cluster = Cluster::small().await?.without_rate_limits()?.with_shares().await?;
    let ciphertexts = ciphertexts(&cluster).await?;
    let drill = Drill { admin: cluster.client("admin")?, cluster, victim };
    let drilled = async {
        drill.up_to_the_switch(switch_delay).await?;
        drill.after_the_switch().await
    };
    Box::pin(drilled).await.with_context(|| drill.cluster.last_messages())?;
    for node in drill.cluster.data_nodes() {
        let app = drill.cluster.client_at("app", node)?.with_deadline(WAIT_MAX);
        for request in &ciphertexts {
            ensure!(app.decrypt(request.clone()).await?.plaintext == "kept");
        }
    }
    Ok(())
}

mod slow_every_step_survives_kills {
    use super::{Victim, survives};

    #[tokio::test(flavor = "multi_thread")]
    async fn of_the_leaders_zone() -> anyhow::Result<()> {
        survives(Victim::LeaderZone).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn of_a_follower() -> anyhow::Result<()> {
        survives(Victim::Follower).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn of_the_witness() -> anyhow::Result<()> {
        survives(Victim::Witness).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn of_the_command_line() -> anyhow::Result<()> {
        survives(Victim::CommandLine).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn of_everything() -> anyhow::Result<()> {
        survives(Victim::Everything).await
    }
}
