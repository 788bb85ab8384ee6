//! [`Engine`] on RocksDB.

mod files;
mod scrub;

use std::path::Path;
use std::sync::OnceLock;

use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, DBIteratorWithThreadMode, Direction, ErrorKind,
    IteratorMode, Options, ReadOptions, Snapshot, WriteBatch, WriteOptions,
};
use twinkeep_core::state::Table;

use super::{Change, DEFAULT, Durable, Engine, EngineFactory, Error, Family, Rows, Scan};
use crate::metrics::Usage;
use crate::options;

impl From<rocksdb::Error> for Error {
    fn from(error: rocksdb::Error) -> Self {
        Self { is_damage: error.kind() == ErrorKind::Corruption, ..Self::new(error) }
    }
}

/// Opens state databases in RocksDB, with one column family per table.
#[derive(Debug, Clone, Copy, Default)]
pub struct RocksDb;

impl EngineFactory for RocksDb {
    fn open(&self, folder: &Path) -> Result<Box<dyn Engine>, Error> {
        let tables = Table::ALL.iter().map(|table| table.name());
        Ok(Box::new(Rocks::open(folder, tables, options::state_family)?))
    }

    fn open_read_only(&self, folder: &Path) -> Result<Box<dyn Engine>, Error> {
        let tables = Table::ALL.iter().map(|table| table.name());
        Ok(Box::new(Rocks::open_read_only(folder, tables, options::state())?))
    }
}

/// A RocksDB database.
pub(crate) struct Rocks {
    db: DB,
    families: Vec<Family>,
    /// Whether scans fill the block cache. False where every row is read only once.
    fills_cache: bool,
    damage: OnceLock<Error>,
}

impl Rocks {
    /// Opens the database of a log.
    pub(crate) fn open_log(folder: &Path) -> Result<Self, Error> {
        Self::open(folder, [], |_| options::common())
    }

    /// Opens the database of a log read-only, without modifying it.
    pub(crate) fn open_log_read_only(folder: &Path) -> Result<Self, Error> {
        Self::open_read_only(folder, [], options::common())
    }

    fn open(
        folder: &Path,
        families: impl IntoIterator<Item = Family>,
        options: impl Fn(Family) -> Options,
    ) -> Result<Self, Error> {
        let families: Vec<_> = families.into_iter().chain([DEFAULT]).collect();
        let descriptors =
            families.iter().map(|name| ColumnFamilyDescriptor::new(*name, options(name)));
        let db = DB::open_cf_descriptors(&options(DEFAULT), folder, descriptors)?;
        Ok(Self { db, families, fills_cache: true, damage: OnceLock::new() })
    }

    fn open_read_only(
        folder: &Path,
        families: impl IntoIterator<Item = Family>,
        mut options: Options,
    ) -> Result<Self, Error> {
        options.create_if_missing(false);
        let families: Vec<_> = families.into_iter().chain([DEFAULT]).collect();
        let db = DB::open_cf_for_read_only(&options, folder, &families, false)?;
        Ok(Self { db, families, fills_cache: false, damage: OnceLock::new() })
    }

    /// Returns the sequence number of the last recovered write.
    pub(crate) fn last_sequence(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    fn family(&self, name: Family) -> &ColumnFamily {
        self.db.cf_handle(name).expect("every family was opened")
    }

    fn read_options(&self, to: Option<&[u8]>) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.fill_cache(self.fills_cache);
        if let Some(to) = to {
            options.set_iterate_upper_bound(to);
        }
        options
    }

    fn rows<'a>(&'a self, found: DBIteratorWithThreadMode<'a, DB>) -> Scan<'a> {
        Box::new(found.map(|row| row.map_err(|error| self.read_failed(error))))
    }

    /// Records corruption. The reader only fails one call and continues, but the node must stop.
    fn read_failed(&self, error: rocksdb::Error) -> Error {
        let error = Error::from(error);
        if error.is_damage() {
            self.damage.get_or_init(|| error.clone());
        }
        error
    }
}

impl Rows for Rocks {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.db.get_cf(self.family(family), key).map_err(|error| self.read_failed(error))
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>) -> Scan<'_> {
        let mode = IteratorMode::From(from, Direction::Forward);
        self.rows(self.db.iterator_cf_opt(self.family(family), self.read_options(to), mode))
    }
}

/// The rows at one point in time.
struct SnapshotRows<'a> {
    rocks: &'a Rocks,
    snapshot: Snapshot<'a>,
}

impl Rows for SnapshotRows<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let found = self.snapshot.get_cf(self.rocks.family(family), key);
        found.map_err(|error| self.rocks.read_failed(error))
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>) -> Scan<'_> {
        let mode = IteratorMode::From(from, Direction::Forward);
        let (family, options) = (self.rocks.family(family), self.rocks.read_options(to));
        self.rocks.rows(self.snapshot.iterator_cf_opt(family, options, mode))
    }
}

impl Engine for Rocks {
    fn snapshot(&self) -> Box<dyn Rows + '_> {
        Box::new(SnapshotRows { rocks: self, snapshot: self.db.snapshot() })
    }

    fn write(&self, changes: Vec<Change>, durable: Durable) -> Result<(), Error> {
        let mut batch = WriteBatch::default();
        for change in changes {
            match change {
                Change::Put { family, key, value } => batch.put_cf(self.family(family), key, value),
                Change::Delete { family, key } => batch.delete_cf(self.family(family), key),
                Change::DeleteRange { family, from, to } => {
                    batch.delete_range_cf(self.family(family), from, to);
                }
            }
        }
        let mut options = WriteOptions::default();
        options.set_sync(durable == Durable::Now);
        Ok(self.db.write_opt(batch, &options)?)
    }

    fn sync(&self) -> Result<(), Error> {
        Ok(self.db.flush_wal(true)?)
    }

    fn checkpoint(&self, into: &Path) -> Result<(), Error> {
        Ok(Checkpoint::new(&self.db)?.create_checkpoint(into)?)
    }

    fn compact(&self, family: Family, from: &[u8], to: &[u8]) {
        self.db.compact_range_cf(self.family(family), Some(from), Some(to));
    }

    fn scrub(&self, family: Family) -> Result<u64, Error> {
        self.compact_tombstones(family)
    }

    fn rewrite(&self, family: Family) -> Result<u64, Error> {
        self.compact_all(family)
    }

    fn usage(&self, families: &[Family]) -> Usage {
        options::usage(&self.db, families)
    }

    fn check_files(&self) -> Result<(), Error> {
        self.replace_lost_wal()?;
        self.deleted_file().map_or(Ok(()), |file| Err(Error::deleted(&file)))
    }

    fn damage(&self) -> Option<Error> {
        self.damage.get().cloned()
    }
}
