//! Finds files of an open database that another program has deleted or emptied.
//!
//! RocksDB creates and deletes files concurrently, so each finding is confirmed against its state
//! afterwards. A file that cannot be inspected counts as present.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use rocksdb::properties;

use super::Rocks;
use crate::disk;
use crate::engine::Error;

/// The header of a record in a write-ahead log: checksum, length and type. It is never all zeros.
const WAL_HEADER_BYTES: usize = 7;

impl Rocks {
    /// Flushes the rows in memory if no write-ahead log holds them, which also starts a new log.
    /// These files are named `*.log`, so jobs that clean up or rotate text logs may hit them.
    pub(super) fn replace_lost_wal(&self) -> Result<(), Error> {
        let number = |property| self.db.property_int_value(property).ok().flatten();
        let Some(oldest) = number(properties::MIN_LOG_NUMBER_TO_KEEP) else { return Ok(()) };
        // Every write changes the default family, and all families are flushed together.
        let has_rows = number(properties::NUM_ENTRIES_ACTIVE_MEM_TABLE) > Some(0);
        let folder = self.db.path();
        if !has_rows
            || has_wal(folder, oldest)
            || number(properties::MIN_LOG_NUMBER_TO_KEEP) != Some(oldest)
        {
            return Ok(());
        }
        self.flush_all()?;
        tracing::warn!(
            folder = %folder.display(),
            "another program deleted or emptied a write-ahead log, and its contents were saved \
             from memory; exclude the data folder from jobs that clean up or rotate *.log files"
        );
        Ok(())
    }

    /// Returns a missing file without which the database cannot be opened again.
    pub(super) fn deleted_file(&self) -> Option<PathBuf> {
        let missing = self.required_files().into_iter().find(|file| disk::is_missing(file))?;
        self.required_files().contains(&missing).then_some(missing)
    }

    fn required_files(&self) -> Vec<PathBuf> {
        let folder = self.db.path();
        let current = folder.join("CURRENT");
        let manifest = fs::read_to_string(&current).map(|name| folder.join(name.trim_end()));
        let tables = self.db.live_files().unwrap_or_default().into_iter();
        let tables = tables.map(|table| folder.join(table.name.trim_start_matches('/')));
        [current].into_iter().chain(manifest).chain(tables).collect()
    }
}

/// Tells whether a write-ahead log from number `oldest` on still has its first record.
fn has_wal(folder: &Path, oldest: u64) -> bool {
    let Ok(names) = disk::names(folder) else { return true };
    let number = |name: &str| name.strip_suffix(".log")?.parse::<u64>().ok();
    names.iter().any(|name| number(name) >= Some(oldest) && has_record(&folder.join(name)))
}

/// A file that was emptied and then written at the old offset begins with zeros.
fn has_record(wal: &Path) -> bool {
    let mut header = [0; WAL_HEADER_BYTES];
    match File::open(wal).and_then(|mut file| file.read_exact(&mut header)) {
        Ok(()) => header != [0; WAL_HEADER_BYTES],
        Err(error) => !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof),
    }
}
