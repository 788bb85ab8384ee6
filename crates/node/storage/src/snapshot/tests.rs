use std::convert::Infallible;
use std::fs;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use tempfile::TempDir;
use twinkeep_core::id::{ClusterId, NodeId};
use twinkeep_core::state::{Table, Write};

use super::*;
use crate::identity::Identity;
use crate::state::{Applied, InstallError, StateDb};

const SIGNATURE: &[u8] = b"signed by node 1";

fn identity(cluster: u8, node: u64) -> Identity {
    Identity { cluster: ClusterId::from_bytes([cluster; 16]), node: NodeId::new(node).unwrap() }
}

/// A node's folders, opened.
struct Node {
    home: TempDir,
    identity: Identity,
    state: StateDb,
    snapshots: SnapshotStore,
}

impl Node {
    fn new(cluster: u8, node: u64) -> Self {
        let home = tempfile::tempdir().unwrap();
        let identity = identity(cluster, node);
        let state = StateDb::open(&home.path().join("state"), identity).unwrap();
        let snapshots =
            SnapshotStore::open(&home.path().join("snapshots"), identity.cluster).unwrap();
        Self { home, identity, state, snapshots }
    }

    /// A node that applied entries 1 to `last`; row `n` says which entry wrote it last.
    fn filled(cluster: u8, node: u64, last: u64) -> Self {
        let node = Self::new(cluster, node);
        node.apply(1, last);
        node
    }

    fn apply(&self, from: u64, last: u64) {
        for index in from..=last {
            let mut transaction = self.state.begin();
            transaction.put(
                Table::Keys,
                &(index % 100).to_be_bytes(),
                index.to_be_bytes().to_vec(),
            );
            transaction.put(Table::Cluster, b"last", index.to_be_bytes().to_vec());
            let meta = format!("log id {index}").into_bytes();
            self.state.commit(transaction, &Applied { index, meta }).unwrap();
        }
    }

    fn build(&self) -> Arc<Snapshot> {
        self.snapshots.build(&self.state, self.identity, 1, sign).unwrap()
    }

    fn reopened(&self) -> SnapshotStore {
        SnapshotStore::open(&self.home.path().join("snapshots"), self.identity.cluster).unwrap()
    }

    fn snapshot_folders(&self) -> Vec<String> {
        crate::disk::names(&self.home.path().join("snapshots")).unwrap()
    }

    fn last_row(&self) -> Option<u64> {
        let row = self.state.get(Table::Cluster, b"last").unwrap()?;
        Some(u64::from_be_bytes(row.try_into().unwrap()))
    }
}

fn sign(_manifest: &[u8]) -> Result<Vec<u8>, Infallible> {
    Ok(SIGNATURE.to_vec())
}

fn verify(_: &Manifest, manifest: &[u8], signature: &[u8]) -> Result<(), &'static str> {
    assert!(manifest.starts_with(b"TWKSNAP\x01"));
    if signature == SIGNATURE { Ok(()) } else { Err("a stranger signed") }
}

fn reject_signature(_: &Manifest, _: &[u8], _: &[u8]) -> Result<(), &'static str> {
    Err("a stranger signed")
}

fn transfer(snapshot: &Snapshot, to: &Node) -> Arc<Snapshot> {
    let mut receiver = to.snapshots.receive(&snapshot.signed().encode(), verify).unwrap();
    for (number, chunk) in snapshot.chunks(0).enumerate() {
        receiver.accept(number as u64, &chunk.unwrap()).unwrap();
    }
    receiver.finish().unwrap()
}

/// Flips a byte in the middle of the first file with this ending; returns its name.
fn damage(snapshot: &Snapshot, ending: &str) -> String {
    let name = snapshot.manifest().files().find(|name| name.ends_with(ending)).unwrap().to_owned();
    let path = snapshot.folder().join(&name);
    let file = fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    let at = file.metadata().unwrap().len() / 2;
    file.read_exact_at(&mut byte, at).unwrap();
    byte[0] ^= 1;
    file.write_all_at(&byte, at).unwrap();
    name
}

