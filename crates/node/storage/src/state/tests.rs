use std::collections::BTreeMap;
use std::fs;

use proptest::prelude::*;
use tempfile::TempDir;
use twinkeep_core::id::NodeId;
use twinkeep_core::state::{Read, Rows, Write};

use super::*;

fn identity(cluster: u8, node: u64) -> Identity {
    Identity { cluster: ClusterId::from_bytes([cluster; 16]), node: NodeId::new(node).unwrap() }
}

fn open(home: &TempDir) -> Result<StateDb, OpenError> {
    StateDb::open(&home.path().join("state"), identity(1, 1))
}

fn applied(index: u64) -> Applied {
    Applied { index, meta: format!("entry {index}").into_bytes() }
}

fn put_row(state: &StateDb, index: u64, key: &[u8], value: &[u8]) {
    let mut transaction = state.begin();
    transaction.put(Table::Keys, key, value.to_vec());
    state.commit(transaction, &applied(index)).unwrap();
}

#[test]
fn transaction_and_applied_index_commit_atomically_and_persist() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home).unwrap();
    assert_eq!(state.applied().unwrap(), None);
    let mut transaction = state.begin();
    transaction.put(Table::Keys, b"a", b"1".to_vec());
    transaction.put(Table::Nodes, b"a", b"2".to_vec());
    assert_eq!(transaction.get(Table::Keys, b"a").unwrap(), Some(b"1".to_vec()));
    assert_eq!(state.get(Table::Keys, b"a").unwrap(), None);
    state.commit(transaction, &applied(5)).unwrap();
    drop(state);

    let state = open(&home).unwrap();
    assert_eq!(state.applied().unwrap(), Some(applied(5)));
    assert_eq!(state.get(Table::Keys, b"a").unwrap(), Some(b"1".to_vec()));
    assert_eq!(state.get(Table::Nodes, b"a").unwrap(), Some(b"2".to_vec()));
    assert_eq!(state.get(Table::Sealed, b"a").unwrap(), None);
}

#[test]
fn open_state_survives_a_deleted_write_ahead_log_and_reports_other_files() {
    for name in ["node", "active", "db-00000001/CURRENT"] {
        let home = tempfile::tempdir().unwrap();
        let (state, root) = (open(&home).unwrap(), home.path().join("state"));
        put_row(&state, 1, b"a", b"1");
        let db = root.join("db-00000001");
        for wal in disk::names(&db).unwrap().iter().filter(|name| name.ends_with(".log")) {
            fs::remove_file(db.join(wal)).unwrap();
        }
        state.check_files().unwrap();
        put_row(&state, 2, b"b", b"2");
        drop(state);

        let state = open(&home).unwrap();
        assert_eq!(state.applied().unwrap(), Some(applied(2)));
        assert_eq!(state.get(Table::Keys, b"a").unwrap(), Some(b"1".to_vec()));
        fs::remove_file(root.join(name)).unwrap();
        let error = state.check_files().unwrap_err();
        assert!(error.is_damage() && error.to_string().contains(name), "{error}");
    }
}

#[test]
fn stepwise_verification_reaches_a_damaged_last_row_and_blocks_snapshots() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home).unwrap();
    (1..=5).for_each(|index| put_row(&state, index, &[index as u8], b"value"));
    let steps = || [(); 3].map(|()| state.verify_next(2).unwrap());
    assert_eq!(steps(), [true, true, false]);
    let family = Table::ALL.last().unwrap().name();
    let damaged = Change::Put { family, key: vec![0xff], value: b"no checksum".to_vec() };
    state.current().db.write(vec![damaged], Durable::Now).unwrap();
    drop(state);

    let state = open(&home).unwrap();
    assert!(state.verify_next(2).unwrap() && state.verify_next(2).unwrap());
    let owner = identity(1, 1);
    let snapshots = crate::SnapshotStore::open(&home.path().join("snapshots"), owner.cluster);
    let built = snapshots.unwrap().build(&state, owner, 1, |_| Ok::<_, Fault>(vec![0; 64]));
    assert!(matches!(built, Err(SnapshotError::Open(error)) if error.is_damage()));
    assert!(state.verify_next(2).unwrap_err().is_damage());
}

