//! Leadership leaves a drained zone, and returns to the preferred zone. No acknowledged write is
//! lost, and no write fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::time::sleep;
use twinkeep_client::{Client, v1};
use twinkeep_tests::{Cluster, Node};

/// Tasks that create keys.
const WRITERS: usize = 4;
/// Longest wait for leadership to move.
const LEADERSHIP_MAX: Duration = Duration::from_secs(30);

/// The writers' results.
#[derive(Default)]
struct Written {
    keys: Vec<String>,
    failures: Vec<String>,
    /// When each key was acknowledged.
    at: Vec<Instant>,
    /// The state index that covers all keys.
    state_index: u64,
}

async fn write(client: Client, request: v1::CreateKeyRequest, stop: Arc<AtomicBool>) -> Written {
    let mut written = Written::default();
    while !stop.load(Ordering::Relaxed) {
        match client.create_key(request.clone()).await {
            Ok(response) => {
                written.keys.extend(response.key.map(|key| key.key_id));
                written.at.push(Instant::now());
            }
            Err(error) => written.failures.push(error.to_string()),
        }
    }
    written.state_index = client.state_index();
    written
}

/// Writers that run until they are stopped.
struct Writers {
    stop: Arc<AtomicBool>,
    running: Vec<tokio::task::JoinHandle<Written>>,
}

impl Writers {
    fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let start = |_| {
            let client = cluster.client("app")?;
            Ok(tokio::spawn(write(client, cluster.new_key()?, Arc::clone(&stop))))
        };
        let running = (0..WRITERS).map(start).collect::<anyhow::Result<_>>()?;
        Ok(Self { stop, running })
    }

    async fn stop(self) -> anyhow::Result<Written> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Written::default();
        for writer in self.running {
            let Written { keys, failures, at, state_index } = writer.await?;
            all.keys.extend(keys);
            all.failures.extend(failures);
            all.at.extend(at);
            all.state_index = all.state_index.max(state_index);
        }
        all.at.sort_unstable();
        Ok(all)
    }
}