#[test]
fn transferred_snapshot_replaces_the_state() {
    let from = Node::filled(1, 1, 250);
    let to = Node::filled(1, 2, 30);
    let snapshot = transfer(&from.build(), &to);
    assert_eq!(snapshot.manifest().index(), 250);
    assert_eq!(snapshot.manifest().meta(), b"log id 250");
    assert_eq!((snapshot.manifest().node().get(), snapshot.manifest().cluster_version()), (1, 1));
    to.state.install(&snapshot, verify).unwrap();
    assert_eq!(to.last_row(), Some(250));
    to.apply(251, 260);

    let root = to.home.path().join("state");
    let Node { state, home: _home, identity, .. } = to;
    drop(state);
    let state = StateDb::open(&root, identity).unwrap();
    assert_eq!(state.applied().unwrap().unwrap().index, 260);
    let folders = crate::disk::names(&root).unwrap();
    assert_eq!(folders, ["active", "db-00000002", "node"], "the old state is gone");
}

/// If the data were newer than the snapshot's index, the receiver would apply entries twice.
#[test]
fn snapshot_data_matches_its_index() {
    let node = Node::filled(1, 1, 50);
    std::thread::scope(|scope| {
        let applier = scope.spawn(|| node.apply(51, 6000));
        while !applier.is_finished() {
            let snapshot = node.build();
            let copy = Node::new(1, 2);
            copy.state.install(&transfer(&snapshot, &copy), verify).unwrap();
            assert_eq!(copy.last_row(), Some(snapshot.manifest().index()));
        }
    });
}

#[test]
fn only_files_of_a_checkpoint_are_in_a_snapshot() {
    let node = Node::filled(1, 1, 10);
    let snapshot = node.build();
    let mut names = crate::disk::names(snapshot.folder()).unwrap();
    names.retain(|name| name != MANIFEST_FILE);
    assert_eq!(names, snapshot.manifest().files().collect::<Vec<_>>());
    assert!(names.iter().all(|name| manifest::is_checkpoint_file(name)), "{names:?}");
}

#[test]
fn interrupted_transfer_resumes() {
    let from = Node::filled(1, 1, 10);
    let to = Node::new(1, 2);
    let snapshot = from.build();
    let mut receiver = to.snapshots.receive(&snapshot.signed().encode(), verify).unwrap();
    receiver.accept(0, &snapshot.chunk(0).unwrap()).unwrap();
    for wrong in [0, 2] {
        let refused = receiver.accept(wrong, &snapshot.chunk(wrong).unwrap()).unwrap_err();
        assert!(matches!(refused, SnapshotError::OutOfOrder { expected: 1, .. }), "{refused}");
    }
    for chunk in snapshot.chunks(receiver.next_chunk()) {
        receiver.accept(receiver.next_chunk(), &chunk.unwrap()).unwrap();
    }
    to.state.install(&receiver.finish().unwrap(), verify).unwrap();
    assert_eq!(to.last_row(), Some(10));
}

#[test]
fn changed_chunk_is_refused_and_the_right_one_still_accepted() {
    let from = Node::filled(1, 1, 10);
    let to = Node::new(1, 2);
    let snapshot = from.build();
    let mut receiver = to.snapshots.receive(&snapshot.signed().encode(), verify).unwrap();
    let good = snapshot.chunk(0).unwrap();
    let mut bad = good.clone();
    bad[0] ^= 1;
    for wrong in [&bad, &good[1..].to_vec(), &[good.clone(), vec![0]].concat()] {
        let refused = receiver.accept(0, wrong).unwrap_err();
        assert!(matches!(refused, SnapshotError::Torn { chunk: 0, .. }), "{refused}");
    }
    receiver.accept(0, &good).unwrap();
}

#[test]
fn unfinished_transfer_leaves_no_files() {
    let from = Node::filled(1, 1, 10);
    let to = Node::new(1, 2);
    let signed = from.build().signed().encode();
    let receiver = to.snapshots.receive(&signed, verify).unwrap();
    assert!(matches!(receiver.finish(), Err(SnapshotError::OutOfOrder { expected: 0, .. })));
    assert!(to.snapshot_folders().is_empty());
    std::mem::forget(to.snapshots.receive(&signed, verify).unwrap());
    assert_eq!(to.snapshot_folders().len(), 1, "as a crash leaves it");
    to.reopened();
    assert!(to.snapshot_folders().is_empty());
}

