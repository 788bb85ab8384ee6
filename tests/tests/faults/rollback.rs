//! A voter's disk is rolled back to an old copy: the node exits with a one-line error, and nothing
//! is lost.
//!
//! `make chaos-negative` runs these tests with nodes that lack the boot handshake or disk
//! confirmation. The tests must then find lost keys, or uses of disabled keys.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Signal, kill_process};
use tempfile::TempDir;
use tokio::time::sleep;
use twinkeep_client::Error;
use twinkeep_client::v1::{self, ReplicationMode};
use twinkeep_tests::{Cluster, Node, rounds};

/// The kinds of rounds: one of each, unless `TWINKEEP_TEST_ROUNDS` asks for more. The worst come
/// first, so that a node that accepts an old disk shows the data loss.
const KINDS: [(Disk, Others); 6] = [
    (Disk::Followers, Others::DeadOrBehind),
    (Disk::Leaders, Others::DeadOrBehind),
    (Disk::Followers, Others::ZoneDead),
    (Disk::Leaders, Others::ZoneDead),
    (Disk::Followers, Others::AllUp),
    (Disk::Leaders, Others::AllUp),
];
/// Keys that are created at a time.
const KEYS: usize = 10;
/// Longest wait for the node to exit.
const REFUSAL_MAX: Duration = Duration::from_secs(30);
/// Time for heartbeats to tell every node what the others have acknowledged.
const KNOWN_AFTER: Duration = Duration::from_millis(300);
/// Ample time for a node to get a freshness lease and persist it. The grace period counts from that
/// lease.
const STAMPED_AFTER: Duration = Duration::from_secs(3);

/// Whose disk is rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disk {
    Followers,
    Leaders,
}

/// The state of the other nodes at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Others {
    AllUp,
    /// The other zone is dead.
    ZoneDead,
    /// One node of each zone was down while the last keys were created, and the two other nodes
    /// that have those keys are dead. With the old disk, a majority that spans both zones has none
    /// of the keys.
    DeadOrBehind,
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(to)?;
    std::fs::set_permissions(to, std::fs::metadata(from)?.permissions())?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy(&entry.path(), &target)?,
            // Copy regular files, and skip the node's sockets.
            false if entry.file_type()?.is_file() => {
                std::fs::copy(entry.path(), target)?;
            }
            false => {}
        }
    }
    Ok(())
}

/// Returns the ids of [`KEYS`] new keys, each acknowledged.
async fn create_keys(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let app = cluster.client("app")?;
    let mut keys = Vec::new();
    while keys.len() < KEYS {
        let key = app.create_key(cluster.new_key()?).await?.key;
        keys.push(key.context("the response has no key")?.key_id);
    }
    Ok(keys)
}

/// Fails unless all keys exist. It reads a state that includes a later key, so a missing key is
/// lost and not merely late.
async fn check_kept(cluster: &Cluster, keys: &[String]) -> anyhow::Result<()> {
    let app = cluster.client("app")?;
    app.create_key(cluster.new_key()?).await.context("no further key is acknowledged")?;
    let mut lost = 0;
    for key_id in keys {
        let request = v1::DescribeKeyRequest { key_id: key_id.clone(), ..Default::default() };
        match app.describe_key(request).await {
            Ok(_) => {}
            Err(Error::NotFound(_) | Error::Denied(_)) => lost += 1,
            Err(error) => bail!("{key_id}: {error}"),
        }
    }
    ensure!(lost == 0, "{lost} of {} acknowledged keys are lost", keys.len());
    Ok(())
}

/// Replaces a stopped node's disk with an old copy, and returns the path of the newest one.
fn put_back(cluster: &Cluster, node: &Node, old: &Path) -> anyhow::Result<PathBuf> {
    let data = cluster.data(node);
    let newest = data.with_extension("newest");
    std::fs::rename(&data, &newest)?;
    copy(old, &data).map(|()| newest)
}

