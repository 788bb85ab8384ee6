//! The durability that a response reports matches the zones' disks. An unresponsive zone is marked
//! unavailable, and is required again when it returns. Here unresponsive means paused with SIGSTOP,
//! with its connections open.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use aho_corasick::AhoCorasick;
use anyhow::{Context, ensure};
use rustix::process::Signal;
use serde::Deserialize;
use tokio::time::sleep;
use twinkeep_client::Client;
use twinkeep_client::v1::{self, Durability, ReplicationMode};
use twinkeep_core::id::KeyId;
use twinkeep_files::text::from_toml;
use twinkeep_storage::LogDb;
use twinkeep_tests::{Cluster, Node, unix_ms, until};

/// Tasks that create keys until all processes are killed.
const CREATORS: usize = 16;
/// Keys that are acknowledged before the kill.
const KEYS_MIN: usize = 200;
/// The idle time before a zone is paused.
const PAUSE: Duration = Duration::from_secs(3);
/// Longest wait for a write with the expected durability.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
struct Identity {
    cluster: String,
    node: u64,
}

/// Returns which of the keys are in a stopped node's log.
fn keys_on_disk(
    cluster: &Cluster,
    node: &Node,
    wanted: &[KeyId],
) -> anyhow::Result<BTreeSet<KeyId>> {
    let folder = cluster.data(node);
    let text = std::fs::read_to_string(folder.join("identity.toml"))?;
    let own: Identity = from_toml(&text)?;
    let own = twinkeep_storage::Identity {
        cluster: own.cluster.parse()?,
        node: twinkeep_core::id::NodeId::new(own.node)?,
    };
    let log = LogDb::open(&folder.join("log"), own)?;
    let search = AhoCorasick::new(wanted.iter().map(KeyId::as_bytes))?;
    let mut found = BTreeSet::new();
    let mut next = 0;
    loop {
        let entries = log.read(next..u64::MAX)?;
        let Some((last, _)) = entries.last() else { return Ok(found) };
        next = last + 1;
        for (_, entry) in &entries {
            let hits = search.find_overlapping_iter(entry.as_ref());
            found.extend(hits.map(|hit| wanted[hit.pattern().as_usize()]));
        }
    }
}

/// Creates keys until told to stop, and returns those that were reported as durable in every zone.
async fn create(
    client: Client,
    request: v1::CreateKeyRequest,
    stop: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
) -> Vec<KeyId> {
    let mut keys = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let Ok(response) = client.create_key(request.clone()).await else { continue };
        if response.durability() == Durability::EveryZone {
            keys.extend(response.key.and_then(|key| key.key_id.parse::<KeyId>().ok()));
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
    keys
}

#[tokio::test(flavor = "multi_thread")]
async fn key_reported_durable_in_every_zone_is_on_a_disk_of_each() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?.without_rate_limits()?;
    cluster.until_mode(ReplicationMode::Sync).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let count = Arc::new(AtomicUsize::new(0));
    let nodes: Vec<_> = cluster.data_nodes().collect();
    let creators = (0..CREATORS).map(|i| {
        let client = cluster.client_at("app", nodes[i % nodes.len()])?;
        let client = client.with_deadline(Duration::from_secs(1));
        Ok(tokio::spawn(create(client, cluster.new_key()?, Arc::clone(&stop), Arc::clone(&count))))
    });
    let creators: Vec<_> = creators.collect::<anyhow::Result<_>>()?;
    until(async || {
        let count = count.load(Ordering::Relaxed);
        ensure!(count >= KEYS_MIN, "only {count} keys");
        Ok(())
    })
    .await?;
    // Kill all nodes under load, so that only what is on disk remains.
    cluster.kill(cluster.nodes())?;
    stop.store(true, Ordering::Relaxed);
    let mut acknowledged = Vec::new();
    for creator in creators {
        acknowledged.extend(creator.await?);
    }
    ensure!(acknowledged.len() >= KEYS_MIN, "only {} keys", acknowledged.len());
    for zone in ["a", "b"] {
        let mut held = BTreeSet::new();
        for node in cluster.zone(zone) {
            held.extend(keys_on_disk(&cluster, node, &acknowledged)?);
        }
        let missing = acknowledged.iter().filter(|key| !held.contains(key)).count();
        ensure!(missing == 0, "{missing} of {} keys are not in zone {zone}", acknowledged.len());
    }
    println!("{} acknowledged keys are on a disk of each zone", acknowledged.len());
    Ok(())
}

