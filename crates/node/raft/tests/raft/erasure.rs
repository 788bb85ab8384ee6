//! A deleted secret leaves the files of every node, and a node that was briefly down needs no
//! snapshot because of that.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ring::digest::{SHA256, digest};
use tokio::time::{Instant, sleep};
use twinkeep_core::id::{KeyId, Revision, ValueId};
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::SealedBlob;
use twinkeep_core::secret::{Create, NewVersion, SecretChange, SecretEdit, Value};
use twinkeep_raft::Config;
use twinkeep_state::command::Command;
use twinkeep_testkit::records::{INSTANCE, create_instance, create_key};

use crate::support::{Cluster, KEY, config, signed_as, soon};

/// The node that is down during the deletion, and the others.
const ABSENT: u64 = 4;
const PRESENT: [u64; 4] = [1, 2, 3, 5];

/// Bytes that do not compress, so that a search of the files finds them.
fn ciphertext(name: &str) -> Vec<u8> {
    digest(&SHA256, name.as_bytes()).as_ref().to_vec()
}

pub(crate) fn create(name: &str, id: u8) -> Command {
    create_with(name, [id; 16], ciphertext(name))
}

pub(crate) fn delete(name: &str, id: [u8; 16]) -> Command {
    SecretChange::Edit {
        instance: INSTANCE,
        name: name.parse().unwrap(),
        expected: (ValueId::from_bytes(id), Revision::FIRST),
        precondition: Default::default(),
        edit: SecretEdit::ForceDelete,
    }
    .into()
}

pub(crate) fn create_with(name: &str, id: [u8; 16], ciphertext: Vec<u8>) -> Command {
    let value = Value {
        id: ValueId::from_bytes(id),
        data_key: SealedBlob::from_envelope(vec![id[0]]),
        ciphertext: SealedBlob::from_envelope(ciphertext),
    };
    let version = NewVersion { id: None, key: KeyId::from_bytes([1; 16]), binary: false, value };
    SecretChange::Create(Create {
        instance: INSTANCE,
        name: name.parse().unwrap(),
        description: Default::default(),
        tags: Default::default(),
        version,
        expected: Revision::FIRST,
    })
    .into()
}

pub(crate) async fn apply(cluster: &Cluster, commands: Vec<Command>) -> u64 {
    let batch = signed_as(&KEY, 1, "admin", commands);
    let done = cluster.node(1).propose(batch, soon()).await.unwrap();
    assert!(done.outcomes.iter().all(|one| matches!(one, Outcome::Applied(_))), "{done:?}");
    cluster.all_applied(done.index).await;
    done.index
}

pub(crate) fn contains(path: &Path, needle: &[u8]) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), needle)),
        Err(_) => fs::read(path).is_ok_and(|file| file.windows(needle.len()).any(|w| w == needle)),
    }
}

fn has_on_disk(cluster: &Cluster, node: u64, name: &str) -> bool {
    contains(&cluster.machines[&node].folder, &ciphertext(name))
}

async fn until(what: &str, is_done: impl Fn() -> bool) {
    let deadline = soon();
    while !is_done() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until the nodes' files have only the secret that was not deleted.
async fn until_erased(cluster: &Cluster, nodes: &[u64]) {
    for &node in nodes {
        let is_erased =
            || !has_on_disk(cluster, node, "deleted") && has_on_disk(cluster, node, "kept");
        until(&format!("erasure on node {node}"), is_erased).await;
    }
}

/// An installed snapshot gets the next database folder.
fn has_installed_a_snapshot(cluster: &Cluster, node: u64) -> bool {
    cluster.machines[&node].folder.join("state/db-00000002").exists()
}

/// Deletes a secret that all nodes have, while [`ABSENT`] is down. Returns the deletion's index.
async fn delete_with_a_node_down(config: Config) -> (Cluster, u64) {
    let mut cluster = Cluster::five(config).await;
    let (instance, key) = (create_instance("main", INSTANCE), create_key(1));
    apply(&cluster, vec![instance, key, create("deleted", 1), create("kept", 2)]).await;
    assert!((1..=5).all(|node| has_on_disk(&cluster, node, "deleted")));
    cluster.kill(ABSENT);
    cluster.wait_stopped(ABSENT).await;
    let index = apply(&cluster, vec![delete("deleted", [1; 16])]).await;
    (cluster, index)
}

#[tokio::test(start_paused = true)]
async fn briefly_absent_node_catches_up_from_the_log_after_an_erasure() {
    let config = Config { erasure_deadline: Duration::from_secs(120), ..config() };
    let (mut cluster, index) = delete_with_a_node_down(config).await;
    let has_snapshot = |node: &u64| cluster.node(*node).status().snapshot_index >= Some(index);
    until("new snapshots", || PRESENT.iter().all(has_snapshot)).await;
    // Long enough for a purge, if one were due.
    sleep(Duration::from_millis(1_500)).await;

    cluster.start(ABSENT).await;
    cluster.all_applied(index).await;
    assert!(!has_installed_a_snapshot(&cluster, ABSENT));
    // Now that all nodes have the entries, none waits for the deadline.
    until_erased(&cluster, &[1, 2, 3, 4, 5]).await;
}

#[tokio::test(start_paused = true)]
async fn deleted_secret_leaves_all_files_despite_an_absent_node_and_restarts() {
    let config = Config { erasure_deadline: Duration::from_secs(4), ..config() };
    let (mut cluster, index) = delete_with_a_node_down(config).await;
    cluster.kill(5);
    cluster.start(5).await;
    until_erased(&cluster, &PRESENT).await;

    cluster.start(ABSENT).await;
    cluster.all_applied(index).await;
    until_erased(&cluster, &[ABSENT]).await;
    assert!(has_installed_a_snapshot(&cluster, ABSENT));
}