/// Starts a node on an old copy of its disk, and fails unless it exits with the reason. Then
/// restores the newest disk.
async fn check_refused(
    cluster: &Cluster,
    node: &Node,
    old: &Path,
    keys: &[String],
) -> anyhow::Result<()> {
    let newest = put_back(cluster, node, old)?;
    let said_before = cluster.messages(node).len();
    let mut process = cluster.spawn(node)?;
    let Some(status) = process.ended(Instant::now() + REFUSAL_MAX).await? else {
        let taken = format!("{} runs on its old disk", node.name);
        check_kept(cluster, keys).await.context(taken.clone())?;
        bail!(taken);
    };
    let printed = cluster.messages(node).split_off(said_before);
    ensure!(
        !status.success() && printed.contains("is an older copy"),
        "{} said: {printed}",
        node.name
    );
    let data = cluster.data(node);
    std::fs::remove_dir_all(&data)?;
    Ok(std::fs::rename(&newest, &data)?)
}

/// Copies a running node's disk at one instant, as a VM snapshot would.
fn copy_of_disk(cluster: &Cluster, node: &Node) -> anyhow::Result<TempDir> {
    let old = tempfile::tempdir()?;
    let pid = cluster.pid(node).with_context(|| format!("{} does not run", node.name))?;
    kill_process(pid, Signal::STOP)?;
    let copied = copy(&cluster.data(node), old.path());
    kill_process(pid, Signal::CONT)?;
    copied.map(|()| old)
}

/// The node whose disk will be rolled back.
struct Victim<'a> {
    node: &'a Node,
    old_disk: TempDir,
    /// The leader before and after the copy.
    leader: &'a Node,
}

async fn victim(cluster: &Cluster, disk: Disk, others: Others) -> anyhow::Result<Victim<'_>> {
    loop {
        let leader = cluster.until_mode(ReplicationMode::Sync).await?;
        let follower = cluster.data_nodes().find(|node| match others {
            // Its zone's other node will be down, and leadership must not move.
            Others::DeadOrBehind => node.zone != leader.zone,
            Others::AllUp | Others::ZoneDead => node.name != leader.name,
        });
        let node = match disk {
            Disk::Followers => follower.context("there is one node")?,
            Disk::Leaders => leader,
        };
        let old_disk = copy_of_disk(cluster, node)?;
        // On a slow disk the copy can outlast the election timeout, and then another node leads.
        if cluster.until_mode(ReplicationMode::Sync).await?.name == leader.name {
            return Ok(Victim { node, old_disk, leader });
        }
    }
}

impl Others {
    /// Returns the nodes that miss the last keys, and those that are dead when the old disk is put
    /// back.
    fn behind_and_dead<'a>(
        self,
        cluster: &'a Cluster,
        victim: &Victim<'_>,
    ) -> (Vec<&'a Node>, Vec<&'a Node>) {
        let others = cluster.nodes().iter().filter(|node| node.name != victim.node.name);
        let far = cluster.data_nodes().filter(|node| node.zone != victim.node.zone);
        match self {
            Self::AllUp => (Vec::new(), Vec::new()),
            Self::ZoneDead => (Vec::new(), far.collect()),
            Self::DeadOrBehind => {
                // The leader must not be among the nodes that go down, or the round would be of
                // another kind.
                let keeper = far.max_by_key(|node| node.name == victim.leader.name);
                others.partition(|node| !node.witness && keeper.is_none_or(|k| k.name != node.name))
            }
        }
    }
}

