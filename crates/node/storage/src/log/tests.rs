use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use rocksdb::DB;
use tempfile::TempDir;
use twinkeep_core::id::{ClusterId, NodeId};

use super::*;
use crate::options;

const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

fn identity(node: u64) -> Identity {
    Identity { cluster: CLUSTER, node: NodeId::new(node).unwrap() }
}

/// A folder for a log that tests reopen repeatedly.
struct LogDir(TempDir);

impl LogDir {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn folder(&self) -> PathBuf {
        self.0.path().join("log")
    }

    fn open(&self) -> Result<LogDb, OpenError> {
        LogDb::open(&self.folder(), identity(1))
    }

    /// Opens the underlying database directly, to simulate corruption or another version.
    fn raw(&self) -> DB {
        DB::open(&options::common(), self.folder().join("db")).unwrap()
    }

    /// Returns how many batches were written and synced, including the identity stamp's.
    fn batches(&self) -> u64 {
        let number = self.raw().get(keys::BATCH).unwrap().unwrap();
        let number = record::unframe("write number", keys::BATCH, &number).unwrap();
        u64::from_be_bytes(number.try_into().unwrap())
    }

    /// Every file with its contents.
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        let mut folders = vec![self.folder()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                } else {
                    files.insert(path.clone(), fs::read(path).unwrap());
                }
            }
        }
        files
    }

    /// Returns the only non-empty write-ahead log.
    fn wal(&self) -> (PathBuf, Vec<u8>) {
        let wals = self.files().into_iter();
        let mut wals = wals.filter(|(path, bytes)| {
            path.extension().is_some_and(|ext| ext == "log") && !bytes.is_empty()
        });
        let wal = wals.next().expect("the log was written to");
        assert!(wals.next().is_none(), "the tests expect one write-ahead log");
        wal
    }

    /// Expects opening to fail without changing any file.
    fn refused(&self) -> OpenError {
        let before = self.files();
        let error = self.open().err().expect("a damaged log is refused");
        assert!(before == self.files(), "a refused log was changed: {error}");
        error
    }
}

fn entry(index: u64) -> (u64, Bytes) {
    (index, Bytes::from(format!("entry {index}")))
}

fn append(log: &LogDb, range: Range<u64>) {
    log.wait(|done| log.append(range.map(entry).collect(), done)).unwrap();
}

/// A log with a vote and entries 1 to 9, each synced on its own.
fn filled() -> LogDir {
    let dir = LogDir::new();
    let log = dir.open().unwrap();
    log.save_vote(Bytes::from("vote 1")).unwrap();
    for index in 1..10 {
        append(&log, index..index + 1);
    }
    dir
}

#[test]
fn restart_keeps_everything_acknowledged() {
    let dir = filled();
    for _ in 0..3 {
        let log = dir.open().unwrap();
        assert_eq!(log.vote(), Some(Bytes::from("vote 1")));
        assert_eq!(log.span(), Some((1, 9)));
        assert_eq!(log.read(0..100).unwrap(), (1..10).map(entry).collect::<Vec<_>>());
    }
}

#[test]
fn markers_survive_a_restart() {
    let dir = filled();
    let log = dir.open().unwrap();
    log.purge(4, Bytes::from("purged 4")).unwrap();
    log.save_committed(8, Bytes::from("committed 8"));
    let together = [(Note::SyncLease, "lease 1"), (Note::Freshness, "stamp")];
    for notes in [&together[..], &[(Note::SyncLease, "lease 2")]] {
        let notes = notes.iter().map(|(note, text)| (*note, Bytes::from(*text))).collect();
        log.save_notes_then(notes, Box::new(|result| result.unwrap())).unwrap();
    }
    drop(log);
    let log = dir.open().unwrap();
    assert_eq!(log.note(Note::SyncLease), Some(Bytes::from("lease 2")));
    assert_eq!(log.note(Note::Freshness), Some(Bytes::from("stamp")));
    assert_eq!(log.purged(), Some((4, Bytes::from("purged 4"))));
    assert_eq!(log.committed(), Some((8, Bytes::from("committed 8"))));
    assert_eq!(log.span(), Some((5, 9)));
    assert_eq!(log.read(1..7).unwrap(), [entry(5), entry(6)]);
}