#[test]
fn snapshot_of_another_cluster_is_refused() {
    let foreign = Node::filled(2, 1, 10).build();
    let node = Node::filled(1, 1, 5);
    let refused = node.snapshots.receive(&foreign.signed().encode(), verify).err().unwrap();
    assert!(
        matches!(refused, SnapshotError::Manifest(InvalidManifest::Foreign { .. })),
        "{refused}"
    );
    node.state.install(&foreign, verify).unwrap_err();
    assert_eq!(node.last_row(), Some(5));
}

#[test]
fn untrusted_signature_is_refused_on_receive_and_on_install() {
    let node = Node::filled(1, 1, 10);
    let snapshot = node.build();
    let refused =
        node.snapshots.receive(&snapshot.signed().encode(), reject_signature).err().unwrap();
    assert!(refused.to_string().contains("00000000000000000010-"), "{refused}");
    node.apply(11, 12);
    node.state.install(&snapshot, reject_signature).unwrap_err();
    assert_eq!(node.last_row(), Some(12));
    assert_eq!(node.snapshot_folders().len(), 1, "nothing is left behind");
}

#[test]
fn torn_snapshot_is_refused_by_name_before_the_state_changes() {
    for ending in [".sst", "CURRENT"] {
        let node = Node::filled(1, 1, 10);
        let snapshot = node.build();
        let file = damage(&snapshot, ending);
        node.apply(11, 12);
        let refused = node.state.install(&snapshot, verify).unwrap_err();
        let InstallError::Snapshot(SnapshotError::Torn { name, file: torn, .. }) = &refused else {
            panic!("{refused}");
        };
        assert!(name.starts_with("00000000000000000010-") && *torn == file, "{refused}");
        assert_eq!(node.last_row(), Some(12));
        assert!(
            snapshot.chunks(0).any(|chunk| chunk.is_err()),
            "a torn snapshot must not be sent either"
        );
    }
}

#[test]
fn torn_snapshot_is_remembered_once_it_was_read() {
    let node = Node::filled(1, 1, 10);
    node.build();
    node.apply(11, 20);
    // Not an SST: both snapshots may share it by a hard link.
    damage(&node.build(), "CURRENT");
    node.snapshots.latest_upto(10).unwrap().verify().unwrap();
    assert!(node.snapshots.damage().is_none());
    let torn = node.snapshots.latest().unwrap().verify().unwrap_err();
    assert_eq!(node.snapshots.damage().unwrap().to_string(), torn.to_string());
}

#[test]
fn snapshot_that_has_lost_a_file_is_torn() {
    let node = Node::filled(1, 1, 10);
    let snapshot = node.build();
    fs::remove_file(snapshot.folder().join("CURRENT")).unwrap();
    assert!(snapshot.verify().is_err() && node.snapshots.damage().is_some());
}

#[test]
fn snapshot_without_manifest_or_with_short_files_is_skipped() {
    let node = Node::filled(1, 1, 10);
    node.build();
    node.apply(11, 20);
    let newest = node.build();
    let sst = newest.manifest().files().find(|name| name.ends_with(".sst")).unwrap();
    // Replace the file instead of truncating it: the state shares the SST through a hard link.
    fs::remove_file(newest.folder().join(sst)).unwrap();
    fs::write(newest.folder().join(sst), b"short").unwrap();
    assert_eq!(node.reopened().latest().unwrap().manifest().index(), 10);
    fs::remove_file(newest.folder().join(MANIFEST_FILE)).unwrap();
    assert_eq!(node.reopened().latest().unwrap().manifest().index(), 10);
}

#[test]
fn last_two_are_kept_and_one_in_use_is_deleted_later() {
    let node = Node::filled(1, 1, 1);
    let first = node.build();
    for index in 2..=4 {
        node.apply(index, index);
        node.build();
    }
    let indexes = |store: &SnapshotStore| -> Vec<_> {
        store.kept().iter().map(|snapshot| snapshot.manifest().index()).collect()
    };
    assert_eq!(indexes(&node.snapshots), [3, 4]);
    first.verify().unwrap();
    drop(first);
    assert_eq!(node.snapshot_folders().len(), KEPT);
    assert_eq!(indexes(&node.reopened()), [3, 4]);
}