/// Runs a round, and returns how many keys were acknowledged after the copy.
async fn put_old_disk_back(cluster: &Cluster, disk: Disk, others: Others) -> anyhow::Result<usize> {
    let victim = victim(cluster, disk, others).await?;
    let (behind, dead) = others.behind_and_dead(cluster, &victim);
    let mut keys = create_keys(cluster).await?;
    cluster.until_caught_up().await?;
    sleep(KNOWN_AFTER).await;
    if !behind.is_empty() {
        // Nodes persist what heartbeats have told them together with their next entries.
        keys.extend(create_keys(cluster).await?);
        cluster.until_caught_up().await?;
        cluster.kill(behind.iter().copied())?;
        keys.extend(create_keys(cluster).await?);
    }
    cluster.kill(dead.into_iter().chain([victim.node]))?;
    let returned = cluster.spawn_all(&behind)?;
    check_refused(cluster, victim.node, victim.old_disk.path(), &keys).await?;
    drop(returned);

    cluster.start_all()?;
    cluster.until_mode(ReplicationMode::Sync).await?;
    check_kept(cluster, &keys).await?;
    Ok(keys.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copy_of_a_voters_disk_is_refused_with_its_reason_and_loses_nothing()
-> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let rounds = rounds(KINDS.len());
    let mut acknowledged = 0;
    for (number, (disk, others)) in (1..=rounds).zip(KINDS.into_iter().cycle()) {
        let round = format!("round {number} of {rounds}, {disk:?} disk, {others:?}");
        acknowledged += put_old_disk_back(&cluster, disk, others).await.context(round.clone())?;
        println!("{round}: refused");
    }
    println!("{rounds} old disks refused, {acknowledged} acknowledged keys, 0 lost");
    Ok(())
}

/// Starts a cluster whose nodes all have the first key on disk, within its grace period.
async fn cluster_with_grace() -> anyhow::Result<Cluster> {
    let cluster = Cluster::start().await?;
    cluster.until_caught_up().await?;
    sleep(STAMPED_AFTER).await;
    Ok(cluster)
}

/// Asks one node to use the first key.
async fn encrypt_at(cluster: &Cluster, node: &Node) -> anyhow::Result<v1::EncryptResponse> {
    let (key_id, plaintext) = (cluster.first_key()?, "hello".into());
    let request = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
    Ok(cluster.client_at("app", node)?.encrypt(request).await?)
}

/// Calls a node until it refuses the first key because of its disk, and has logged the remedy.
/// Fails if the node uses the key.
async fn until_unconfirmed(cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let Err(error) = encrypt_at(cluster, node).await else {
            bail!("a key was used by a disk that nobody has confirmed");
        };
        let has_advised = cluster.messages(node).contains("twinkeep recover override");
        if has_advised && format!("{error:#}").contains("not rolled back") {
            return Ok(());
        }
        ensure!(began.elapsed() < REFUSAL_MAX, "{} does not say why: {error:#}", node.name);
        sleep(Duration::from_millis(20)).await;
    }
}

/// Only peers can detect an old disk. An isolated node must not count the grace period from the old
/// disk's last lease, or it would use a key whose disable it had already confirmed.
#[tokio::test(flavor = "multi_thread")]
async fn isolated_old_disk_uses_no_key_that_was_disabled_since() -> anyhow::Result<()> {
    let cluster = cluster_with_grace().await?;
    let b1 = cluster.node("b1")?;
    let old = copy_of_disk(&cluster, b1)?;
    let request = v1::DisableKeyRequest { key_id: cluster.first_key()?, ..Default::default() };
    ensure!(cluster.client("app")?.disable_key(request).await?.effective_everywhere);
    cluster.kill(cluster.nodes())?;
    put_back(&cluster, b1, old.path())?;
    let _running = cluster.spawn(b1)?;
    until_unconfirmed(&cluster, b1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_starts_alone_uses_keys_for_their_grace_after_a_manual_override()
-> anyhow::Result<()> {
    let cluster = cluster_with_grace().await?;
    let b1 = cluster.node("b1")?;
    cluster.kill(cluster.nodes())?;
    let _running = cluster.spawn(b1)?;
    until_unconfirmed(&cluster, b1).await?;
    let socket = cluster.data(b1).join("admin.sock").display().to_string();
    cluster.twinkeep(&["recover", "override", "--socket", &socket, "--yes"])?;
    ensure!(encrypt_at(&cluster, b1).await?.state_age_ms > 0, "the node reports itself as fresh");
    Ok(())
}