/// Returns the zone of the leader, and the other one.
async fn leaders_zone_first(cluster: &Cluster) -> anyhow::Result<[String; 2]> {
    let zone = cluster.until_mode(ReplicationMode::Sync).await?.zone.clone();
    let other = if zone == "a" { "b" } else { "a" };
    Ok([zone, other.to_owned()])
}

/// Pauses a zone, creates keys without it, and resumes it.
async fn survive_silence_of(
    cluster: &Cluster,
    silent: &str,
    living: &str,
) -> anyhow::Result<Duration> {
    let living = cluster.zone(living).next().context("no such zone")?;
    let app = cluster.client_at("app", living)?.with_deadline(WAIT_MAX);
    // A write after an idle period must not get the timestamp of the last write before it.
    sleep(PAUSE).await;
    let stopped_ms = unix_ms();
    cluster.signal(silent, Signal::STOP)?;
    let began = Instant::now();
    // A response that was in transit before the pause may still report that every zone has the key.
    let (created, waited) = loop {
        let created = app.create_key(cluster.new_key()?).await?;
        if created.durability() == Durability::SingleZone {
            break (created, began.elapsed());
        }
        ensure!(began.elapsed() < WAIT_MAX, "{:?}", created.durability());
    };
    let key = created.key.context("the response has no key")?;
    let late_ms = stopped_ms.saturating_sub(key.created_unix_ms);
    ensure!(u128::from(late_ms) < PAUSE.as_millis(), "the key is dated {late_ms} ms too early");
    let key_id = key.key_id;
    let encrypt = v1::EncryptRequest {
        key_id: key_id.clone(),
        plaintext: "written without the other zone".into(),
        ..v1::EncryptRequest::default()
    };
    let sealed = app.encrypt(encrypt).await.context("the new key cannot be used")?;
    // Writes stop waiting for the zone before the mode changes.
    until(async || {
        let replication = cluster.status().await?.replication.context("there is no mode")?;
        ensure!(replication.mode() == ReplicationMode::Degraded, "{replication:?}");
        ensure!(replication.zone == silent, "{replication:?}");
        Ok(())
    })
    .await?;

    cluster.signal(silent, Signal::CONT)?;
    cluster.until_mode(ReplicationMode::Sync).await?;
    // A resumed node may report its status from before the pause, so rely on the response to a
    // write.
    let went_on = Instant::now();
    let again = loop {
        let again = app.create_key(cluster.new_key()?).await?;
        if again.durability() == Durability::EveryZone {
            break again;
        }
        ensure!(went_on.elapsed() < WAIT_MAX, "{:?}", again.durability());
        sleep(Duration::from_millis(20)).await;
    };
    for node in cluster.zone(silent) {
        let decrypt = v1::DecryptRequest {
            ciphertext: sealed.ciphertext.clone(),
            min_state_index: again.state_index,
            ..v1::DecryptRequest::default()
        };
        let opened = cluster.client_at("app", node)?.decrypt(decrypt).await;
        opened.with_context(|| format!("{} lacks what was written without it", node.name))?;
    }
    Ok(waited)
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_zone_is_marked_unavailable_and_required_again_after_catching_up()
-> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    cluster.until_mode(ReplicationMode::Sync).await?;
    let [leads, follows] = leaders_zone_first(&cluster).await?;
    let waited = survive_silence_of(&cluster, &follows, &leads).await?;
    println!("keys are created again {} ms after the other zone was paused", waited.as_millis());
    let [leads, follows] = leaders_zone_first(&cluster).await?;
    let waited = survive_silence_of(&cluster, &leads, &follows).await?;
    println!("keys are created again {} ms after the leader's zone was paused", waited.as_millis());
    Ok(())
}