/// A node that is killed during successive installations still needs its own snapshots, because its
/// log starts after them.
#[test]
fn uninstalled_snapshots_do_not_evict_installed_ones() {
    let to = Node::filled(1, 2, 10);
    to.build();
    to.apply(11, 20);
    to.build();
    let from = Node::filled(1, 1, 29);
    let indexes = || to.snapshots.kept().iter().map(|s| s.manifest().index()).collect::<Vec<_>>();
    for (last, kept) in [(30, [10, 20, 30]), (40, [10, 20, 40])] {
        from.apply(last, last);
        let snapshot = from.build();
        let signed = snapshot.signed().encode();
        let mut receiver = to.snapshots.receive(&signed, verify).unwrap().replacing_state_at(20);
        for (number, chunk) in snapshot.chunks(0).enumerate() {
            receiver.accept(number as u64, &chunk.unwrap()).unwrap();
        }
        receiver.finish().unwrap();
        assert_eq!(indexes(), kept);
    }
    assert_eq!(to.reopened().latest_upto(20).unwrap().manifest().index(), 20);
    to.apply(21, 50);
    to.build();
    assert_eq!(indexes(), [40, 50]);
}

#[test]
fn duplicate_snapshot_is_stored_once() {
    let from = Node::filled(1, 1, 10);
    let to = Node::new(1, 2);
    let snapshot = from.build();
    transfer(&snapshot, &to);
    transfer(&snapshot, &to);
    assert_eq!(to.snapshot_folders().len(), 1);
}

#[test]
fn empty_state_has_no_snapshot() {
    let node = Node::new(1, 1);
    let refused = node.snapshots.build(&node.state, node.identity, 1, sign).err().unwrap();
    assert!(matches!(refused, SnapshotError::Empty), "{refused}");
    assert!(node.snapshot_folders().is_empty());
}

#[test]
fn failed_signing_leaves_nothing_behind() {
    let node = Node::filled(1, 1, 3);
    let sealed = |_: &[u8]| Err::<Vec<u8>, _>("the node is sealed");
    let refused = node.snapshots.build(&node.state, node.identity, 1, sealed).err().unwrap();
    assert!(matches!(refused, SnapshotError::Signing(_)), "{refused}");
    assert!(node.snapshot_folders().is_empty());
}

#[test]
fn open_view_keeps_the_old_state_and_an_open_transaction_cannot_commit() {
    let node = Node::filled(1, 1, 10);
    let snapshot = node.build();
    node.apply(11, 20);
    let transaction = node.state.begin();
    node.state.view(|view| {
        node.state.install(&snapshot, verify).unwrap();
        assert_eq!(view.applied().unwrap().unwrap().index, 20);
    });
    assert_eq!(node.last_row(), Some(10));
    let meta = Vec::new();
    node.state.commit(transaction, &Applied { index: 21, meta }).unwrap_err();
}

#[test]
fn saved_snapshot_round_trips_and_installs() {
    let (from, to) = (Node::filled(1, 1, 500), Node::new(1, 2));
    let mut saved = Vec::new();
    from.build().write_to(&mut saved).unwrap();
    let taken = to.snapshots.read_from(&mut &saved[..], verify).unwrap();
    to.state.install(&taken, verify).unwrap();
    assert_eq!(to.last_row(), Some(500));
}