#[test]
fn entries_can_be_read_before_they_are_synced() {
    let dir = LogDir::new();
    let log = dir.open().unwrap();
    let (sender, receiver) = mpsc::channel();
    for index in 1..=500 {
        let sender = sender.clone();
        log.append(
            vec![entry(index)],
            Box::new(move |result| sender.send((index, result.is_ok())).unwrap()),
        )
        .unwrap();
        assert_eq!(log.read(index..index + 1).unwrap(), [entry(index)]);
    }
    let results: Vec<_> = receiver.iter().take(500).collect();
    assert_eq!(results, (1..=500).map(|index| (index, true)).collect::<Vec<_>>());
    assert_eq!(log.read(0..1000).unwrap().len(), 500);
}

#[test]
fn waiting_changes_share_a_sync() {
    let dir = LogDir::new();
    let log = dir.open().unwrap();
    for index in 1..=500 {
        log.append(vec![entry(index)], Box::new(|_| ())).unwrap();
    }
    append(&log, 501..502);
    drop(log);
    let batches = dir.batches();
    assert!(batches < 400, "{batches} batches for 501 appends");
}

/// Regression: the note was a separate change. The writer took it at once, so the entries waited
/// for two syncs.
#[test]
fn entries_and_their_note_share_a_sync() {
    let dir = LogDir::new();
    let log = dir.open().unwrap();
    let attached = Some((Note::Acknowledged, Bytes::from("held")));
    log.wait(|done| log.append_with_note(vec![entry(1)], attached, done)).unwrap();
    drop(log);
    let log = dir.open().unwrap();
    assert_eq!(log.note(Note::Acknowledged), Some(Bytes::from("held")));
    assert_eq!(log.read(0..9).unwrap(), [entry(1)]);
    drop(log);
    assert_eq!(dir.batches(), 2);
}

#[test]
fn entries_that_wait_for_their_sync_are_read_from_memory() {
    let dir = filled();
    let log = dir.open().unwrap();
    let (sender, in_callback) = mpsc::channel();
    let (end, ended) = mpsc::channel::<()>();
    // The writer syncs nothing while it runs this callback. It resumes when the test ends, even on
    // a panic.
    let callback: Done = Box::new(move |_| {
        sender.send(()).unwrap();
        ended.recv().ok();
    });
    log.append(vec![entry(10)], callback).unwrap();
    in_callback.recv().unwrap();
    log.append(vec![entry(11), entry(12)], Box::new(|_| ())).unwrap();
    assert_eq!(log.read_in_memory(11..20, usize::MAX), Some(vec![entry(11), entry(12)]));
    assert_eq!(log.read_in_memory(11..20, 1), Some(vec![entry(11)]));
    assert_eq!(log.read_in_memory(13..20, usize::MAX), Some(Vec::new()));
    assert_eq!(log.read_in_memory(10..12, usize::MAX), Some(vec![entry(10), entry(11)]), "synced");
    assert_eq!(log.read_in_memory(9..20, usize::MAX), None);
    drop(end);
}

#[test]
fn truncated_and_replaced_entries_stay_that_way() {
    let dir = filled();
    let log = dir.open().unwrap();
    log.truncate_after(Some(5)).unwrap();
    assert_eq!(log.span(), Some((1, 5)));
    assert_eq!(log.read(4..10).unwrap(), [entry(4), entry(5)]);
    log.wait(|done| log.append(vec![(6, Bytes::from("other"))], done)).unwrap();
    drop(log);
    let log = dir.open().unwrap();
    assert_eq!(log.read(5..10).unwrap(), [entry(5), (6, Bytes::from("other"))]);
    log.truncate_after(None).unwrap();
    assert_eq!(log.span(), None);
}

