//! Reads committed entries from the log and the backlog.

use std::io;

use twinkeep_state::command::{Batch, SignedBatch};
use twinkeep_storage::{LogDb, StateDb};

use super::Backlog;
use crate::codec::{Applied, decode_entry, encode_entry, frames};
use crate::types::{Entry, LogId, Payload};

/// Consecutive committed entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The index of the last entry, or the index that was read after if there is none.
    pub last: u64,
    /// Whether any entry has a command that is not routine.
    pub has_changes: bool,
    /// The entries, as [`crate::codec::unframe`] takes them.
    pub framed: Vec<u8>,
}

/// Implements [`crate::Node::read_committed`].
pub(crate) fn read_committed(
    log: &LogDb,
    state: &StateDb,
    backlog: Option<&Backlog>,
    after: u64,
    upto: u64,
    bytes_max: usize,
) -> io::Result<Option<Committed>> {
    let in_log = applied_in_log(log, state)?.unwrap_or(0).min(upto);
    let mut part = Committed { last: after, has_changes: false, framed: Vec::new() };
    let is_done = |part: &Committed| part.last >= upto || part.framed.len() >= bytes_max;
    while !is_done(&part) {
        let next = part.last + 1;
        // The log first: a purge removes an entry from it only after the copy.
        let mut entries = log_entries(log, next, in_log, bytes_max - part.framed.len())?;
        if let Some(backlog) = backlog.filter(|_| entries.is_empty()) {
            entries = backlog.entries(next)?;
        }
        if entries.is_empty() {
            return Ok((part.last > after).then_some(part));
        }
        for entry in entries {
            if is_done(&part) {
                break;
            }
            part.last = entry.log_id.index;
            part.has_changes = part.has_changes || is_change(&entry);
            frames::push(&mut part.framed, &encode_entry(&entry));
        }
    }
    Ok(Some(part))
}

impl Backlog {
    /// Returns the entries of one file from `first` on; none if no intact file has that entry.
    fn entries(&self, first: u64) -> io::Result<Vec<Entry>> {
        let files = self.files.lock();
        let Some(file) = files.iter().find(|file| (file.first..=file.last).contains(&first)) else {
            return Ok(Vec::new());
        };
        let mut entries = file.read(&self.folder)?.unwrap_or_else(|| {
            tracing::warn!(?file, "a file of the backup backlog is missing or damaged");
            Vec::new()
        });
        entries.retain(|entry| entry.log_id.index >= first);
        Ok(entries)
    }
}

/// Returns the applied index if the log holds that very entry, which proves that all earlier
/// entries in the log are committed. Between a snapshot's installation and the purge, they need not
/// be.
pub(super) fn applied_in_log(log: &LogDb, state: &StateDb) -> io::Result<Option<u64>> {
    let Some(marker) = state.applied().map_err(io::Error::other)? else { return Ok(None) };
    let applied = Applied::decode(&marker.meta).map_err(io::Error::other)?;
    let Some(id) = applied.last_log_id else { return Ok(None) };
    Ok(holds(log, id)?.then_some(id.index))
}

/// Tells whether the log holds the entry with exactly this id.
pub(crate) fn holds(log: &LogDb, id: LogId) -> io::Result<bool> {
    Ok(log_entries(log, id.index, id.index, 1)?.first().is_some_and(|entry| entry.log_id == id))
}

/// Returns entries from `first` to at most `last`; none if the log does not have `first`.
fn log_entries(log: &LogDb, first: u64, last: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
    if log.span().is_none_or(|(oldest, _)| first < oldest) {
        return Ok(Vec::new());
    }
    let rows = log.read_limited(first..last + 1, bytes_max).map_err(io::Error::other)?;
    // A purge may have run since the check above.
    let rows = rows.into_iter().zip(first..).take_while(|((index, _), wanted)| index == wanted);
    rows.map(|((_, bytes), _)| decode_entry(bytes).map_err(io::Error::other)).collect()
}

/// Tells whether an entry has a command that is not routine.
#[must_use]
pub fn is_change(entry: &Entry) -> bool {
    let Payload::Normal(signed) = &entry.payload else { return false };
    SignedBatch::from_bytes(&signed.0)
        .and_then(|signed| Batch::from_bytes(&signed.batch))
        .is_ok_and(|batch| batch.commands.iter().any(|proposal| !proposal.command.is_routine()))
}