#[test]
fn cached_read_hides_neither_a_later_write_nor_another_table() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home).unwrap();
    put_row(&state, 1, b"k", b"old");
    let mut transaction = state.begin();
    for _ in 0..2 {
        assert_eq!(transaction.get(Table::Keys, b"k").unwrap(), Some(b"old".to_vec()));
        assert_eq!(transaction.get(Table::Nodes, b"k").unwrap(), None);
    }
    transaction.delete(Table::Keys, b"k");
    transaction.put(Table::Nodes, b"k", b"new".to_vec());
    assert_eq!(transaction.get(Table::Keys, b"k").unwrap(), None);
    assert_eq!(transaction.get(Table::Nodes, b"k").unwrap(), Some(b"new".to_vec()));
}

#[test]
fn view_ignores_later_writes() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home).unwrap();
    put_row(&state, 1, b"k", b"old");
    state.view(|view| {
        put_row(&state, 2, b"k", b"new");
        put_row(&state, 3, b"l", b"new");
        assert_eq!(view.get(Table::Keys, b"k").unwrap(), Some(b"old".to_vec()));
        assert_eq!(view.scan(Table::Keys, b"", b"", 9).unwrap().len(), 1);
        assert_eq!(view.applied().unwrap(), Some(applied(1)));
    });
    assert_eq!(state.get(Table::Keys, b"k").unwrap(), Some(b"new".to_vec()));
}

#[test]
fn entry_is_not_applied_twice_or_backwards() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home).unwrap();
    put_row(&state, 7, b"k", b"v");
    for index in [7, 6] {
        state.commit(state.begin(), &applied(index)).unwrap_err();
    }
    put_row(&state, 8, b"k", b"w");
}

#[test]
fn transaction_that_overlaps_another_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home).unwrap();
    let mut late = state.begin();
    late.put(Table::Keys, b"k", b"late".to_vec());
    put_row(&state, 1, b"k", b"first");
    state.commit(late, &applied(2)).unwrap_err();
    assert_eq!(state.get(Table::Keys, b"k").unwrap(), Some(b"first".to_vec()));
}

#[test]
fn damaged_row_returns_a_fault() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home).unwrap();
    put_row(&state, 1, b"k", b"value");
    let store = state.current();
    let mut framed = store.db.get(Table::Keys.name(), b"k").unwrap().unwrap();
    let put_raw = |table: Table, value: &[u8]| {
        let (family, key, value) = (table.name(), b"k".to_vec(), value.to_vec());
        store.db.write(vec![Change::Put { family, key, value }], Durable::Later).unwrap();
    };
    put_raw(Table::Nodes, &framed);
    assert!(state.damage().is_none());
    state.get(Table::Nodes, b"k").unwrap_err();
    assert!(state.damage().is_some_and(|met| met.is_damage()), "the node must detect the damage");
    *framed.last_mut().unwrap() ^= 1;
    put_raw(Table::Keys, &framed);
    state.get(Table::Keys, b"k").unwrap_err();
    state.begin().get(Table::Keys, b"k").unwrap_err();
    state.begin().scan(Table::Keys, b"", b"", 9).unwrap_err();
    state.view(|view| {
        view.get(Table::Keys, b"k").unwrap_err();
        view.scan(Table::Keys, b"", b"", 9).unwrap_err();
    });
}

#[test]
fn state_of_another_node_or_cluster_is_refused() {
    let home = tempfile::tempdir().unwrap();
    drop(open(&home).unwrap());
    for other in [identity(1, 2), identity(2, 1)] {
        let error = StateDb::open(&home.path().join("state"), other).err().unwrap();
        assert!(matches!(error, OpenError::Foreign(_)), "{error}");
    }
}

