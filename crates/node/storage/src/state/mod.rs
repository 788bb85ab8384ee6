//! The replicated state: one column family per table of `core`, and the last applied entry.
//!
//! A transaction and the index of the entry that it applies go into one write batch, so the applied
//! index never runs ahead of the data. The batch is **not synced**, because the log is the source
//! of truth. After a power cut, the state is consistent as of an earlier entry, and replaying the
//! log brings it up to date. The log may therefore be purged only up to a snapshot, and only after
//! [`StateDb::flush`]. [`crate::LogDb::check_applied`] rejects a state that ends before the purge
//! point.
//!
//! Default column family: `0x01` cluster id (16 bytes), `0x02` applied index (8, big-endian) and
//! opaque bytes, `0x03` the index up to which deleted rows are scrubbed from the files. Every value
//! is a record ([`crate::record`]) whose checksum covers the table's number and the key.
//!
//! The folder holds `node` (the identity stamp), `active` (the name of the database folder in use)
//! and `db-<number>/`. Installing a snapshot fills the next folder, syncs it and replaces `active`,
//! so after a crash the state is either the old one or the new one.

mod folder;
mod install;
mod latest;
mod scrub;
mod transaction;
mod verify;
mod view;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use twinkeep_core::id::ClusterId;
use twinkeep_core::state::{Fault, Table};

pub use self::install::InstallError;
pub use self::latest::Latest;
pub use self::transaction::Transaction;
pub use self::view::View;

use self::folder::{Folder, RemoveOnDrop};
use crate::disk;
use crate::disk::DiskError;
use crate::engine::{self, Change, DEFAULT, Durable, Engine, EngineFactory, RocksDb, Rows};
use crate::identity::{Foreign, Identity};
use crate::metrics::Usage;
use crate::record::{self, Damaged};
use crate::snapshot::SnapshotError;

const CLUSTER: &[u8] = &[0x01];
const APPLIED: &[u8] = &[0x02];

/// The last entry that the state holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// Its index.
    pub index: u64,
    /// The consensus library's metadata for the entry: its full log id and the membership.
    pub meta: Vec<u8>,
}