impl Written {
    /// Returns the longest interval without an acknowledgement that overlaps `from` to `to`.
    fn gap(&self, from: Instant, to: Instant) -> Duration {
        let pairs = self.at.windows(2).filter(|pair| pair[1] >= from && pair[0] <= to);
        pairs.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Checks that a node shows every key that was acknowledged.
    async fn check_complete_at(&self, cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
        let client = cluster.client_at("app", node)?;
        client.require_state_index(self.state_index);
        let mut shown = std::collections::HashSet::new();
        let mut request = v1::ListKeysRequest { page_size: 1000, ..Default::default() };
        loop {
            let page = client.list_keys(request.clone()).await?;
            shown.extend(page.keys.into_iter().map(|key| key.key_id));
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
        let lost = self.keys.iter().filter(|key| !shown.contains(*key)).count();
        ensure!(lost == 0, "{lost} of {} keys are not at {}", self.keys.len(), node.name);
        Ok(())
    }
}

/// Returns the leader, as any node knows it.
async fn leader(admin: &Client, cluster: &Cluster) -> anyhow::Result<Option<Node>> {
    let status = admin.get_status(v1::GetStatusRequest::default()).await?;
    let address = status.leader_address;
    Ok(cluster.nodes().iter().find(|node| node.client_address.to_string() == address).cloned())
}

async fn until_led_in(admin: &Client, cluster: &Cluster, zone: &str) -> anyhow::Result<Node> {
    let began = Instant::now();
    loop {
        match leader(admin, cluster).await {
            Ok(Some(leader)) if leader.zone == zone => return Ok(leader),
            found => {
                ensure!(began.elapsed() < LEADERSHIP_MAX, "zone {zone} does not lead: {found:?}")
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
}

async fn until_in_sync(admin: &Client) -> anyhow::Result<()> {
    until_mode(admin, v1::ReplicationMode::Sync).await
}

async fn until_mode(admin: &Client, mode: v1::ReplicationMode) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let status = admin.get_status(v1::GetStatusRequest::default()).await?;
        if status.replication.is_some_and(|r| r.mode() == mode) {
            return Ok(());
        }
        ensure!(began.elapsed() < LEADERSHIP_MAX, "the mode does not become {mode:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn other(zone: &str) -> &'static str {
    if zone == "a" { "b" } else { "a" }
}

/// Runs a command that must fail a precondition, and returns its error.
fn refused(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<String> {
    let output = cluster.try_twinkeep(arguments)?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.code() == Some(4), "{arguments:?} exited with {}: {text}", output.status);
    Ok(text)
}

fn zones(cluster: &Cluster) -> anyhow::Result<serde_json::Value> {
    Ok(serde_json::from_str(&cluster.twinkeep(&["zone", "list", "--output", "json"])?)?)
}

fn zone_of(list: &serde_json::Value, zone: &str) -> serde_json::Value {
    let zones = list["zones"].as_array().into_iter().flatten();
    zones.into_iter().find(|row| row["zone"] == zone).cloned().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_moves_leadership_during_writes_and_loses_none() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?.without_rate_limits()?;
    let admin = cluster.client("admin")?;
    until_in_sync(&admin).await?;
    let leads = leader(&admin, &cluster).await?.context("nobody leads")?.zone;
    let follows = other(&leads);

    let writers = Writers::start(&cluster)?;
    sleep(Duration::from_millis(500)).await;
    let (asked, before) = (Instant::now(), leads.as_str());
    let printed = cluster.twinkeep(&["zone", "drain", before])?;
    let answered = Instant::now();
    ensure!(printed.contains(&format!("zone {leads} is drained: node ")), "{printed}");
    // Other nodes may learn of the new leader a moment after the node that responded.
    until_led_in(&admin, &cluster, follows).await?;
    ensure!(printed.contains("3 of 5 voters are left: losing one more"), "{printed}");
    sleep(Duration::from_millis(500)).await;
    let written = writers.stop().await?;
    let gap = written.gap(asked, answered + Duration::from_millis(200));
    ensure!(written.failures.is_empty(), "failed: {:?}", written.failures.first());
    for node in cluster.data_nodes() {
        written.check_complete_at(&cluster, node).await?;
    }
    println!(
        "{} keys were created, none failed and none is lost; leadership moved with a gap of {} \
         ms, and the drain returned after {} ms",
        written.keys.len(),
        gap.as_millis(),
        (answered - asked).as_millis()
    );

    // The CLI and the topology report the drain.
    let drained = zone_of(&zones(&cluster)?, &leads);
    ensure!(drained["drained"] == true && drained["leader_node_id"].is_null(), "{drained}");
    let mut topology = admin.watch_topology(v1::WatchTopologyRequest::default()).await?;
    let began = Instant::now();
    loop {
        let view = topology.next().await?.context("the topology ended")?;
        let tells = |e: &v1::Endpoint| e.draining == (e.zone == leads);
        if view.endpoints.iter().all(tells) {
            break;
        }
        ensure!(began.elapsed() < LEADERSHIP_MAX, "the topology does not report the drain");
    }
    // The drained zone's nodes still serve.
    let node = cluster.data_nodes().find(|node| node.zone == leads).context("no node")?;
    let hello = v1::EncryptRequest {
        key_id: cluster.first_key()?,
        plaintext: b"hello".to_vec().into(),
        ..Default::default()
    };
    cluster.client_at("app", node)?.encrypt(hello).await?;

    // Repeating the drain is harmless, and draining the other zone too is refused.
    cluster.twinkeep(&["zone", "drain", &leads])?;
    let text = refused(&cluster, &["zone", "drain", follows])?;
    ensure!(text.contains(&format!("zone {leads} is already drained")), "{text}");
    let text = refused(&cluster, &["zone", "undrain", follows])?;
    ensure!(text.contains(&format!("zone {follows} is not drained")), "{text}");

    // The drain survives a restart of all nodes.
    cluster.twinkeep(&["dev", "down"])?;
    cluster.start_all()?;
    until_led_in(&admin, &cluster, follows).await?;
    sleep(Duration::from_secs(1)).await;
    until_led_in(&admin, &cluster, follows).await?;
    cluster.twinkeep(&["zone", "undrain", &leads])?;
    cluster.until_caught_up().await?;
    ensure!(zone_of(&zones(&cluster)?, &leads)["drained"] == false);
    let text = refused(&cluster, &["zone", "drain", "w"])?;
    ensure!(text.contains("zone w has no voting data node"), "{text}");

    // A drain is refused if the other zone is dead.
    until_in_sync(&admin).await?;
    cluster.twinkeep(&["dev", "kill-zone", &leads])?;
    until_mode(&admin, v1::ReplicationMode::Degraded).await?;
    let text = refused(&cluster, &["zone", "drain", follows])?;
    let says = ["no other zone has a reachable", "is needed because the replication mode is"];
    ensure!(says.iter().any(|why| text.contains(why)), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_accepts_a_successor_that_was_just_unsealed() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let (admin, b1) = (cluster.client_at("admin", cluster.node("a1")?)?, cluster.node("b1")?);
    let drain = v1::DrainZoneRequest { zone: "a".to_owned(), ..Default::default() };
    until_in_sync(&admin).await?;
    cluster.client_at("admin", b1)?.seal(v1::SealRequest::default()).await?;
    // Long enough for a1 to learn of the seal.
    sleep(Duration::from_millis(1500)).await;
    cluster.succeeds(&format!("twinkeep unseal --from passphrase {}", b1.client_address))?;
    admin.drain_zone(drain).await?;
    until_led_in(&admin, &cluster, "b").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_leadership_fails_back_to_the_preferred_zone_without_a_failed_write()
-> anyhow::Result<()> {
    let cluster =
        Cluster::start_with(&["--fail-back-after", "2000ms"]).await?.without_rate_limits()?;
    let admin = cluster.client("admin")?;
    until_in_sync(&admin).await?;
    let leads = leader(&admin, &cluster).await?.context("nobody leads")?.zone;
    let preferred = other(&leads);
    let writers = Writers::start(&cluster)?;
    let asked = Instant::now();
    cluster.twinkeep(&["zone", "prefer", preferred])?;
    until_led_in(&admin, &cluster, preferred).await?;
    let after = asked.elapsed();
    ensure!(after >= Duration::from_secs(2), "leadership moved after {after:?}");
    sleep(Duration::from_millis(300)).await;
    let written = writers.stop().await?;
    ensure!(written.failures.is_empty(), "failed: {:?}", written.failures.first());
    println!(
        "leadership moved to the preferred zone after {} ms, with a gap of {} ms",
        after.as_millis(),
        written.gap(asked, Instant::now()).as_millis()
    );
    ensure!(zone_of(&zones(&cluster)?, preferred)["preferred"] == true);

    cluster.twinkeep(&["dev", "kill-zone", preferred])?;
    until_led_in(&admin, &cluster, &leads).await?;
    cluster.twinkeep(&["dev", "start-zone", preferred])?;
    let back = Instant::now();
    until_led_in(&admin, &cluster, preferred).await?;
    // The first failback did not last, so the second waits twice as long.
    let after = back.elapsed();
    println!("leadership returned {} ms after the preferred zone served again", after.as_millis());
    for node in cluster.data_nodes() {
        written.check_complete_at(&cluster, node).await?;
    }
    // The preference survives a restart of all nodes.
    cluster.twinkeep(&["dev", "down"])?;
    cluster.start_all()?;
    until_led_in(&admin, &cluster, preferred).await?;
    cluster.twinkeep(&["zone", "prefer", "none"])?;
    ensure!(zone_of(&zones(&cluster)?, preferred)["preferred"] == false);
    let text = refused(&cluster, &["zone", "prefer", "w"])?;
    ensure!(text.contains("zone w has no voting data node"), "{text}");
    Ok(())
}
