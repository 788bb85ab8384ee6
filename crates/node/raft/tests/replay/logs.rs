//! Reads the logs in a release's data folders and backups.

use std::fs::{self, File};
use std::io::{BufReader, Read as _};
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use twinkeep_core::id::{Epoch, NodeId};
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::state::{Read as _, Table, Write as _};
use twinkeep_keyring::saved::SavedFile;
use twinkeep_keyring::{Bundle, CommandVerifier, recovery};
use twinkeep_raft::NodeIdentity;
use twinkeep_raft::codec::{decode_entry, unframe};
use twinkeep_raft::recovery::open_saved;
use twinkeep_raft::types::Entry;
use twinkeep_state::apply::Trust;
use twinkeep_storage::snapshot::Manifest;
use twinkeep_storage::{Identity, LogDb, SnapshotStore, StateDb};
use twinkeep_testkit::memory::Memory;

/// A state, and the entries that follow it without a gap.
pub(crate) struct Log {
    pub(crate) state: Memory,
    pub(crate) entries: Vec<Entry>,
    pub(crate) trust: Trust,
    /// The state that the release itself computed, with the index of its last entry.
    pub(crate) own: Option<(u64, Memory)>,
}

impl Log {
    /// Reads a node's log from genesis, or else from the oldest snapshot that it continues.
    pub(crate) fn of_node(data: &Path) -> Self {
        let text = fs::read_to_string(data.join("identity.toml")).unwrap();
        let field = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(&format!("{name} = ")));
            value.unwrap().trim_matches('"')
        };
        let node = NodeId::new(field("node").parse().unwrap()).unwrap();
        let identity = Identity { cluster: field("cluster").parse().unwrap(), node };
        let genesis_key = hex::decode(field("genesis-key")).unwrap().try_into().unwrap();
        let trust = Trust { cluster: identity.cluster, genesis_key };

        let log = LogDb::open(&data.join("log"), identity).unwrap();
        let rows = log.span().map(|(first, last)| log.read(first..last + 1).unwrap());
        let entries = rows.into_iter().flatten().map(|(_, bytes)| decode_entry(bytes).unwrap());
        let own = Some(rows_of(&StateDb::open(&data.join("state"), identity).unwrap()));
        let Some((purged, _)) = log.purged() else {
            return Self { state: Memory::default(), entries: entries.collect(), trust, own };
        };
        let snapshots = SnapshotStore::open(&data.join("snapshots"), identity.cluster).unwrap();
        let usable = snapshots.kept().into_iter().filter(|one| one.manifest().index() >= purged);
        let oldest = usable.min_by_key(|one| one.manifest().index()).unwrap();
        let scratch = TempDir::new().unwrap();
        let state = StateDb::open(&scratch.path().join("state"), identity).unwrap();
        state.install(&oldest, |_: &Manifest, _, _| Ok::<_, std::io::Error>(())).unwrap();
        Self { own, ..Self::after(&state, entries.collect(), trust) }
    }

    /// Reads a continuous backup from its oldest snapshot. `operators` is the folder of their keys.
    pub(crate) fn of_backup(bucket: &Path, bundle: &Path, operators: &Path) -> Self {
        let bundle = Bundle::parse(&fs::read_to_string(bundle).unwrap()).unwrap();
        let identities = ["operator-1.age", "operator-2.age"].map(|name| {
            let text = fs::read_to_string(operators.join(name)).unwrap();
            text.lines().find_map(recovery::Identity::parse).unwrap()
        });
        let root = bundle.recover(&identities).unwrap();

        let oldest = &files(&bucket.join("snapshots"), "snapshot")[0];
        let file = SavedFile::read(BufReader::new(File::open(oldest).unwrap())).unwrap();
        let (cluster, incarnation) = (file.info().cluster, file.info().incarnation);
        let me = NodeIdentity { cluster, incarnation, node: NodeId::FIRST };
        let (mut content, scratch) = (file.open(&root).unwrap(), TempDir::new().unwrap());
        let state =
            open_saved(&mut content, me, &bundle.command_key, &CommandVerifier, scratch.path());
        let state = state.unwrap();

        let mut entries = Vec::new();
        for path in files(&bucket.join("snapshot-log"), "log") {
            let object = fs::read(path).unwrap();
            // The payload follows the header's line and the signature's.
            let payload = object.splitn(3, |byte| *byte == b'\n').nth(2).unwrap();
            let mut framed = Vec::new();
            let mut content = SavedFile::read(payload).unwrap().open(&root).unwrap();
            content.read_to_end(&mut framed).unwrap();
            entries.extend(unframe(framed.into()).unwrap());
        }
        entries.sort_by_key(|entry| entry.log_id.index);
        entries.dedup_by_key(|entry| entry.log_id.index);
        let record = ClusterRecord::load(&state.latest(), &()).unwrap().unwrap();
        let genesis_key = *record.command_key(Epoch::FIRST).unwrap_or(&bundle.command_key.public);
        Self::after(&state, entries, Trust { cluster, genesis_key })
    }

    fn after(stored: &StateDb, mut entries: Vec<Entry>, trust: Trust) -> Self {
        let (applied, state) = rows_of(stored);
        entries.retain(|entry| entry.log_id.index > applied);
        for (entry, index) in entries.iter().zip(applied + 1..) {
            assert_eq!(entry.log_id.index, index, "the log has a gap");
        }
        Self { state, entries, trust, own: None }
    }
}

/// Returns the index of a state's last entry, and its rows.
fn rows_of(stored: &StateDb) -> (u64, Memory) {
    let mut state = Memory::default();
    for &table in Table::ALL {
        for (key, value) in stored.latest().scan(table, &[], &[], usize::MAX).unwrap() {
            state.put(table, &key, value);
        }
    }
    (stored.applied().unwrap().unwrap().index, state)
}

/// Returns the files with an extension in and below a folder, sorted by path.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|own| own == extension) {
            found.push(path);
        }
    }
    found.sort();
    found
}