#[test]
fn long_ranges_are_removed_like_short_ones() {
    let dir = LogDir::new();
    let log = dir.open().unwrap();
    append(&log, 1..1000);
    log.purge(400, Bytes::new()).unwrap();
    log.truncate_after(Some(600)).unwrap();
    append(&log, 601..650);
    drop(log);
    let log = dir.open().unwrap();
    assert_eq!(log.read(0..2000).unwrap(), (401..650).map(entry).collect::<Vec<_>>());
}

#[test]
fn purge_beyond_the_end_leaves_an_empty_log_that_continues_there() {
    let dir = filled();
    let log = dir.open().unwrap();
    log.purge(50, Bytes::from("snapshot")).unwrap();
    drop(log);
    let log = dir.open().unwrap();
    assert_eq!(log.span(), None);
    append(&log, 51..53);
    drop(log);
    assert_eq!(dir.open().unwrap().span(), Some((51, 52)));
}

#[test]
fn sizes_follow_truncations_purges_and_restarts() {
    let dir = filled();
    let log = dir.open().unwrap();
    log.truncate_after(Some(7)).unwrap();
    log.purge(2, Bytes::new()).unwrap();
    append(&log, 8..11);
    // Entries 3 to 9 have seven bytes, and entry 10 has eight.
    let check = |log: &LogDb| {
        let after = [None, Some(1), Some(3), Some(9), Some(10), Some(u64::MAX)];
        assert_eq!(after.map(|index| log.bytes_after(index)), [57, 57, 50, 8, 0, 0]);
        let beyond = [57, 56, 8, 7].map(|bytes| log.last_beyond(bytes));
        assert_eq!(beyond, [None, Some(3), Some(9), Some(10)]);
    };
    check(&log);
    drop(log);
    let log = dir.open().unwrap();
    check(&log);
    log.purge(20, Bytes::new()).unwrap();
    assert_eq!((log.bytes_after(None), log.last_beyond(0)), (0, None));
}

#[test]
fn read_stops_at_the_limit_but_returns_at_least_one_entry() {
    let dir = filled();
    let log = dir.open().unwrap();
    assert_eq!(log.read_limited(1..10, 1).unwrap(), [entry(1)]);
    assert_eq!(log.read_limited(1..10, 14).unwrap(), [entry(1), entry(2)]);
    append(&log, 10..12);
    assert_eq!(log.read_limited(9..12, 8).unwrap().len(), 2);
}

#[test]
fn log_of_another_node_or_cluster_is_refused() {
    let dir = filled();
    let before = dir.files();
    let elsewhere = Identity { cluster: ClusterId::from_bytes([2; 16]), ..identity(1) };
    for other in [identity(2), elsewhere] {
        let error = LogDb::open(&dir.folder(), other).err().unwrap();
        assert!(matches!(error, OpenError::Foreign(_)), "{error}");
    }
    assert!(before == dir.files());
    dir.open().unwrap();
}

#[test]
fn log_in_use_is_refused() {
    let dir = filled();
    let _log = dir.open().unwrap();
    assert!(matches!(dir.open(), Err(OpenError::InUse(_))));
}

#[test]
fn flipped_byte_before_the_last_record_is_refused_and_loses_nothing() {
    let dir = filled();
    let (path, good) = dir.wal();
    for at in (0..good.len() - 80).step_by(37) {
        let mut bad = good.clone();
        bad[at] ^= 0x04;
        fs::write(&path, &bad).unwrap();
        let error = dir.refused();
        assert!(matches!(error, OpenError::Stranded { .. }), "byte {at}: {error}");
    }
    fs::write(&path, &good).unwrap();
    let log = dir.open().unwrap();
    assert_eq!(log.vote(), Some(Bytes::from("vote 1")));
    assert_eq!(log.read(0..100).unwrap().len(), 9);
}

/// Point-in-time recovery cannot distinguish this from a torn write; the mark can.
#[test]
fn flipped_byte_in_the_last_acknowledged_record_is_refused() {
    let dir = filled();
    let (path, good) = dir.wal();
    let mut bad = good.clone();
    *bad.last_mut().unwrap() ^= 1;
    fs::write(&path, &bad).unwrap();
    let error = dir.refused();
    assert!(matches!(error, OpenError::Behind { found: 10, acknowledged: 11 }), "{error}");
}