#[test]
fn truncated_or_modified_saved_snapshot_leaves_no_files() {
    let (from, to) = (Node::filled(1, 1, 500), Node::new(1, 2));
    let mut saved = Vec::new();
    from.build().write_to(&mut saved).unwrap();
    let check = |mut saved: &[u8]| check_saved(&mut saved, from.snapshots.cluster(), verify);
    assert_eq!(check(&saved).unwrap().index(), 500);
    for cut in [0, 3, 4, 40, saved.len() / 2, saved.len() - 1] {
        let error = to.snapshots.read_from(&mut &saved[..cut], verify).err().unwrap();
        assert!(matches!(error, SnapshotError::Stream(_)), "{cut}: {error}");
        check(&saved[..cut]).unwrap_err();
    }
    for flipped in [6, 60, saved.len() - 1] {
        let mut changed = saved.clone();
        changed[flipped] ^= 1;
        to.snapshots.read_from(&mut &changed[..], verify).err().unwrap();
        check(&changed).unwrap_err();
    }
    let endless = u32::MAX.to_be_bytes();
    let error = to.snapshots.read_from(&mut &endless[..], verify).err().unwrap();
    assert!(matches!(error, SnapshotError::Manifest(InvalidManifest::TooLarge { .. })), "{error}");
    assert_eq!(to.snapshot_folders(), Vec::<String>::new());
}

/// A file that was damaged after it was hashed must not get a new, valid checksum.
#[test]
fn unchanged_file_is_not_hashed_again() {
    let node = Node::filled(1, 1, 10);
    // The middle of this row's file is a data block, which no build reads.
    let large = (0..25_000_u32).flat_map(|n| n.wrapping_mul(0x9e37_79b9).to_be_bytes());
    let mut transaction = node.state.begin();
    transaction.put(Table::Seals, b"large", large.collect());
    node.state.commit(transaction, &Applied { index: 11, meta: Vec::new() }).unwrap();
    let first = node.build();
    let bytes = |name: &&str| fs::metadata(first.folder().join(name)).unwrap().len();
    let file = damage(&first, first.manifest().files().max_by_key(bytes).unwrap());
    node.apply(12, 13);
    let refused = node.build().verify().unwrap_err();
    assert!(matches!(&refused, SnapshotError::Torn { file: torn, .. } if *torn == file));
}

#[test]
fn file_of_another_node_with_the_same_name_is_hashed() {
    let (other, node) = (Node::filled(1, 1, 10), Node::filled(1, 2, 20));
    let foreign = transfer(&other.build(), &node);
    let own = node.build();
    let names = foreign.manifest().sst_files();
    assert!(own.manifest().files().any(|name| names.contains_key(name)));
    own.verify().unwrap();
}

/// Sends the first chunks that the store lacks, and returns how many it lacked.
fn send(
    snapshot: &Snapshot,
    to: &SnapshotStore,
    chunks_max: usize,
) -> (usize, Result<Arc<Snapshot>, SnapshotError>) {
    let needed = snapshot.chunks_not_in(&to.held_chunks(1).unwrap());
    let inbox = to.inbox(1, &snapshot.signed().encode(), verify).unwrap();
    for number in needed.iter().take(chunks_max) {
        inbox.accept(*number, &snapshot.chunk(*number).unwrap()).unwrap();
    }
    (needed.len(), inbox.finish(0))
}

#[test]
fn chunks_that_the_receiver_holds_need_not_be_sent() {
    let (from, to) = (Node::filled(1, 1, 10), Node::new(1, 2));
    let held = transfer(&from.build(), &to);
    from.apply(11, 20);
    let new = from.build();
    let (sent, received) = send(&new, &to.snapshots, usize::MAX);
    let shared = held.manifest().sst_files().len() as u64;
    assert!(shared > 0 && sent as u64 + shared <= new.manifest().chunks(), "{sent}");
    to.state.install(&received.unwrap(), verify).unwrap();
    assert_eq!((to.last_row(), to.snapshots.inboxes().unwrap()), (Some(20), vec![]));
}

#[test]
fn transfer_of_one_chunk_between_restarts_ends() {
    let (from, to) = (Node::filled(1, 1, 10), Node::new(1, 2));
    let built = from.build();
    for left in (1..=built.chunks_not_in(&[]).len()).rev() {
        let (lacked, received) = send(&built, &to.reopened(), 1);
        assert_eq!((lacked, received.is_ok()), (left, left == 1));
    }
    to.reopened().latest().unwrap().verify().unwrap();
}