/// Why a state cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The folder belongs to another cluster or node.
    #[error("the state belongs to another node")]
    Foreign(#[from] Foreign),
    /// The database belongs to another cluster.
    #[error("the state belongs to cluster {found}, not to cluster {expected}")]
    ForeignCluster {
        /// The database's cluster.
        found: ClusterId,
        /// This node's cluster.
        expected: ClusterId,
    },
    /// A record is damaged.
    #[error("the state is damaged")]
    Damaged(#[from] Damaged),
    /// A required file is missing.
    #[error("the state is damaged: {} is missing", .0.display())]
    Missing(std::path::PathBuf),
    /// RocksDB cannot open the database.
    #[error("rocksdb cannot open the state")]
    Rocks(#[from] engine::Error),
    /// A file operation failed.
    #[error("the state directory is not usable")]
    Disk(#[from] DiskError),
}

impl OpenError {
    /// Tells whether the files are corrupt, so that a retry cannot succeed.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged(_) | Self::Missing(_) => true,
            Self::Rocks(error) => error.is_damage(),
            Self::Foreign(_) | Self::ForeignCluster { .. } | Self::Disk(_) => false,
        }
    }
}

/// The state of one node. Readers and one applier may use it from any thread.
pub struct StateDb {
    folder: Folder,
    engine_factory: Arc<dyn EngineFactory>,
    current: RwLock<Arc<Store>>,
    /// Held while a snapshot is taken or installed.
    snapshot_lock: Mutex<()>,
    /// The first row that has not been verified since the state was opened; `None` after the last.
    unverified: Mutex<Option<verify::Position>>,
}

/// One open database. Stays open until its last reader is dropped, even after a snapshot has
/// replaced it.
pub(crate) struct Store {
    db: Box<dyn Engine>,
    commits: AtomicU64,
    /// The first row that passed the engine's checks but failed its record checksum.
    damaged_row: OnceLock<Damaged>,
    // Dropped after `db`, so that the folder is deleted only once the database is closed.
    folder: RemoveOnDrop,
}

impl StateDb {
    /// Opens the state in a folder, or creates an empty one.
    ///
    /// # Errors
    /// Any [`OpenError`].
    pub fn open(root: &Path, identity: Identity) -> Result<Self, OpenError> {
        Self::open_on(Arc::new(RocksDb), root, identity)
    }

    /// Opens a state on another engine than RocksDB, for simulations.
    ///
    /// # Errors
    /// Any [`OpenError`].
    pub fn open_on(
        engine_factory: Arc<dyn EngineFactory>,
        root: &Path,
        identity: Identity,
    ) -> Result<Self, OpenError> {
        disk::create_dir(root)?;
        let folder = Folder::open(root, identity)?;
        // Remove leftovers first: they may have filled the disk, and opening a database writes to
        // it.
        folder.remove_others()?;
        let store = Store::open(&*engine_factory, &folder.active()?, identity.cluster)?;
        // RocksDB syncs the contents of a folder that it creates, but not the folder's directory
        // entry.
        disk::sync_dir(root)?;
        let current = RwLock::new(Arc::new(store));
        let unverified = Mutex::new(Some(verify::Position::default()));
        Ok(Self { folder, engine_factory, current, snapshot_lock: Mutex::new(()), unverified })
    }

    /// Returns the last entry that the state holds, or none for an empty state.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or the record is damaged.
    pub fn applied(&self) -> Result<Option<Applied>, Fault> {
        self.current().applied()
    }

    /// Returns the newest value under a key. For several consistent reads, use [`Self::view`].
    ///
    /// # Errors
    /// [`Fault`] when the store fails or the row is damaged.
    pub fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.current().get(table, key)
    }

    /// Runs `read` on a point-in-time view, which does not see concurrent writes.
    pub fn view<R>(&self, read: impl FnOnce(&View<'_>) -> R) -> R {
        let store = self.current();
        read(&View::of(&store))
    }

    /// Returns a reader of the newest state, without isolation between reads.
    #[must_use]
    pub fn latest(&self) -> Latest {
        Latest::of(self.current())
    }

    /// Starts a transaction on the newest state. There is only one applier: an overlapping second
    /// transaction fails when it commits.
    #[must_use]
    pub fn begin(&self) -> Transaction {
        Transaction::on(self.current())
    }

    /// Writes a transaction together with the entry that it applies. The write is visible when this
    /// returns. Its durability comes from the log; see the module documentation.
    ///
    /// # Errors
    /// [`Fault`] when the store fails, when another transaction or a snapshot has changed the state
    /// since [`Self::begin`], or when the entry is already applied. The node must stop.
    pub fn commit(&self, transaction: Transaction, applied: &Applied) -> Result<(), Fault> {
        // Held until the end, so that no snapshot replaces the store between the check and the
        // write.
        let store = self.current.read();
        let last = store.applied()?.map(|last| last.index);
        if last >= Some(applied.index) {
            return Err(Fault::new(format!("entry {} is already applied", applied.index)));
        }
        let mut changes = transaction.into_changes(&store)?;
        let meta = [&applied.index.to_be_bytes(), &applied.meta[..]].concat();
        changes.push(put_meta(APPLIED, &meta));
        let written = store.db.write(changes, Durable::Later);
        written.map_err(|e| Fault::caused("writing to the state", e))
    }

    /// Makes all earlier writes durable. Call this before purging the log: the effects of the
    /// purged entries must be on disk here.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn flush(&self) -> Result<(), Fault> {
        self.current().db.sync().map_err(|e| Fault::caused("syncing the state", e))
    }

    /// Writes a point-in-time checkpoint into a folder that does not exist yet. Read its applied
    /// index from the checkpoint itself, because entries may be applied concurrently.
    pub(crate) fn checkpoint(&self, into: &Path) -> Result<(), engine::Error> {
        let _one_at_a_time = self.snapshot_lock.lock();
        self.current().db.checkpoint(into)
    }

    /// Returns the last entry that a checkpoint holds.
    pub(crate) fn applied_in(&self, checkpoint: &Path) -> Result<Option<Applied>, SnapshotError> {
        let rows = self.engine_factory.open_read_only(checkpoint).map_err(OpenError::from)?;
        Ok(applied(&*rows)?)
    }

    /// Durably copies the state at one point in time into a new folder, for another node of the
    /// same cluster. This state is unchanged; immutable files are shared.
    ///
    /// # Errors
    /// [`OpenError`] when the folder is not empty or a file operation fails.
    pub fn copy_to(&self, root: &Path, identity: Identity) -> Result<Self, OpenError> {
        disk::create_dir(root)?;
        let folder = Folder::open(root, identity)?;
        let first = folder.active()?;
        self.checkpoint(&first)?;
        for name in disk::names(&first)? {
            disk::sync_file(&first.join(name))?;
        }
        disk::sync_dir(&first)?;
        disk::sync_dir(root)?;
        Self::open_on(Arc::clone(&self.engine_factory), root, identity)
    }

    /// Returns corruption that a read has found in a file or a row. The node must then stop.
    #[must_use]
    pub fn damage(&self) -> Option<engine::Error> {
        let store = self.current();
        store.db.damage().or_else(|| store.damaged_row.get().cloned().map(engine::Error::from))
    }

    /// Checks that the state's files still exist, as [`Engine::check_files`] does.
    ///
    /// # Errors
    /// When the state could not be opened again. The node must stop.
    pub fn check_files(&self) -> Result<(), engine::Error> {
        self.current().db.check_files()?;
        self.folder.missing_file().map_or(Ok(()), |file| Err(engine::Error::deleted(&file)))
    }

    /// Returns the state's disk and memory usage.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let tables: Vec<_> = Table::ALL.iter().map(|table| table.name()).collect();
        self.current().db.usage(&tables)
    }

    fn current(&self) -> Arc<Store> {
        self.current.read().clone()
    }
}

