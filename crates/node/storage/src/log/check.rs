//! Integrity checks that run before the log database is opened for writing, while nothing can
//! change it.
//!
//! | damage                                          | detected by                      |
//! |-------------------------------------------------|----------------------------------|
//! | a WAL record before the last                    | [`super::wal`]                   |
//! | the last WAL record, a truncated or deleted WAL | [`super::mark`]                  |
//! | an SST file, the MANIFEST, `CURRENT`            | RocksDB's checksums, or the mark |
//! | a vote, an entry, another record                | the record's checksum            |
//! | entries missing from the middle or the start    | a gap in the indexes             |
//! | entries missing at the end                      | a higher commit or applied index |
//! | the whole folder empty or rolled back           | not here: the boot handshake     |
//!
//! One case cannot be detected on this disk: a power cut before the kernel has written the mark
//! back (seconds), *combined with* damage to the last synced record. The boot handshake with the
//! peers detects it.

use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::mark::Mark;
use super::sizes::Sizes;
use super::{Note, keys, wal};
use crate::disk::DiskError;
use crate::engine::{self, DEFAULT, Rocks, Rows};
use crate::identity::{Foreign, Identity};
use crate::record::{self, Damaged};

/// Why a log cannot be opened. Nothing in its folder was changed, except where noted.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The folder belongs to another cluster or node.
    #[error("the log belongs to another node")]
    Foreign(#[from] Foreign),
    /// A record is damaged.
    #[error("the log is damaged")]
    Damaged(#[from] Damaged),
    /// A valid record follows a corrupt one, so the corrupt record had been synced.
    #[error(
        "the log is damaged: {} has a valid record at byte {offset} after an unreadable region",
        .file.display()
    )]
    Stranded {
        /// The write-ahead log file.
        file: PathBuf,
        /// The offset of the valid record.
        offset: usize,
    },
    /// The database ends before a write that was acknowledged.
    #[error(
        "the log is damaged: it ends at write {found}, and write {acknowledged} was acknowledged"
    )]
    Behind {
        /// Number of the last write batch in the database.
        found: u64,
        /// Number of the last one known to be synced.
        acknowledged: u64,
    },
    /// Entries are missing before or between others.
    #[error("the log is damaged: found entry {found}, expected entry {expected}")]
    Gap {
        /// The expected index.
        expected: u64,
        /// The index found.
        found: u64,
    },
    /// A required file is missing.
    #[error("the log is damaged: {} is missing", .0.display())]
    Missing(PathBuf),
    /// The log ends below what was committed or applied.
    #[error("the log ends at {}, and {what} reaches {index}", End(*.last))]
    EndsBelow {
        /// The name of the index that is beyond the log.
        what: &'static str,
        /// The value of that index.
        index: u64,
        /// The last entry, or none.
        last: Option<u64>,
    },
    /// The state ends before the log's purge point, so the entries in between are lost.
    #[error("the state ends at {}, and the log was purged up to {purged}", End(*.applied))]
    StateBelowPurged {
        /// The last entry in the state, or none.
        applied: Option<u64>,
        /// The last purged entry.
        purged: u64,
    },
    /// Another process has the folder open.
    #[error("{} is in use by another process", .0.display())]
    InUse(PathBuf),
    /// RocksDB cannot open or read the database.
    #[error("rocksdb cannot open the log")]
    Rocks(#[from] engine::Error),
    /// A file operation failed.
    #[error("the log directory is not usable")]
    Disk(#[from] DiskError),
}

impl OpenError {
    /// Tells whether the files are corrupt, so that a retry cannot succeed.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged(_)
            | Self::Stranded { .. }
            | Self::Behind { .. }
            | Self::Gap { .. }
            | Self::Missing(_)
            | Self::EndsBelow { .. }
            | Self::StateBelowPurged { .. } => true,
            Self::Rocks(error) => error.is_damage(),
            Self::Foreign(_) | Self::InUse(_) | Self::Disk(_) => false,
        }
    }
}

struct End(Option<u64>);

impl std::fmt::Display for End {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Some(index) => write!(f, "entry {index}"),
            None => f.write_str("nothing"),
        }
    }
}

/// The metadata that was recovered from a log.
#[derive(Debug, Default)]
pub(super) struct Recovered {
    /// Number of the last write batch; 0 for a database that was never written to.
    pub(super) batch: u64,
    pub(super) vote: Option<Bytes>,
    pub(super) committed: Option<(u64, Bytes)>,
    pub(super) purged: Option<(u64, Bytes)>,
    /// Index of a snapshot that may have been installed.
    pub(super) snapshot: Option<u64>,
    pub(super) notes: [Option<Bytes>; Note::ALL.len()],
    /// First and last entry.
    pub(super) entries: Option<(u64, u64)>,
    pub(super) sizes: Sizes,
}

impl Recovered {
    /// Returns the last index, including purged entries.
    pub(super) fn last(&self) -> Option<u64> {
        let purged = self.purged.as_ref().map(|(index, _)| *index);
        self.entries.map(|(_, last)| last).max(purged)
    }
}

