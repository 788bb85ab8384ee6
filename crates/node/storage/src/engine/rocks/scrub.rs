//! Removes deleted rows from RocksDB's files.
//!
//! A deleted value stays in a file until a compaction merges it with its tombstone, and the
//! tombstone stays until then. A family without tombstones therefore holds no deleted value, and
//! only the files that have tombstones need to be compacted. This needs no list of deleted rows, so
//! it also works after a restart and on the files of another node's snapshot.

use std::collections::BTreeSet;

use rocksdb::{BottommostLevelCompaction, CompactOptions, FlushOptions, LiveFile, properties};

use super::Rocks;
use crate::engine::{Error, Family};

/// RocksDB's default number of levels.
const LEVELS: usize = 7;
/// Passes after which the whole family is rewritten instead. A level needs one or two, but
/// concurrent deletions can add tombstones without end.
const PASSES_MAX: usize = 16;

impl Rocks {
    /// Compacts the files that have tombstones. Returns the size of the new files.
    pub(super) fn compact_tombstones(&self, family: Family) -> Result<u64, Error> {
        let (before, sequence) = (self.file_names(family)?, self.last_sequence());
        self.flush_all()?;
        for _ in 0..PASSES_MAX {
            let Some(level) = self.first_level_with_tombstones(family)? else {
                return self.bytes_added(family, &before);
            };
            for key in self.start_keys_to_compact(family, level)? {
                // RocksDB compacts whole files, so one key selects a file. Its whole range would
                // also select every file in that range on all lower levels.
                let key = Some(key.as_slice());
                self.compact_down(family, key, BottommostLevelCompaction::ForceOptimized);
            }
        }
        let oldest_view = self.db.property_int_value("rocksdb.oldest-snapshot-sequence")?;
        if oldest_view.is_some_and(|oldest| (1..sequence).contains(&oldest)) {
            return Err(Error::new(format!("a reader still uses deleted rows of `{family}`")));
        }
        self.compact_all(family)
    }

    /// Rewrites all files. Returns the size of the new files.
    pub(super) fn compact_all(&self, family: Family) -> Result<u64, Error> {
        self.flush_all()?;
        let before = self.file_names(family)?;
        self.compact_down(family, None, BottommostLevelCompaction::Force);
        // The binding discards the compaction's status.
        if !self.file_names(family)?.is_disjoint(&before) {
            return Err(Error::new(format!("the compaction of `{family}` left old files")));
        }
        self.bytes_added(family, &before)
    }

    /// Flushes every family, because only then is the write-ahead log deleted.
    pub(super) fn flush_all(&self) -> Result<(), Error> {
        let all: Vec<_> = self.families.iter().map(|name| self.family(name)).collect();
        Ok(self.db.flush_cfs_opt(&all, &FlushOptions::default())?)
    }

    /// Compacts the files that cover a key, or all files, down to the last level.
    fn compact_down(&self, family: Family, key: Option<&[u8]>, last: BottommostLevelCompaction) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(last);
        self.db.compact_range_cf_opt(self.family(family), key, key, &options);
    }

    /// Tombstones only move down, so a search from the top misses none that a concurrent compaction
    /// moves.
    fn first_level_with_tombstones(&self, family: Family) -> Result<Option<usize>, Error> {
        for level in 0..LEVELS {
            let name = properties::aggregated_table_properties_at_level(level);
            let text = self.db.property_value_cf(self.family(family), name)?.unwrap_or_default();
            // Text that cannot be understood counts as tombstones, which leads to a full rewrite.
            if !text.split(';').any(|property| property.trim() == "# deletions=0") {
                return Ok(Some(level));
            }
        }
        Ok(None)
    }

    /// Returns the first keys of a level's files that have tombstones, or else of those that may.
    /// RocksDB loads the counts of only 20 new files at a time; the others report no entries.
    fn start_keys_to_compact(&self, family: Family, level: usize) -> Result<Vec<Vec<u8>>, Error> {
        let mut files = self.files(family)?;
        files.retain(|file| usize::try_from(file.level) == Ok(level));
        if files.iter().any(|file| file.num_deletions > 0) {
            files.retain(|file| file.num_deletions > 0);
        } else {
            files.retain(|file| file.num_entries == 0);
        }
        Ok(files.into_iter().filter_map(|file| file.start_key).collect())
    }

    fn files(&self, family: Family) -> Result<Vec<LiveFile>, Error> {
        let mut files = self.db.live_files()?;
        files.retain(|file| file.column_family_name == family);
        Ok(files)
    }

    fn file_names(&self, family: Family) -> Result<BTreeSet<String>, Error> {
        Ok(self.files(family)?.into_iter().map(|file| file.name).collect())
    }

    fn bytes_added(&self, family: Family, before: &BTreeSet<String>) -> Result<u64, Error> {
        let added = self.files(family)?.into_iter().filter(|file| !before.contains(&file.name));
        Ok(added.map(|file| file.size as u64).sum())
    }
}
