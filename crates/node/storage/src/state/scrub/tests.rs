use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use tempfile::TempDir;
use twinkeep_core::id::{ClusterId, InstanceId, NodeId};
use twinkeep_core::lifecycle::FullErasure;
use twinkeep_core::record::{Record as _, RecordKind, SealedRecord};
use twinkeep_core::state::{Table, Write};

use crate::state::Applied;
use crate::{Identity, StateDb};

const ROWS: u32 = 1_500;
const MIB: u64 = 1 << 20;

fn open(home: &TempDir) -> StateDb {
    let identity = Identity { cluster: ClusterId::from_bytes([1; 16]), node: NodeId::FIRST };
    StateDb::open(home.path(), identity).unwrap()
}

/// 8 KiB that do not compress, so that a search of the files finds them.
fn value(row: u32) -> Vec<u8> {
    let hash = |part: u32| digest(&SHA256, &[row.to_be_bytes(), part.to_be_bytes()].concat());
    (0..256).flat_map(|part| hash(part).as_ref().to_vec()).collect()
}

fn key(row: u32) -> Vec<u8> {
    [b"secret-value/".as_slice(), &row.to_be_bytes()].concat()
}

/// Applies an entry that also changes rows at both ends of the table, as real entries do.
fn apply(state: &StateDb, put: impl IntoIterator<Item = u32>, delete: &[u32]) -> u64 {
    let index = state.applied().unwrap().map_or(1, |applied| applied.index + 1);
    let mut transaction = state.begin();
    for row in [b"clock".as_slice(), b"zone-durable".as_slice()] {
        transaction.put(Table::Cluster, row, index.to_be_bytes().to_vec());
    }
    put.into_iter().for_each(|row| transaction.put(Table::Cluster, &key(row), value(row)));
    delete.iter().for_each(|row| transaction.delete(Table::Cluster, &key(*row)));
    state.commit(transaction, &Applied { index, meta: Vec::new() }).unwrap();
    index
}

/// Returns the sizes of the files below a folder.
fn files(folder: &Path) -> BTreeMap<PathBuf, u64> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().flatten() {
        match entry.metadata() {
            Ok(file) if file.is_dir() => found.extend(files(&entry.path())),
            Ok(file) => found.extend([(entry.path(), file.len())]),
            // RocksDB has just removed it.
            Err(_) => {}
        }
    }
    found
}

fn is_on_disk(home: &TempDir, row: u32) -> bool {
    let value = value(row);
    let needle = &value[100..132];
    let has = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap_or_default();
        bytes.windows(needle.len()).any(|window| window[0] == needle[0] && window == needle)
    };
    files(home.path()).keys().any(has)
}

#[test]
fn erasure_leaves_unrelated_files_alone() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home);
    apply(&state, 0..ROWS, &[]);
    // This also moves all rows out of the memtable.
    state.scrub(apply(&state, [], &[0])).unwrap();
    drop(state);
    assert!(is_on_disk(&home, 700));

    let state = open(&home);
    let before = files(home.path());
    state.scrub(apply(&state, [], &[700])).unwrap();
    drop(state);
    let after = files(home.path());
    let new = after.iter().filter(|(path, _)| !before.contains_key(*path));
    let (written, all): (u64, u64) = (new.map(|(_, bytes)| bytes).sum(), after.values().sum());
    assert!(all > 11 * MIB && written < 5 * MIB, "{written} of {all} bytes were rewritten");
    assert!(!is_on_disk(&home, 700) && is_on_disk(&home, 701));
}

/// A secret's oldest version is dropped without an erasure, but must go when the secret does.
#[test]
fn erasure_also_removes_rows_that_were_deleted_before_a_restart() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home);
    state.scrub(apply(&state, 0..400, &[])).unwrap();
    apply(&state, [], &[10]);
    drop(state);
    assert!(is_on_disk(&home, 10));

    let state = open(&home);
    // This row is only in the write-ahead log.
    apply(&state, [1_000], &[]);
    let index = apply(&state, [], &[390, 1_000]);
    state.scrub(index).unwrap();
    assert_eq!(state.scrubbed().unwrap(), index);
    drop(state);
    for (row, expected) in [(10, false), (390, false), (1_000, false), (200, true)] {
        assert_eq!(is_on_disk(&home, row), expected, "row {row}");
    }
}

#[test]
fn erasure_is_not_recorded_while_a_view_keeps_the_deleted_row() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home);
    apply(&state, [1, 2], &[]);
    let index = state.view(|_| {
        let index = apply(&state, [], &[1]);
        state.scrub(index).unwrap_err();
        index
    });
    assert_eq!(state.scrubbed().unwrap(), 0);
    state.scrub(index).unwrap();
    drop(state);
    assert!(!is_on_disk(&home, 1) && is_on_disk(&home, 2));
}

/// Stores the value of `row` under a key, and scrubs.
fn overwrite_and_scrub(state: &StateDb, (table, key): (Table, &[u8]), row: u32, is_full: bool) {
    let index = apply(state, [], &[]) + 1;
    let mut transaction = state.begin();
    transaction.put(table, key, value(row));
    if is_full {
        FullErasure::request(&mut transaction, index);
    }
    state.commit(transaction, &Applied { index, meta: Vec::new() }).unwrap();
    state.scrub(index).unwrap();
}

#[test]
fn erasure_removes_a_replaced_credential() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home);
    let id = (RecordKind::BackendCredential, InstanceId::from_bytes([7; 16]), b"hsm".to_vec());
    for row in [1, 2] {
        overwrite_and_scrub(&state, (Table::Sealed, &SealedRecord::row(&id)), row, false);
    }
    drop(state);
    assert!(!is_on_disk(&home, 1) && is_on_disk(&home, 2));
}

#[test]
fn full_erasure_removes_overwritten_rows_and_is_not_repeated() {
    for table in FullErasure::TABLES {
        let home = tempfile::tempdir().unwrap();
        let state = open(&home);
        for (row, is_full) in [(1, false), (2, true), (3, false)] {
            overwrite_and_scrub(&state, (table, b"row"), row, is_full);
        }
        drop(state);
        assert_eq!([1, 2, 3].map(|row| is_on_disk(&home, row)), [false, true, true], "{table:?}");
    }
}