#[test]
fn database_of_another_cluster_in_the_right_folder_is_refused() {
    let (home, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let root = home.path().join("state");
    drop(open(&home).unwrap());
    drop(StateDb::open(&other.path().join("state"), identity(2, 1)).unwrap());
    fs::remove_dir_all(root.join("db-00000001")).unwrap();
    fs::rename(other.path().join("state/db-00000001"), root.join("db-00000001")).unwrap();
    assert!(matches!(open(&home), Err(OpenError::ForeignCluster { .. })));
}

#[test]
fn missing_files_are_refused() {
    for name in ["node", "active"] {
        let home = tempfile::tempdir().unwrap();
        put_row(&open(&home).unwrap(), 1, b"k", b"v");
        fs::remove_file(home.path().join("state").join(name)).unwrap();
        assert!(matches!(open(&home), Err(OpenError::Missing(_))), "{name}");
    }
}

#[test]
fn folder_that_is_not_in_use_is_removed_at_start() {
    let home = tempfile::tempdir().unwrap();
    put_row(&open(&home).unwrap(), 1, b"k", b"v");
    let left = home.path().join("state/db-00000002");
    fs::create_dir(&left).unwrap();
    assert_eq!(open(&home).unwrap().applied().unwrap(), Some(applied(1)));
    assert!(!left.exists());
}

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn scan_model(model: &Model, prefix: &[u8], from: &[u8], limit: usize) -> Rows {
    let rows = model.iter().filter(|(key, _)| key.starts_with(prefix) && key.as_slice() >= from);
    rows.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop_oneof![Just(0u8), Just(1), Just(0xff)], 0..4)
}

fn write() -> impl Strategy<Value = (Vec<u8>, Option<Vec<u8>>)> {
    (key(), any::<Option<u8>>().prop_map(|value| value.map(|byte| vec![byte])))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Scans and batches of lookups match a model map, both inside a transaction and after its
    /// commit.
    #[test]
    fn scans_read_like_a_map(
        stored in prop::collection::vec(write(), 0..12),
        written in prop::collection::vec(write(), 0..12),
        scans in prop::collection::vec((key(), key(), 0usize..6), 8),
        mut keys in prop::collection::vec(key(), 0..6),
    ) {
        let home = tempfile::tempdir().unwrap();
        let state = open(&home).unwrap();
        let mut model = Model::new();
        for (index, writes) in [stored, written].into_iter().enumerate() {
            let mut transaction = state.begin();
            for (key, value) in writes {
                match value {
                    Some(value) => {
                        model.insert(key.clone(), value.clone());
                        transaction.put(Table::Keys, &key, value);
                    }
                    None => {
                        model.remove(&key);
                        transaction.delete(Table::Keys, &key);
                    }
                }
            }
            for (prefix, from, limit) in &scans {
                let found = transaction.scan(Table::Keys, prefix, from, *limit).unwrap();
                prop_assert_eq!(found, scan_model(&model, prefix, from, *limit));
            }
            state.commit(transaction, &applied(index as u64 + 1)).unwrap();
            for (prefix, from, limit) in &scans {
                let found =
                    state.view(|view| view.scan(Table::Keys, prefix, from, *limit)).unwrap();
                prop_assert_eq!(found, scan_model(&model, prefix, from, *limit));
            }
            // In any order, then ascending, and then exactly the stored keys.
            for _ in 0..2 {
                let expected: Vec<_> = keys.iter().map(|key| model.get(key).cloned()).collect();
                prop_assert_eq!(state.latest().get_each(Table::Keys, &keys).unwrap(), expected);
                keys.sort();
            }
            let (all, expected): (Vec<_>, Vec<_>) =
                model.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).unzip();
            prop_assert_eq!(state.latest().get_each(Table::Keys, &all).unwrap(), expected);
        }
    }
}

/// Regression: a node started with such a state, and permanently failed every call for the key in
/// the corrupt block.
#[test]
fn flipped_bit_in_a_table_file_is_found_by_verify_and_recorded_by_reads() {
    let home = tempfile::tempdir().unwrap();
    let state = open(&home).unwrap();
    put_row(&state, 1, b"key", b"what the disk is going to damage");
    state.verify().unwrap();
    drop(state);
    // Opening flushes the WAL into table files. Read none of them yet: this process's block cache
    // would keep the intact block.
    let folder = open(&home).unwrap().folder.active().unwrap();
    for file in fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        let found = bytes.windows(6).position(|bytes| bytes == b"damage");
        if let Some(at) = found.filter(|_| path.extension().is_some_and(|kind| kind == "sst")) {
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
    assert!(open(&home).unwrap().verify().unwrap_err().is_damage());
    let state = open(&home).unwrap();
    assert!(state.damage().is_none());
    state.get(Table::Keys, b"key").unwrap_err();
    assert!(state.damage().is_some());
}
