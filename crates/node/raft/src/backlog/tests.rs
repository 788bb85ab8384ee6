use std::fs;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;

use openraft::storage::RaftLogStorage as _;
use tempfile::TempDir;
use twinkeep_core::backup::LogHead;
use twinkeep_core::id::{ClusterId, Epoch, Incarnation, NodeId};
use twinkeep_state::command::{Batch, Command, Proposal, SignedBatch};
use twinkeep_storage::Identity;
use twinkeep_storage::state::Applied as Marker;
use twinkeep_testkit::clock::ManualClock;
use twinkeep_testkit::records::{cluster_record, create_key};

use super::*;
use crate::codec::{Applied, encode_entry, unframe};
use crate::log_store::LogStore;
use crate::types::{Entry, LeaderId, Payload, SignedBytes};

const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: 1 }, index)
}

/// A node's stores, without Raft. All entries are of term 1.
struct Disk {
    backlog: Arc<Backlog>,
    log: Arc<LogDb>,
    state: Arc<StateDb>,
    clock: Arc<ManualClock>,
    folder: TempDir,
}

impl Disk {
    /// Returns stores with blank entries from 1 to `last`, of which none is applied.
    fn with_entries(last: u64) -> Self {
        let folder = TempDir::new().unwrap();
        let identity = Identity { cluster: CLUSTER, node: NodeId::FIRST };
        let log = Arc::new(LogDb::open(&folder.path().join("log"), identity).unwrap());
        let state = Arc::new(StateDb::open(&folder.path().join("state"), identity).unwrap());
        let (path, clock) = (folder.path().join("backlog"), Arc::new(ManualClock::at(0, 0)));
        let backlog = Arc::new(Backlog::open(path, log.clone(), state.clone(), clock.clone()));
        let disk = Self { backlog, log, state, clock, folder };
        disk.append((1..=last).map(|index| (index, Payload::Blank)));
        disk
    }

    fn restart(&mut self, bytes_max: u64) {
        let path = self.folder.path().join("backlog");
        let backlog = Backlog::open(path, self.log.clone(), self.state.clone(), self.clock.clone());
        self.backlog = Arc::new(Backlog { bytes_max, ..backlog });
    }

    fn append(&self, entries: impl IntoIterator<Item = (u64, Payload)>) {
        let row = |(index, payload): (u64, Payload)| {
            (index, encode_entry(&Entry { log_id: log_id(1, index), payload }).into())
        };
        self.log.append(entries.into_iter().map(row).collect(), Box::new(|_| ())).unwrap();
    }

    /// Moves the state to an entry, with a chain of the first epoch that ends at `shipped`.
    fn apply(&self, id: LogId, epoch: u32, shipped: Option<u64>) {
        let mut state = self.state.begin();
        let epoch = Epoch::new(epoch).unwrap();
        ClusterRecord { epoch, ..cluster_record(CLUSTER, [1; 32], [2; 32]) }.store(&mut state);
        let head = shipped.map(|last| LogHead {
            incarnation: Incarnation::FIRST,
            epoch: Epoch::FIRST,
            start: 0,
            last,
            sha256: [0; 32],
        });
        LogBackup { head, complete_ms: 0, gap: None, failure: None }.store(&mut state);
        let meta = Applied { last_log_id: Some(id), ..Applied::default() }.encode();
        self.state.commit(state, &Marker { index: id.index, meta }).unwrap();
    }

    async fn purge(&self, id: LogId) {
        let store = LogStore::new(self.log.clone(), self.state.clone());
        store.with_backlog(Some(self.backlog.clone())).purge(id).await.unwrap();
        assert_eq!(self.log.purged().unwrap().0, id.index);
    }

    fn read(&self, after: u64, upto: u64, bytes_max: usize) -> Option<Committed> {
        let backlog = Some(&*self.backlog);
        read_committed(&self.log, &self.state, backlog, after, upto, bytes_max).unwrap()
    }

    /// Returns the indexes that can be read, which must be consecutive.
    fn readable(&self, after: u64, upto: u64) -> Option<RangeInclusive<u64>> {
        let Committed { last, framed, .. } = self.read(after, upto, usize::MAX)?;
        let entries = unframe(framed.into()).unwrap();
        assert!(entries.iter().map(|entry| entry.log_id.index).eq(after + 1..=last));
        Some(after + 1..=last)
    }

    fn names(&self) -> Vec<String> {
        let found = fs::read_dir(&self.backlog.folder).into_iter().flatten();
        let mut names: Vec<_> =
            found.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }
}

#[tokio::test]
async fn purge_keeps_unshipped_entries() {
    let mut disk = Disk::with_entries(30);
    disk.apply(log_id(1, 28), 1, Some(10));
    for index in [8, 15, 20] {
        disk.purge(log_id(1, index)).await;
    }
    fs::write(disk.backlog.folder.join("writing"), "left by a crash").unwrap();
    disk.restart(BYTES_MAX);
    assert_eq!(disk.names(), ["11-15-0", "16-20-0"]);
    assert_eq!(disk.readable(10, 28), Some(11..=28));
    assert_eq!(disk.readable(12, 17), Some(13..=17));
    assert_eq!(disk.readable(9, 28), None);
    assert_eq!(disk.read(28, 28, 1).map(|part| (part.last, part.framed.len())), Some((28, 0)));
    // A blank entry has 30 bytes with its length.
    assert_eq!(disk.read(10, 28, 60).unwrap().last, 12);

    disk.apply(log_id(1, 29), 1, Some(17));
    disk.backlog.maintain().unwrap();
    assert_eq!(disk.names(), ["16-20-0"]);
    disk.purge(log_id(1, 29)).await;
    assert_eq!(disk.readable(17, 29), Some(18..=29));
}