#[test]
fn log_cut_short_is_refused() {
    let dir = filled();
    let (path, good) = dir.wal();
    for len in [0, good.len() / 2, good.len() - 1] {
        fs::write(&path, &good[..len]).unwrap();
        let error = dir.refused();
        assert!(matches!(error, OpenError::Behind { .. }), "{len} bytes: {error}");
    }
    fs::remove_file(&path).unwrap();
    dir.refused();
}

#[test]
fn torn_write_that_was_never_acknowledged_is_dropped() {
    let dir = filled();
    let (path, good) = dir.wal();
    // A partial record, as a power cut leaves it.
    let torn = [&good[..], &good[good.len() - 60..good.len() - 20]].concat();
    fs::write(&path, torn).unwrap();
    for _ in 0..2 {
        let log = dir.open().unwrap();
        assert_eq!(log.read(0..100).unwrap().len(), 9);
        let next = log.span().unwrap().1 + 1;
        assert_eq!(next, 10);
    }
}

#[test]
fn missing_files_are_refused() {
    for name in ["db/CURRENT", "acknowledged"] {
        let dir = filled();
        fs::remove_file(dir.folder().join(name)).unwrap();
        let error = dir.refused();
        assert!(matches!(error, OpenError::Missing(_)), "{name}: {error}");
    }
}

#[test]
fn open_log_survives_the_loss_of_its_write_ahead_log() {
    let delete = |wal: PathBuf| fs::remove_file(wal).unwrap();
    let empty = |wal: PathBuf| fs::write(wal, b"").unwrap();
    let rotate = |wal: PathBuf| {
        fs::rename(&wal, wal.with_extension("log.1")).unwrap();
        fs::write(wal, b"").unwrap();
    };
    let losses: [fn(PathBuf); 3] = [delete, empty, rotate];
    for lose in losses {
        let dir = LogDir::new();
        let log = dir.open().unwrap();
        let wal = dir.wal().0;
        log.check_files().unwrap();
        assert_eq!(dir.wal().0, wal, "an intact log is not flushed");
        lose(wal);
        log.save_vote(Bytes::from("before")).unwrap();
        log.check_files().unwrap();
        log.expect_snapshot(7).unwrap();
        drop(log);
        assert_eq!(dir.open().unwrap().vote(), Some(Bytes::from("before")));
    }
}

#[test]
fn open_log_reports_a_deleted_file() {
    for part in ["acknowledged", "CURRENT", "MANIFEST-", ".sst"] {
        let dir = filled();
        let log = dir.open().unwrap();
        log.check_files().unwrap();
        let has_part = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().contains(part);
        dir.files().into_keys().filter(has_part).for_each(|path| fs::remove_file(path).unwrap());
        let error = log.check_files().unwrap_err();
        assert!(error.is_damage() && error.to_string().contains(part), "{error}");
    }
}

/// Without `CURRENT`, RocksDB creates an empty database and deletes the files of the old one.
#[test]
fn database_without_current_file_is_refused_even_without_the_mark() {
    let dir = filled();
    drop(dir.open().unwrap());
    fs::remove_file(dir.folder().join("db/CURRENT")).unwrap();
    fs::remove_file(dir.folder().join("acknowledged")).unwrap();
    let error = dir.refused();
    assert!(matches!(error, OpenError::Missing(_)), "{error}");
}

#[test]
fn older_purge_leaves_a_log_that_opens() {
    let dir = filled();
    let log = dir.open().unwrap();
    log.purge(6, Bytes::from("6")).unwrap();
    log.purge(3, Bytes::from("3")).unwrap();
    drop(log);
    let log = dir.open().unwrap();
    assert_eq!(log.purged(), Some((6, Bytes::from("6"))));
    assert_eq!(log.span(), Some((7, 9)));
}