/// Reads and checks a database without changing it.
pub(super) fn check(db: &Path, mark: &Mark, identity: Identity) -> Result<Recovered, OpenError> {
    let read = Rocks::open_log_read_only(db)?;
    let is_stamped = is_stamped(&read, identity)?;
    if let Some(found) = wal::stranded(db, read.last_sequence())? {
        return Err(OpenError::Stranded { file: found.file, offset: found.offset });
    }
    let recovered = recover(&read, is_stamped)?;
    check_mark(recovered.batch, mark)?;
    check_committed(&recovered)?;
    Ok(recovered)
}

/// Reads and checks a log whose engine has no files to inspect, as in simulations.
pub(super) fn check_rows(rows: &dyn Rows, identity: Identity) -> Result<Recovered, OpenError> {
    let recovered = recover(rows, is_stamped(rows, identity)?)?;
    check_committed(&recovered)?;
    Ok(recovered)
}

/// Rejects another node's log. Returns whether the log has an identity stamp.
fn is_stamped(rows: &dyn Rows, identity: Identity) -> Result<bool, OpenError> {
    let Some(stamp) = value(rows, keys::IDENTITY, "identity stamp")? else { return Ok(false) };
    identity.expect(Identity::decode(keys::IDENTITY, &stamp)?)?;
    Ok(true)
}

fn recover(db: &dyn Rows, is_stamped: bool) -> Result<Recovered, OpenError> {
    let number = |key, what| -> Result<Option<u64>, OpenError> {
        let payload = value(db, key, what)?;
        Ok(payload.map(|bytes| keys::number(what, key, &bytes)).transpose()?)
    };
    let numbered = |key, what| -> Result<Option<(u64, Bytes)>, OpenError> {
        let payload = value(db, key, what)?;
        Ok(payload.map(|bytes| keys::split_numbered(what, key, &bytes)).transpose()?)
    };
    let batch = number(keys::BATCH, "write number")?.unwrap_or(0);
    if !is_stamped && batch > 0 {
        // The very first batch writes the stamp.
        let key = keys::IDENTITY.to_vec();
        return Err(Damaged::Shape { what: "identity stamp", key }.into());
    }
    let purged = numbered(keys::PURGED, "purge marker")?;
    let expected = purged.as_ref().map(|(index, _)| index.saturating_add(1));
    let mut sizes = Sizes::default();
    Ok(Recovered {
        batch,
        vote: value(db, keys::VOTE, "vote")?.map(Bytes::from),
        committed: numbered(keys::COMMITTED, "commit marker")?,
        snapshot: number(keys::SNAPSHOT, "snapshot marker")?,
        notes: notes(db)?,
        entries: check_entries(db, expected, &mut sizes)?,
        sizes,
        purged,
    })
}

fn notes(db: &dyn Rows) -> Result<[Option<Bytes>; Note::ALL.len()], OpenError> {
    let mut notes = [const { None }; Note::ALL.len()];
    for (found, note) in notes.iter_mut().zip(Note::ALL) {
        *found = value(db, note.key(), "note")?.map(Bytes::from);
    }
    Ok(notes)
}

fn value(db: &dyn Rows, key: &[u8], what: &'static str) -> Result<Option<Vec<u8>>, OpenError> {
    let Some(found) = db.get(DEFAULT, key)? else { return Ok(None) };
    Ok(Some(record::unframe(what, key, &found)?.to_vec()))
}

/// Verifies every entry; returns the first and the last index.
fn check_entries(
    db: &dyn Rows,
    mut expected: Option<u64>,
    sizes: &mut Sizes,
) -> Result<Option<(u64, u64)>, OpenError> {
    let mut span = None;
    for row in db.scan(DEFAULT, keys::ENTRIES, None) {
        let (key, framed) = row?;
        let found = keys::entry_index(&key)?;
        if let Some(expected) = expected.filter(|index| *index != found) {
            return Err(OpenError::Gap { expected, found });
        }
        sizes.push(record::unframe("log entry", &key, &framed)?.len());
        span = Some((span.map_or(found, |(first, _)| first), found));
        expected = found.checked_add(1);
    }
    Ok(span)
}

fn check_mark(found: u64, mark: &Mark) -> Result<(), OpenError> {
    match mark.read()? {
        Some(acknowledged) if acknowledged > found => {
            Err(OpenError::Behind { found, acknowledged })
        }
        Some(_) => Ok(()),
        None => {
            tracing::warn!("both slots of the acknowledged mark are torn, probably by a power cut");
            Ok(())
        }
    }
}

fn check_committed(log: &Recovered) -> Result<(), OpenError> {
    let Some((index, _)) = log.committed else { return Ok(()) };
    if log.last().max(log.snapshot) < Some(index) {
        let what = "the commit index";
        return Err(OpenError::EndsBelow { what, index, last: log.last() });
    }
    Ok(())
}
