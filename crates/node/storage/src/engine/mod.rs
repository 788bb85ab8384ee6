//! The ordered key-value engine that stores the log and the state.
//!
//! Nodes run on [`RocksDb`]. All higher layers read and write through [`Engine`], so that a
//! simulation can substitute a model of a disk, which needs no threads and loses unsynced writes as
//! a power cut does.

mod rocks;

use std::error::Error as StdError;
use std::path::Path;
use std::sync::Arc;

use crate::metrics::Usage;
use crate::record::Damaged;

pub(crate) use self::rocks::Rocks;
pub use self::rocks::RocksDb;

/// The name of a table of a database; RocksDB calls it a column family.
pub type Family = &'static str;

/// The family that every database has.
pub const DEFAULT: Family = rocksdb::DEFAULT_COLUMN_FAMILY_NAME;

/// The storage engine could not read or write.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{cause}")]
pub struct Error {
    cause: Arc<dyn StdError + Send + Sync>,
    is_damage: bool,
}

impl Error {
    /// Wraps an engine's error.
    #[must_use]
    pub fn new(cause: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self { cause: cause.into().into(), is_damage: false }
    }

    /// Tells whether the files are corrupt, as opposed to a full or unresponsive disk.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.is_damage
    }

    /// Reports that a file of an open database has no name any more.
    pub(crate) fn deleted(file: &Path) -> Self {
        Self { is_damage: true, ..Self::new(format!("{} was deleted", file.display())) }
    }
}

impl From<Damaged> for Error {
    fn from(damaged: Damaged) -> Self {
        Self { is_damage: true, ..Self::new(damaged) }
    }
}

/// A key and its value.
pub type Row = (Box<[u8]>, Box<[u8]>);

/// An iterator over rows in key order.
pub type Scan<'a> = Box<dyn Iterator<Item = Result<Row, Error>> + 'a>;

/// A change to one row or to a range of rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Inserts or overwrites a row.
    Put {
        /// The column family.
        family: Family,
        /// The key.
        key: Vec<u8>,
        /// The value.
        value: Vec<u8>,
    },
    /// Removes a row if it exists.
    Delete {
        /// The column family.
        family: Family,
        /// The key.
        key: Vec<u8>,
    },
    /// Removes all rows in the key range `from..to`.
    DeleteRange {
        /// The column family.
        family: Family,
        /// The start of the range, inclusive.
        from: Vec<u8>,
        /// The end of the range, exclusive.
        to: Vec<u8>,
    },
}

/// When a write has to be on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durable {
    /// Before the call returns, together with all earlier writes.
    Now,
    /// Some time later.
    Later,
}

/// Read access to the current rows, or to the rows at one point in time.
pub trait Rows {
    /// Returns the value under a key.
    ///
    /// # Errors
    /// [`Error`] when the store cannot read.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error>;

    /// Iterates over the rows from `from` (inclusive) to `to` (exclusive), or to the end.
    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>) -> Scan<'_>;
}

/// An open database.
///
/// An implementation must make each write atomic: its changes become visible together, and survive
/// a crash together or not at all. A crash may lose unsynced writes, but only a suffix of them: if
/// one write is lost, so are all later ones. After a failed write or sync, the database may be read
/// but must not be written.
pub trait Engine: Rows + Send + Sync {
    /// Returns a point-in-time view, which does not see later writes.
    fn snapshot(&self) -> Box<dyn Rows + '_>;

    /// Writes changes atomically. A later change to a key overrides an earlier one.
    ///
    /// # Errors
    /// [`Error`] when the write may not have happened.
    fn write(&self, changes: Vec<Change>, durable: Durable) -> Result<(), Error>;

    /// Waits until everything written so far is on disk.
    ///
    /// # Errors
    /// [`Error`] when the data may not be on disk.
    fn sync(&self) -> Result<(), Error>;

    /// Writes a point-in-time copy of the rows into a folder that does not exist yet. The files
    /// must have the names that a snapshot allows: `<number>.sst`, `<number>.log`,
    /// `MANIFEST-<number>` and `CURRENT`.
    ///
    /// # Errors
    /// [`Error`] when that fails.
    fn checkpoint(&self, into: &Path) -> Result<(), Error>;

    /// Reclaims the space of removed rows in a range.
    fn compact(&self, family: Family, from: &[u8], to: &[u8]);

    /// Rewrites the files of a family that hold rows which [`Change::Delete`] removed before this
    /// call. Returns the size of the new files in bytes.
    ///
    /// # Errors
    /// [`Error`] when such rows may remain.
    fn scrub(&self, family: Family) -> Result<u64, Error> {
        self.rewrite(family)
    }

    /// Rewrites all files of a family, so that none holds rows that were removed or overwritten
    /// before this call. Returns the size of the new files in bytes.
    ///
    /// # Errors
    /// [`Error`] when old files may remain.
    fn rewrite(&self, _family: Family) -> Result<u64, Error> {
        Ok(0)
    }

    /// Returns the disk and memory usage of the given families.
    fn usage(&self, families: &[Family]) -> Usage;

    /// Checks that the database could be opened again with all its rows. Writes to an open file
    /// succeed even after it was deleted. Saves the rows of a lost write-ahead log.
    ///
    /// # Errors
    /// [`Error`] when another file is missing, or the rows cannot be saved.
    fn check_files(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the first corruption that any read has found.
    fn damage(&self) -> Option<Error> {
        None
    }
}

/// Opens state databases. Installing a snapshot opens a new one.
pub trait EngineFactory: Send + Sync {
    /// Opens the state in a folder, or creates an empty one there.
    ///
    /// # Errors
    /// [`Error`] when the engine rejects the folder's contents.
    fn open(&self, folder: &Path) -> Result<Box<dyn Engine>, Error>;

    /// Opens a checkpoint read-only, without modifying it.
    ///
    /// # Errors
    /// [`Error`] when the engine rejects the folder's contents.
    fn open_read_only(&self, folder: &Path) -> Result<Box<dyn Engine>, Error>;
}