#[test]
fn writer_panic_fails_waiting_callers() {
    let dir = filled();
    let log = dir.open().unwrap();
    log.append(vec![entry(10)], Box::new(|_| panic!("a callback of the test"))).unwrap();
    // The append may be in the same batch as the panicking callback, or queued after it.
    let refused =
        (11..).find_map(|index| log.wait(|done| log.append(vec![entry(index)], done)).err());
    assert!(matches!(refused, Some(WriteError::Failed(_))));
    assert!(log.failure().is_some());
    drop(log);
    assert_eq!(dir.open().unwrap().read(10..11).unwrap(), [entry(10)], "it was synced before");
}

#[test]
fn damaged_vote_is_refused() {
    let dir = filled();
    let db = dir.raw();
    let mut vote = db.get(keys::VOTE).unwrap().unwrap();
    vote[6] ^= 1;
    db.put(keys::VOTE, vote).unwrap();
    drop(db);
    let error = dir.refused();
    assert!(matches!(error, OpenError::Damaged(_)), "{error}");
}

#[test]
fn damaged_entry_before_the_last_is_refused() {
    let dir = filled();
    let db = dir.raw();
    let mut found = db.get(keys::entry(4)).unwrap().unwrap();
    *found.last_mut().unwrap() ^= 0x80;
    db.put(keys::entry(4), found).unwrap();
    drop(db);
    let error = dir.refused();
    assert!(matches!(error, OpenError::Damaged(_)), "{error}");
}

#[test]
fn missing_entry_is_refused() {
    let dir = filled();
    dir.raw().delete(keys::entry(4)).unwrap();
    let error = dir.refused();
    assert!(matches!(error, OpenError::Gap { expected: 4, found: 5 }), "{error}");
}

#[test]
fn missing_first_entry_after_a_purge_is_refused() {
    let dir = filled();
    dir.open().unwrap().purge(3, Bytes::new()).unwrap();
    dir.raw().delete(keys::entry(4)).unwrap();
    let error = dir.refused();
    assert!(matches!(error, OpenError::Gap { expected: 4, found: 5 }), "{error}");
}

#[test]
fn log_that_ends_below_what_was_committed_is_refused() {
    let dir = filled();
    dir.open().unwrap().save_committed(9, Bytes::new());
    dir.raw().delete(keys::entry(9)).unwrap();
    let error = dir.refused();
    assert!(matches!(error, OpenError::EndsBelow { index: 9, last: Some(8), .. }), "{error}");
}

#[test]
fn log_that_ends_below_what_was_applied_is_refused() {
    let dir = filled();
    let log = dir.open().unwrap();
    log.check_applied(None).unwrap();
    log.check_applied(Some(9)).unwrap();
    let error = log.check_applied(Some(10)).unwrap_err();
    assert_eq!(error.to_string(), "the log ends at entry 9, and the applied index reaches 10");
}

#[test]
fn state_ahead_of_the_log_is_accepted_when_a_snapshot_was_expected() {
    let dir = filled();
    dir.open().unwrap().expect_snapshot(20).unwrap();
    let log = dir.open().unwrap();
    log.check_applied(Some(20)).unwrap();
    log.check_applied(Some(21)).unwrap_err();
}

#[test]
fn state_below_what_was_purged_is_refused() {
    let dir = filled();
    let log = dir.open().unwrap();
    log.purge(6, Bytes::new()).unwrap();
    log.check_applied(Some(6)).unwrap();
    for applied in [None, Some(5)] {
        let error = log.check_applied(applied).unwrap_err();
        assert!(matches!(error, OpenError::StateBelowPurged { purged: 6, .. }), "{error}");
    }
}

#[test]
fn interrupted_creation_starts_an_empty_log() {
    let dir = LogDir::new();
    fs::create_dir_all(dir.folder().join("db")).unwrap();
    dir.open().unwrap();
    let dir = LogDir::new();
    fs::create_dir_all(dir.folder()).unwrap();
    Mark::create(&dir.folder().join("acknowledged")).unwrap();
    dir.open().unwrap();
}