#[tokio::test]
async fn snapshot_install_copies_no_uncommitted_entry() {
    // The snapshot ends within the log of a deposed leader, or beyond it.
    for index in [6_900, 8_000] {
        let disk = Disk::with_entries(7_000);
        disk.apply(log_id(2, index), 1, Some(10));
        disk.backlog.maintain().unwrap();
        assert_eq!(disk.readable(10, index), None);
        disk.purge(log_id(2, index)).await;
        assert!(disk.names().is_empty(), "{:?}", disk.names());
    }
}

#[tokio::test]
async fn backlog_is_bounded() {
    let mut disk = Disk::with_entries(50);
    // Two files of ten entries and a checksum.
    disk.restart(2 * 332);
    disk.apply(log_id(1, 50), 1, Some(10));
    for index in [20, 30, 40] {
        disk.clock.wall.store(index, Ordering::Relaxed);
        disk.purge(log_id(1, index)).await;
    }
    assert_eq!(disk.names(), ["21-30-30", "31-40-40"]);
    assert_eq!((disk.readable(10, 50), disk.readable(20, 50)), (None, Some(21..=50)));

    disk.clock.wall.store(AGE_MAX_MS + 35, Ordering::Relaxed);
    disk.backlog.maintain().unwrap();
    assert_eq!(disk.names(), ["31-40-40"]);
}

#[tokio::test]
async fn backlog_is_empty_without_a_chain_to_continue() {
    for (epoch, shipped) in [(1, None), (2, Some(10))] {
        let disk = Disk::with_entries(30);
        disk.apply(log_id(1, 20), 1, Some(10));
        disk.purge(log_id(1, 20)).await;
        disk.apply(log_id(1, 30), epoch, shipped);
        disk.purge(log_id(1, 30)).await;
        assert_eq!(disk.names(), ["11-20-0"]);
        disk.backlog.maintain().unwrap();
        assert!(disk.names().is_empty(), "{:?}", disk.names());
    }
}

#[tokio::test]
async fn old_entries_are_copied_ahead_of_the_purge_in_large_files() {
    let disk = Disk::with_entries(6_200);
    for applied in [5_900, 6_100, 6_200] {
        disk.apply(log_id(1, applied), 1, Some(10));
        disk.backlog.maintain().unwrap();
    }
    disk.purge(log_id(1, 1_000)).await;
    assert_eq!(disk.names(), ["11-1100-0"]);
    assert_eq!(disk.readable(10, 6_200), Some(11..=6_200));
}

#[tokio::test]
async fn damaged_file_counts_as_missing() {
    let disk = Disk::with_entries(4);
    disk.apply(log_id(1, 4), 1, Some(0));
    disk.purge(log_id(1, 1)).await;
    disk.purge(log_id(1, 2)).await;
    let path = disk.backlog.folder.join("2-2-0");
    let intact = fs::read(&path).unwrap();
    // Golden bytes: the length, a blank entry of term 1, leader 1 and index 2, and the checksum.
    let hex: String = intact.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(
        hex,
        "0000001a0100000000000000000100000000000000010000000000000002".to_owned()
            + "cd8baef7f130936abe68903e5cd44e2eb61aa0d9001dbb29ab74086ea60eaaa4"
    );
    let other = fs::read(disk.backlog.folder.join("1-1-0")).unwrap();
    let flipped = (0..intact.len()).map(|at| {
        let mut changed = intact.clone();
        changed[at] ^= 1;
        changed
    });
    let truncated = (0..intact.len()).map(|len| intact[..len].to_vec());
    for damaged in flipped.chain(truncated).chain([other]) {
        fs::write(&path, damaged).unwrap();
        assert_eq!((disk.readable(0, 4), disk.readable(1, 4)), (Some(1..=1), None));
    }
}

#[tokio::test]
async fn purge_continues_when_the_backlog_cannot_be_written() {
    let disk = Disk::with_entries(20);
    fs::write(&disk.backlog.folder, "not a folder").unwrap();
    disk.apply(log_id(1, 20), 1, Some(10));
    disk.purge(log_id(1, 15)).await;
    assert_eq!((disk.readable(10, 20), disk.readable(15, 20)), (None, Some(16..=20)));
}

#[test]
fn only_commands_that_are_not_routine_are_changes() {
    let batch = |commands: Vec<Command>| {
        let proposal = |command| Proposal::new(None, command);
        let commands = commands.into_iter().map(proposal).collect();
        let signed = SignedBatch {
            incarnation: Incarnation::FIRST,
            epoch: Epoch::FIRST,
            signer: NodeId::FIRST,
            batch: Batch { not_after_ms: 0, commands }.to_bytes(),
            signature: [0; 64],
        };
        Payload::Normal(SignedBytes(signed.to_bytes().into()))
    };
    let clock = || Command::Clock { unix_ms: 1 };
    let disk = Disk::with_entries(1);
    disk.append([
        (2, batch(vec![clock()])),
        (3, Payload::Normal(SignedBytes("no batch".into()))),
        (4, batch(vec![clock(), create_key(1)])),
        (5, batch(vec![clock()])),
    ]);
    disk.apply(log_id(1, 5), 1, None);
    let has_changes = |upto| disk.read(0, upto, usize::MAX).unwrap().has_changes;
    assert_eq!([3, 4, 5].map(has_changes), [false, true, true]);
}
