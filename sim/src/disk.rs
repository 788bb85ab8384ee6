//! A simulated disk. A power cut keeps all synced writes and a random prefix of the later ones.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use twinkeep_raft::codec::{decode_entry, decode_vote};
use twinkeep_raft::types::{Entry, LeaderId, LogId, Membership, Payload};
use twinkeep_storage::engine::{
    Change, DEFAULT, Durable, Engine, EngineFactory, Error, Family, Rows, Scan,
};
use twinkeep_storage::metrics::Usage;
use twinkeep_storage::record::unframe;

/// The log's key of the vote, and the key prefix of its entries (docs/reference/formats.md).
const VOTE: &[u8] = &[0x02];
const ENTRIES: &[u8] = &[0x10];

/// The rows of a column family; shared with point-in-time readers.
pub type Table = Arc<BTreeMap<Vec<u8>, Vec<u8>>>;

#[derive(Clone, Default)]
struct Tables(BTreeMap<Family, Table>);

impl Tables {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Put { family, key, value } => {
                self.table(family).insert(key.clone(), value.clone());
            }
            Change::Delete { family, key } => {
                self.table(family).remove(key);
            }
            Change::DeleteRange { family, from, to } => {
                self.table(family).retain(|key, _| key < from || key >= to);
            }
        }
    }

    fn table(&mut self, family: Family) -> &mut BTreeMap<Vec<u8>, Vec<u8>> {
        Arc::make_mut(self.0.entry(family).or_default())
    }
}

impl Rows for Tables {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.0.get(family).and_then(|table| table.get(key)).cloned())
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>) -> Scan<'_> {
        let Some(table) = self.0.get(family) else { return Box::new(std::iter::empty()) };
        let to = to.map(<[u8]>::to_vec);
        let rows = table.range(from.to_vec()..);
        let rows = rows.take_while(move |(key, _)| to.as_ref().is_none_or(|to| *key < to));
        Box::new(rows.map(|(key, value)| Ok((key.as_slice().into(), value.as_slice().into()))))
    }
}

#[derive(Clone, Default)]
struct Contents {
    /// What readers see.
    now: Tables,
    /// What a power cut leaves at least.
    synced: Tables,
    /// The writes between the two.
    unsynced: Vec<Vec<Change>>,
}

impl Contents {
    fn sync(&mut self) {
        for change in self.unsynced.drain(..).flatten() {
            self.synced.apply(&change);
        }
    }
}

/// One database.
#[derive(Clone, Default)]
pub struct Database(Arc<Mutex<Contents>>);

impl Database {
    /// Returns a row as a power cut at this moment would leave it.
    pub fn synced(&self, family: Family, key: &[u8]) -> Option<Vec<u8>> {
        self.0.lock().synced.get(family, key).expect("a map can be read")
    }

    /// Returns all rows of some families, to compare two databases.
    pub fn rows(&self, families: impl Iterator<Item = Family>) -> Vec<Table> {
        let contents = self.0.lock();
        families.map(|family| contents.now.0.get(family).cloned().unwrap_or_default()).collect()
    }

    /// Returns an independent copy.
    fn taken(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    fn lose_power(&self, random: &mut StdRng) {
        let mut contents = self.0.lock();
        let left = random.random_range(0..=contents.unsynced.len());
        contents.unsynced.truncate(left);
        contents.sync();
        contents.now = contents.synced.clone();
    }
}

impl Rows for Database {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.0.lock().now.get(family, key)
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>) -> Scan<'_> {
        let rows: Vec<_> = self.0.lock().now.scan(family, from, to).collect();
        Box::new(rows.into_iter())
    }
}

impl Engine for Database {
    fn snapshot(&self) -> Box<dyn Rows + '_> {
        Box::new(self.0.lock().now.clone())
    }

    fn write(&self, changes: Vec<Change>, durable: Durable) -> Result<(), Error> {
        let mut contents = self.0.lock();
        for change in &changes {
            contents.now.apply(change);
        }
        contents.unsynced.push(changes);
        if durable == Durable::Now {
            contents.sync();
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), Error> {
        self.0.lock().sync();
        Ok(())
    }

    fn checkpoint(&self, _: &Path) -> Result<(), Error> {
        Err(Error::new("simulated disks take no snapshots"))
    }

    fn compact(&self, _: Family, _: &[u8], _: &[u8]) {}

    fn usage(&self, _: &[Family]) -> Usage {
        Usage::default()
    }
}