#[test]
fn chunks_that_a_power_cut_damaged_are_sent_again() {
    let (from, to) = (Node::filled(1, 1, 10), Node::new(1, 2));
    let built = from.build();
    assert!(send(&built, &to.snapshots, 2).1.is_err());
    for chunk in fs::read_dir(to.snapshots.root().join("work-inbox-1")).unwrap() {
        fs::write(chunk.unwrap().path(), b"").unwrap();
    }
    let refused = send(&built, &to.snapshots, usize::MAX).1.err();
    assert!(matches!(refused, Some(SnapshotError::Incomplete { missing: 2 })), "{refused:?}");
    let (lacked, received) = send(&built, &to.snapshots, usize::MAX);
    assert_eq!((lacked, received.unwrap().verify().is_ok()), (2, true));
}

#[test]
fn erasure_after_a_restart_keeps_an_inbox_only_if_its_snapshot_is_known_to_be_newer() {
    let (from, to) = (Node::filled(1, 1, 10), Node::new(1, 2));
    let built = from.build();
    let index = built.manifest().index();
    let is_kept_by = |erasure| {
        let store = to.reopened();
        store.discard_inboxes_before(erasure).unwrap();
        store.inboxes().unwrap() == [1]
    };
    assert!(send(&built, &to.snapshots, 2).1.is_err());
    assert!(is_kept_by(index) && !is_kept_by(index + 1));
    assert!(send(&built, &to.snapshots, 2).1.is_err());
    fs::write(to.snapshots.root().join("work-inbox-1/index"), b"").unwrap();
    assert!(!is_kept_by(index));
}

#[test]
fn inbox_holds_only_chunks_of_one_signed_snapshot() {
    let (nodes, to) = ([Node::filled(1, 1, 10), Node::filled(1, 3, 20)], Node::new(1, 2));
    let [one, other] = nodes.each_ref().map(Node::build);
    assert!(to.snapshots.inbox(1, &one.signed().encode(), reject_signature).is_err());
    assert!(send(&one, &to.snapshots, 2).1.is_err());
    let inbox = to.snapshots.inbox(1, &other.signed().encode(), verify).unwrap();
    assert!(inbox.accept(0, b"forged").is_err() && inbox.accept(u64::MAX, b"").is_err());
    let held = to.snapshots.held_chunks(1).unwrap();
    let is_needed = |digest: &[u8]| other.manifest().digests().any(|needed| needed == digest);
    assert!(held.len() < 64 && held.chunks(32).all(is_needed));
}

#[test]
fn snapshot_that_was_damaged_before_the_start_is_deleted_once_another_covers_the_log() {
    let node = Node::filled(1, 1, 5);
    node.build();
    node.apply(6, 10);
    fs::remove_file(node.build().folder().join("CURRENT")).unwrap();
    let reopened = node.reopened();
    assert!(!reopened.check_files(Some(6)) && node.snapshot_folders().len() == 2);
    assert!(reopened.check_files(Some(5)) && node.snapshot_folders().len() == 1);
}

#[test]
fn snapshot_that_the_log_needs_keeps_its_other_files_until_it_is_replaced() {
    let node = Node::filled(1, 1, 5);
    fs::remove_file(node.build().folder().join("CURRENT")).unwrap();
    assert!(!node.snapshots.check_files(Some(5)) && node.snapshots.latest().is_none());
    assert_eq!(node.snapshot_folders().len(), 1);
    node.build();
    assert!(node.snapshots.check_files(Some(5)));
    assert_eq!((node.snapshots.kept().len(), node.snapshot_folders().len()), (1, 1));
    node.reopened().latest().unwrap().verify().unwrap();
}

#[test]
fn snapshot_that_loses_a_file_is_repaired_or_discarded() {
    let node = Node::filled(1, 1, 5);
    let snapshot = node.build();
    let wal = snapshot.manifest().empty_files().next().unwrap();
    fs::remove_file(snapshot.folder().join(wal)).unwrap();
    assert!(node.snapshots.check_files(None));
    assert_eq!((node.snapshots.lost_index(), node.reopened().kept().len()), (None, 1));

    fs::remove_file(snapshot.folder().join("CURRENT")).unwrap();
    assert!(node.snapshots.check_files(None));
    assert_eq!(node.snapshots.lost_index(), Some(5));
    assert!(node.snapshots.latest().is_none() && node.snapshot_folders().is_empty());
    node.build();
    drop(snapshot);
    node.reopened().latest().unwrap().verify().unwrap();
}