impl Store {
    pub(crate) fn open(
        engine_factory: &dyn EngineFactory,
        folder: &Path,
        cluster: ClusterId,
    ) -> Result<Self, OpenError> {
        let store = Self {
            db: engine_factory.open(folder)?,
            commits: AtomicU64::new(0),
            damaged_row: OnceLock::new(),
            folder: RemoveOnDrop::new(folder),
        };
        store.check_cluster(cluster)?;
        Ok(store)
    }

    /// Refuses the state of another cluster; stamps a new one.
    fn check_cluster(&self, expected: ClusterId) -> Result<(), OpenError> {
        let shape = || Damaged::Shape { what: "cluster stamp", key: CLUSTER.to_vec() };
        let Some(stamp) = self.db.get(DEFAULT, CLUSTER)? else {
            let stamp = vec![put_meta(CLUSTER, expected.as_bytes())];
            return Ok(self.db.write(stamp, Durable::Later)?);
        };
        let stamp = unframe_meta("cluster stamp", CLUSTER, &stamp)?;
        let found = ClusterId::from_bytes(stamp.try_into().map_err(|_| shape())?);
        if found != expected {
            return Err(OpenError::ForeignCluster { found, expected });
        }
        Ok(())
    }

    pub(crate) fn applied(&self) -> Result<Option<Applied>, Fault> {
        applied(&*self.db)
    }

    /// Returns the newest value under a key of a table.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        let found = self.db.get(table.name(), key).map_err(read_fault)?;
        found.map(|framed| self.unframe(table, key, framed)).transpose()
    }

    /// Returns the value of a row, and records corruption. The reader only fails one call and
    /// continues, but the node must stop.
    fn unframe(&self, table: Table, key: &[u8], mut framed: Vec<u8>) -> Result<Vec<u8>, Fault> {
        let value = record::unframe(table.name(), &scoped(table as u8, key), &framed)
            .inspect_err(|damaged| _ = self.damaged_row.set(damaged.clone()))
            .map_err(damage_fault)?;
        let header_bytes = framed.len() - value.len();
        framed.drain(..header_bytes);
        Ok(framed)
    }

    /// Claims the next commit. Returns `false` if another transaction has committed since `base`.
    fn claim_commit(&self, base: u64) -> bool {
        let (done, failed) = (Ordering::AcqRel, Ordering::Acquire);
        self.commits.compare_exchange(base, base + 1, done, failed).is_ok()
    }
}

/// Returns the last applied entry that is recorded in `rows`.
fn applied(rows: &(impl Rows + ?Sized)) -> Result<Option<Applied>, Fault> {
    let found = rows.get(DEFAULT, APPLIED).map_err(read_fault)?;
    found.map(|framed| decode_applied(&framed).map_err(damage_fault)).transpose()
}

fn decode_applied(framed: &[u8]) -> Result<Applied, Damaged> {
    let shape = || Damaged::Shape { what: "applied marker", key: APPLIED.to_vec() };
    let payload = unframe_meta("applied marker", APPLIED, framed)?;
    let (index, meta) = payload.split_first_chunk::<8>().ok_or_else(shape)?;
    Ok(Applied { index: u64::from_be_bytes(*index), meta: meta.to_vec() })
}

/// Prefixes a key with its table's number, so that the checksum detects a row in the wrong table.
/// Scope 0 is the default column family.
fn scoped(scope: u8, key: &[u8]) -> Vec<u8> {
    [&[scope], key].concat()
}

fn put_meta(key: &[u8], payload: &[u8]) -> Change {
    let value = record::frame(&scoped(0, key), payload);
    Change::Put { family: DEFAULT, key: key.to_vec(), value }
}

fn unframe_meta<'a>(what: &'static str, key: &[u8], framed: &'a [u8]) -> Result<&'a [u8], Damaged> {
    record::unframe(what, &scoped(0, key), framed)
}

fn put(table: Table, key: Vec<u8>, value: &[u8]) -> Change {
    let value = record::frame(&scoped(table as u8, &key), value);
    Change::Put { family: table.name(), key, value }
}

fn read_fault(error: engine::Error) -> Fault {
    Fault::caused("reading the state", error)
}

fn damage_fault(damaged: Damaged) -> Fault {
    Fault::caused("a record of the state", damaged)
}

#[cfg(test)]
mod tests;