/// What a machine keeps while it is off.
#[derive(Default)]
pub struct Disk {
    /// The Raft log's database.
    pub log: Database,
    states: Mutex<BTreeMap<PathBuf, Database>>,
}

impl Disk {
    /// Returns the state's database.
    pub fn state(&self) -> Database {
        self.states.lock().values().next_back().cloned().unwrap_or_default()
    }

    /// Returns an entry of the log as a power cut at this moment would leave it.
    pub fn synced_entry(&self, index: u64) -> Option<Vec<u8>> {
        let key = [ENTRIES, &index.to_be_bytes()].concat();
        self.log.synced(DEFAULT, &key)
    }

    /// Returns the membership in a synced entry, if it has one.
    pub fn synced_membership(&self, index: u64) -> Option<Membership> {
        let key = [ENTRIES, &index.to_be_bytes()].concat();
        match entry(&key, &self.log.synced(DEFAULT, &key)?).payload {
            Payload::Membership(membership) => Some(membership),
            Payload::Blank | Payload::Normal(_) => None,
        }
    }

    /// Returns the vote that a power cut at this moment would leave.
    pub fn synced_vote(&self) -> Option<LeaderId> {
        let row = self.log.synced(DEFAULT, VOTE)?;
        let vote = unframe("vote", VOTE, &row).expect("no bit flips here");
        Some(decode_vote(vote).expect("a node wrote it").leader_id)
    }

    /// Returns the leader that made the last entry of the log, synced or not.
    pub fn last_leader(&self) -> Option<LeaderId> {
        let contents = self.log.0.lock();
        let last = contents.now.0.get(DEFAULT)?.last_key_value();
        let (key, row) = last.filter(|(key, _)| key.starts_with(ENTRIES))?;
        Some(entry(key, row).log_id.leader_id)
    }

    /// Returns the last membership among the log entries that `counts` selects, synced or not.
    pub fn membership(&self, counts: impl Fn(LogId) -> bool) -> Membership {
        let contents = self.log.0.lock();
        let rows = contents.now.0[DEFAULT].iter().filter(|(key, _)| key.starts_with(ENTRIES));
        let last = rows.rev().find_map(|(key, row)| match entry(key, row) {
            Entry { log_id, payload: Payload::Membership(found) } if counts(log_id) => Some(found),
            _ => None,
        });
        last.unwrap_or_default()
    }

    /// Returns a copy of what a power cut at this moment would leave.
    pub fn copy(&self, random: &mut StdRng) -> Self {
        let copy = self.taken();
        copy.lose_power(random);
        copy
    }

    /// Replaces the disk's contents with a copy, and returns the previous contents. The machine
    /// must be off.
    pub fn replace(&self, copy: &Self) -> Self {
        let (newest, copy) = (self.taken(), copy.taken());
        *self.log.0.lock() = copy.log.0.lock().clone();
        *self.states.lock() = copy.states.into_inner();
        newest
    }

    fn taken(&self) -> Self {
        let states = self.states.lock();
        let states = states.iter().map(|(folder, state)| (folder.clone(), state.taken()));
        Self { log: self.log.taken(), states: Mutex::new(states.collect()) }
    }

    /// Loses some of what was not synced, the newest first.
    pub fn lose_power(&self, random: &mut StdRng) {
        self.log.lose_power(random);
        self.states.lock().values().for_each(|state| state.lose_power(random));
    }
}

fn entry(key: &[u8], row: &[u8]) -> Entry {
    let entry = unframe("log entry", key, row).expect("no bit flips here");
    decode_entry(Bytes::copy_from_slice(entry)).expect("a node wrote it")
}

impl EngineFactory for Disk {
    fn open(&self, folder: &Path) -> Result<Box<dyn Engine>, Error> {
        Ok(Box::new(self.states.lock().entry(folder.to_owned()).or_default().clone()))
    }

    fn open_read_only(&self, folder: &Path) -> Result<Box<dyn Engine>, Error> {
        self.open(folder)
    }
}
