//! Snapshots: signed by data nodes, forwarded by any node, and consistent with the purged log.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use twinkeep_core::topology::NodeRole;
use twinkeep_raft::{Config, OpenError, StoresError};

use crate::support::{Cluster, config, soon};

fn often() -> Config {
    Config { snapshot_every: 30, log_kept: 5, ..config() }
}

async fn snapshot_of(cluster: &Cluster, number: u64, at_least: u64) -> u64 {
    let deadline = soon();
    loop {
        let index = cluster.node(number).status().snapshot_index;
        if let Some(index) = index.filter(|index| *index >= at_least) {
            return index;
        }
        assert!(Instant::now() < deadline, "node {number} has snapshot {index:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until a node's log no longer has the entry at `index`.
async fn until_purged(cluster: &Cluster, number: u64, index: u64) {
    let deadline = soon();
    while cluster.node(number).read_committed(index - 1, index, 1).unwrap().is_some() {
        assert!(Instant::now() < deadline, "node {number} still has entry {index}");
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_fresh_learner_gets_the_state_by_snapshot() {
    let mut cluster = Cluster::five(often()).await;
    for _ in 0..80 {
        cluster.tick(1).await;
    }
    let leader = cluster.leader_among(&[1, 2, 3, 4]).await;
    let covered = snapshot_of(&cluster, leader, 30).await;
    cluster.join(6, "b", NodeRole::Data).await;
    let index = cluster.tick(6).await;
    cluster.node(6).wait_applied(index, soon()).await.unwrap();
    assert!(cluster.node(6).status().snapshot_index >= Some(covered));
    let records = cluster.node(1).roster().records();
    assert_eq!(cluster.node(6).roster().records(), records);
    // It starts again from what it installed.
    cluster.kill(6);
    cluster.start(6).await;
    let index = cluster.tick(6).await;
    cluster.node(6).wait_applied(index, soon()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn no_snapshot_is_built_of_entries_that_the_log_keeps_anyway() {
    let mut cluster = Cluster::new(Config { snapshot_every: 5, log_kept: 60, ..config() });
    cluster.bootstrap().await;
    while cluster.tick(1).await < 20 {}
    // The keeper polls twice in this time.
    sleep(Duration::from_millis(1_200)).await;
    assert_eq!(cluster.node(1).status().snapshot_index, None);
    while cluster.tick(1).await < 70 {}
    snapshot_of(&cluster, 1, 60).await;
}

#[tokio::test(start_paused = true)]
async fn the_witness_and_a_sealed_node_keep_what_others_signed() {
    let cluster = Cluster::five(often()).await;
    cluster.machines[&2].test_signer.is_sealed.store(true, Ordering::Relaxed);
    for _ in 0..60 {
        cluster.tick(1).await;
    }
    for number in [2, 5] {
        let index = snapshot_of(&cluster, number, 30).await;
        assert!(Some(index) <= cluster.node(number).status().applied_index);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_sealed_nodes_goes_on_without_snapshots() {
    let cluster = Cluster::five(often()).await;
    for machine in cluster.machines.values() {
        machine.test_signer.is_sealed.store(true, Ordering::Relaxed);
    }
    // One may be under way.
    sleep(Duration::from_millis(600)).await;
    let before: Vec<_> = (1..=5).map(|n| cluster.node(n).status().snapshot_index).collect();
    for _ in 0..60 {
        cluster.tick(1).await;
    }
    sleep(Duration::from_millis(1_200)).await;
    let after: Vec<_> = (1..=5).map(|n| cluster.node(n).status().snapshot_index).collect();
    assert_eq!(after.iter().max(), before.iter().max());
    cluster.tick(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_sealed_leader_starts_without_its_snapshot_and_sends_a_new_one_once_unsealed() {
    let mut cluster = Cluster::new(often());
    cluster.bootstrap().await;
    while cluster.tick(1).await < 70 {}
    until_purged(&cluster, 1, 1).await;
    cluster.kill(1);
    cluster.wait_stopped(1).await;
    let folder = cluster.machines[&1].folder.join("snapshots");
    fs::remove_dir_all(&folder).unwrap();
    cluster.machines[&1].test_signer.is_sealed.store(true, Ordering::Relaxed);
    cluster.start(1).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(stored(&folder), None);

    cluster.machines[&1].test_signer.is_sealed.store(false, Ordering::Relaxed);
    until_stored(&folder, 70).await;
    cluster.join(2, "b", NodeRole::Data).await;
    let index = cluster.tick(1).await;
    cluster.node(2).wait_applied(index, soon()).await.unwrap();
}

/// Returns the last index of the newest snapshot in a node's folder of snapshots.
fn stored(folder: &Path) -> Option<u64> {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter_map(|name| name.to_str()?.split_once('-')?.0.parse().ok()).max()
}

async fn until_stored(folder: &Path, at_least: u64) {
    let deadline = soon();
    while stored(folder) < Some(at_least) {
        assert!(Instant::now() < deadline, "the newest snapshot is {:?}", stored(folder));
        sleep(Duration::from_millis(20)).await;
    }
}

/// The newest snapshots are corrupt and an older one is left, with a gap between it and the log.
#[tokio::test(start_paused = true)]
async fn the_witness_replaces_a_snapshot_that_ends_below_its_purged_log() {
    let mut cluster = Cluster::five(often()).await;
    for _ in 0..60 {
        cluster.tick(1).await;
    }
    snapshot_of(&cluster, 5, 30).await;
    // Nothing is written any more, so no other snapshot arrives while this one is copied.
    sleep(Duration::from_millis(1_200)).await;
    let old = snapshot_of(&cluster, 5, 30).await;
    let folder = cluster.machines[&5].folder.join("snapshots");
    let aside = cluster.machines[&5].folder.join("aside");
    copy(&folder, &aside);
    for _ in 0..120 {
        cluster.tick(1).await;
    }
    snapshot_of(&cluster, 5, old + 60).await;
    until_purged(&cluster, 5, old + 1).await;
    cluster.kill(5);
    cluster.wait_stopped(5).await;
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(&aside, &folder).unwrap();
    cluster.start(5).await;
    until_stored(&folder, old + 60).await;
    let index = cluster.tick(1).await;
    cluster.node(5).wait_applied(index, soon()).await.unwrap();
}

/// Copies the snapshots of a node.
fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_that_ends_below_the_state_does_not_start() {
    let mut cluster = Cluster::new(config());
    cluster.bootstrap().await;
    cluster.tick(1).await;
    cluster.kill(1);
    cluster.wait_stopped(1).await;
    fs::remove_dir_all(cluster.machines[&1].folder.join("log")).unwrap();
    let refused = cluster.open(1).await.err();
    assert!(matches!(refused, Some(OpenError::Stores(StoresError::Log(_)))), "{refused:?}");
}
