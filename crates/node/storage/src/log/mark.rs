//! The high-water mark: the last write batch known to be synced, stored next to the database.
//!
//! RocksDB cannot distinguish a last record torn by a power cut from a synced record that was
//! corrupted later; it drops both. So each batch has a number, which is written here once the batch
//! is synced, *without* syncing the mark. The mark is therefore a lower bound on what the database
//! must contain. It is exact after a process crash, and as of the last write-back (seconds) after a
//! power cut.
//!
//! The file `acknowledged` has two slots, written alternately, at offsets 0 and 4096 so that one
//! torn page leaves the other slot intact. Each slot is a record ([`crate::record`], key `mark`)
//! that holds one big-endian number.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::disk::{self, DiskError, IoContext};
use crate::record;

const KEY: &[u8] = b"mark";
const SLOTS: [u64; 2] = [0, 4096];
/// A record's header and eight bytes.
const SLOT_BYTES: usize = 13;

pub(super) struct Mark {
    path: PathBuf,
    file: File,
}

impl Mark {
    /// Creates the file with the mark 0, and syncs the file and its directory entry.
    pub(super) fn create(path: &Path) -> Result<Self, DiskError> {
        let file = Self::options().create(true).truncate(true).open(path).at("create", path)?;
        let mark = Self { path: path.to_owned(), file };
        mark.raise(0)?;
        mark.sync()?;
        disk::sync_dir(path.parent().expect("a file has a directory"))?;
        Ok(mark)
    }

    /// Opens the file; `None` if it does not exist.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, DiskError> {
        match Self::options().open(path) {
            Ok(file) => Ok(Some(Self { path: path.to_owned(), file })),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e).at("open", path),
        }
    }

    fn options() -> OpenOptions {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        options
    }

    /// Returns the highest batch known to be synced; `None` if a power cut tore both slots.
    pub(super) fn read(&self) -> Result<Option<u64>, DiskError> {
        let mut highest = None;
        for offset in SLOTS {
            let mut slot = [0; SLOT_BYTES];
            match self.file.read_exact_at(&mut slot, offset) {
                Ok(()) => highest = highest.max(decode(&slot)),
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => {}
                Err(e) => return Err(e).at("read", &self.path),
            }
        }
        Ok(highest)
    }

    /// Records that `batch` is synced. Does not sync the mark.
    pub(super) fn raise(&self, batch: u64) -> Result<(), DiskError> {
        let slot = record::frame(KEY, &batch.to_be_bytes());
        let offset = if batch.is_multiple_of(2) { SLOTS[0] } else { SLOTS[1] };
        self.file.write_all_at(&slot, offset).at("write", &self.path)
    }

    pub(super) fn sync(&self) -> Result<(), DiskError> {
        self.file.sync_data().at("sync", &self.path)
    }
}

fn decode(slot: &[u8]) -> Option<u64> {
    let payload = record::unframe("mark", KEY, slot).ok()?;
    payload.try_into().ok().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn highest_mark_is_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("acknowledged");
        assert!(Mark::open(&path).unwrap().is_none());
        let mark = Mark::create(&path).unwrap();
        for batch in 1..=5 {
            mark.raise(batch).unwrap();
            assert_eq!(Mark::open(&path).unwrap().unwrap().read().unwrap(), Some(batch));
        }
    }

    #[test]
    fn torn_slot_falls_back_to_the_previous_mark() {
        let dir = tempfile::tempdir().unwrap();
        let mark = Mark::create(&dir.path().join("acknowledged")).unwrap();
        mark.raise(7).unwrap();
        mark.raise(8).unwrap();
        mark.file.write_all_at(&[0xff; 4], SLOTS[0]).unwrap();
        assert_eq!(mark.read().unwrap(), Some(7));
        mark.file.write_all_at(&[0xff; 4], SLOTS[1]).unwrap();
        assert_eq!(mark.read().unwrap(), None);
    }
}
