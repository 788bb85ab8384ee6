//! The state shared by callers and the writer thread: the queue of changes, and the view that
//! readers see.
//!
//! A change is visible when it is queued, and durable when it is synced. `tail` holds the visible
//! entries that are not yet in RocksDB, and `recent` caches the synced entries just before them.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::Note;
use super::check::Recovered;
use super::sizes::Sizes;
use crate::disk::DiskError;
use crate::engine;

/// Maximum number of queued changes; further callers block.
const QUEUED_CHANGES_MAX: usize = 1024;
/// Maximum bytes of queued entries; further callers block.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Bytes of entries after which a write batch takes no more changes.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// Number of synced entries that stay in memory. The state machine reads them shortly afterwards,
/// and each learner reads all that have accumulated.
const RECENT_MAX: usize = 256;
/// Maximum bytes of those entries.
const RECENT_BYTES_MAX: usize = 1 << 20;

/// The completion callback of a change. Called once, on the writer thread, in submission order. It
/// must return quickly and must not wait for another change of the same log.
pub type Done = Box<dyn FnOnce(Result<(), WriteError>) + Send>;

/// Why a change was not made durable.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WriteError {
    /// A write or sync failed. The log accepts no more changes, and the process must exit.
    #[error("the log failed and accepts no more writes")]
    Failed(#[source] Arc<Failure>),
    /// The entry does not follow the last one. Nothing was changed.
    #[error("entry {found} does not follow entry {last}")]
    Gap {
        /// The last entry of the log.
        last: u64,
        /// The entry that was to be added.
        found: u64,
    },
    /// The truncation would reach into the purged entries. Nothing was changed.
    #[error("entries up to {purged} are purged, the log cannot end at {wanted:?}")]
    Purged {
        /// The last purged entry.
        purged: u64,
        /// The requested last index.
        wanted: Option<u64>,
    },
}

/// The first failure of the writer.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// RocksDB could not write or sync.
    #[error("rocksdb could not write")]
    Rocks(#[from] engine::Error),
    /// The high-water mark could not be written.
    #[error("the acknowledged mark could not be written")]
    Mark(#[from] DiskError),
    /// The writer thread stopped before it processed the change.
    #[error("the log writer has stopped")]
    WriterGone,
}

/// A change, as the writer turns it into puts and deletes.
pub(super) enum Change {
    Vote(Bytes),
    /// Entries, and an optional note that is written with them.
    Append(Vec<(u64, Bytes)>, Option<(Note, Bytes)>),
    /// Entries to remove.
    Truncate(RangeInclusive<u64>),
    Purge {
        upto: u64,
        marker: Bytes,
        entries: Option<RangeInclusive<u64>>,
    },
    Snapshot(u64),
    Notes(Vec<(Note, Bytes)>),
}

impl Change {
    /// A no-op that still completes in submission order.
    const NOTHING: Self = Self::Append(Vec::new(), None);

    fn size_bytes(&self) -> usize {
        match self {
            Self::Append(entries, _) => entries.iter().map(|(_, entry)| entry.len()).sum(),
            _ => 0,
        }
    }
}

pub(super) struct Queued {
    pub(super) ticket: u64,
    pub(super) change: Change,
    pub(super) done: Done,
}

pub(super) fn has_only_notes(changes: &VecDeque<Queued>) -> bool {
    changes.iter().all(|queued| matches!(queued.change, Change::Notes(_)))
}

/// An empty list of notes is a probe, whose duration must be the disk's own.
fn may_wait(queued: &Queued) -> bool {
    matches!(&queued.change, Change::Notes(notes) if !notes.is_empty())
}

/// The changes that the writer commits with one sync.
pub(super) struct Batch {
    pub(super) changes: VecDeque<Queued>,
    /// The commit marker, if it moved since the last batch.
    pub(super) committed: Option<(u64, Bytes)>,
}

pub(super) struct Queue {
    inner: Mutex<Inner>,
    work: Condvar,
    room: Condvar,
    /// Called after each change is queued, if there is no writer thread.
    queued: Option<Box<dyn Fn() + Send + Sync>>,
}

pub(super) struct Inner {
    pub(super) view: View,
    changes: VecDeque<Queued>,
    bytes: usize,
    pub(super) next_ticket: u64,
    /// How many batches were synced since the log was opened.
    pub(super) synced_batches: u64,
    closing: bool,
    failure: Option<WriteError>,
    /// The callbacks that wait for a sync, each with the last entry that it needs.
    waiting: Vec<(u64, Done)>,
}

/// What readers see.
pub(super) struct View {
    /// First and last entry.
    pub(super) entries: Option<(u64, u64)>,
    pub(super) sizes: Sizes,
    pub(super) purged: Option<(u64, Bytes)>,
    /// The last durable vote.
    pub(super) vote: Option<Bytes>,
    pub(super) committed: Option<(u64, Bytes)>,
    committed_moved: bool,
    pub(super) snapshot: Option<u64>,
    pub(super) notes: [Option<Bytes>; Note::ALL.len()],
    /// Entries that RocksDB may not have yet, each with the ticket of the change that appended it.
    pub(super) tail: BTreeMap<u64, (u64, Bytes)>,
    /// The last entries before the tail.
    recent: BTreeMap<u64, Bytes>,
    /// Counts truncations and purges, so that a reader can distinguish a removed entry from a lost
    /// one.
    pub(super) removals: u64,
    /// The size of all entries that were appended since the log was opened.
    pub(super) appended_bytes: u64,
}

impl View {
    /// Returns the last index, including purged entries.
    pub(super) fn last(&self) -> Option<u64> {
        self.entries.map(|(_, last)| last).max(self.purged_upto())
    }

    fn is_synced(&self, index: u64) -> bool {
        self.tail.first_key_value().is_none_or(|(unsynced, _)| *unsynced > index)
    }

    pub(super) fn purged_upto(&self) -> Option<u64> {
        self.purged.as_ref().map(|(index, _)| *index)
    }

    pub(super) fn set_committed(&mut self, index: u64, marker: Bytes) {
        self.committed = Some((index, marker));
        self.committed_moved = true;
    }

    pub(super) fn take_committed(&mut self) -> Option<(u64, Bytes)> {
        take(&mut self.committed_moved).then(|| self.committed.clone()).flatten()
    }

    /// Appends entries, whose indexes must continue the log without a gap.
    fn append(&mut self, ticket: u64, entries: &[(u64, Bytes)]) -> Result<(), WriteError> {
        let mut last = self.last();
        for (index, _) in entries {
            match last {
                Some(last) if last.checked_add(1) != Some(*index) => {
                    return Err(WriteError::Gap { last, found: *index });
                }
                _ => last = Some(*index),
            }
        }
        let (Some((first, _)), Some(last)) = (entries.first(), last) else { return Ok(()) };
        self.entries = Some((self.entries.map_or(*first, |(first, _)| first), last));
        self.tail.extend(entries.iter().map(|(index, entry)| (*index, (ticket, entry.clone()))));
        entries.iter().for_each(|(_, entry)| self.sizes.push(entry.len()));
        self.appended_bytes += entries.iter().map(|(_, entry)| entry.len() as u64).sum::<u64>();
        Ok(())
    }

    /// Removes the entries after `last`; returns the removed range.
    fn truncate_after(
        &mut self,
        last: Option<u64>,
    ) -> Result<Option<RangeInclusive<u64>>, WriteError> {
        if let Some(purged) = self.purged_upto().filter(|purged| last < Some(*purged)) {
            return Err(WriteError::Purged { purged, wanted: last });
        }
        let Some((first, end)) = self.entries else { return Ok(None) };
        let from = last.map_or(0, |last| last.saturating_add(1)).max(first);
        if from > end || last == Some(u64::MAX) {
            return Ok(None);
        }
        self.entries = (from > first).then(|| (first, from - 1));
        self.sizes.keep_first(from - first);
        self.tail.split_off(&from);
        self.recent.split_off(&from);
        self.removals += 1;
        Ok(Some(from..=end))
    }

    /// Removes the entries up to `upto`, which must be beyond the previous purge; returns the
    /// removed range.
    fn purge(&mut self, upto: u64, marker: Bytes) -> Option<RangeInclusive<u64>> {
        self.purged = Some((upto, marker));
        let (first, last) = self.entries.filter(|(first, _)| *first <= upto)?;
        self.entries = (last > upto).then_some((upto.saturating_add(1), last));
        let kept = self.entries.map_or(u64::MAX, |(first, _)| first);
        self.sizes.remove_first(kept - first);
        self.tail = self.tail.split_off(&kept);
        self.recent = self.recent.split_off(&kept);
        self.removals += 1;
        Some(first..=last.min(upto))
    }
}

impl Queue {
    pub(super) fn new(found: Recovered) -> Self {
        let view = View {
            entries: found.entries,
            sizes: found.sizes,
            purged: found.purged,
            vote: found.vote,
            committed: found.committed,
            committed_moved: false,
            snapshot: found.snapshot,
            notes: found.notes,
            tail: BTreeMap::new(),
            recent: BTreeMap::new(),
            removals: 0,
            appended_bytes: 0,
        };
        let inner = Inner {
            view,
            changes: VecDeque::new(),
            bytes: 0,
            next_ticket: 0,
            synced_batches: 0,
            closing: false,
            failure: None,
            waiting: Vec::new(),
        };
        Self { inner: Mutex::new(inner), work: Condvar::new(), room: Condvar::new(), queued: None }
    }

    /// Sets the callback that runs after each change is queued.
    pub(super) fn with_callback(self, queued: Box<dyn Fn() + Send + Sync>) -> Self {
        Self { queued: Some(queued), ..self }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    pub(super) fn vote(&self, vote: Bytes, done: Done) -> Result<(), WriteError> {
        self.submit(done, |_, _| Ok(Change::Vote(vote)))
    }

    pub(super) fn append(&self, entries: Vec<(u64, Bytes)>, done: Done) -> Result<(), WriteError> {
        self.append_with_note(entries, None, done)
    }

    pub(super) fn append_with_note(
        &self,
        entries: Vec<(u64, Bytes)>,
        attached: Option<(Note, Bytes)>,
        done: Done,
    ) -> Result<(), WriteError> {
        self.submit(done, |view, ticket| {
            view.append(ticket, &entries)?;
            if let Some((note, bytes)) = &attached {
                view.notes[*note as usize] = Some(bytes.clone());
            }
            Ok(Change::Append(entries, attached))
        })
    }

    pub(super) fn truncate_after(&self, last: Option<u64>, done: Done) -> Result<(), WriteError> {
        self.submit(done, |view, _| {
            let removed = view.truncate_after(last)?;
            Ok(removed.map_or(Change::NOTHING, Change::Truncate))
        })
    }

    pub(super) fn purge(&self, upto: u64, marker: Bytes, done: Done) -> Result<(), WriteError> {
        self.submit(done, |view, _| {
            if view.purged_upto() >= Some(upto) {
                // Replacing a newer marker with an older one would claim entries that no longer
                // exist.
                return Ok(Change::NOTHING);
            }
            let entries = view.purge(upto, marker.clone());
            Ok(Change::Purge { upto, marker, entries })
        })
    }

    pub(super) fn snapshot(&self, index: u64, done: Done) -> Result<(), WriteError> {
        self.submit(done, |view, _| {
            let furthest = index.max(view.snapshot.unwrap_or(0));
            view.snapshot = Some(furthest);
            Ok(Change::Snapshot(furthest))
        })
    }

    pub(super) fn notes(&self, notes: Vec<(Note, Bytes)>, done: Done) -> Result<(), WriteError> {
        self.submit(done, |view, _| {
            for (note, bytes) in &notes {
                view.notes[*note as usize] = Some(bytes.clone());
            }
            Ok(Change::Notes(notes))
        })
    }

    /// Changes the view and queues the change, in one step so that both have the same order.
    fn submit(
        &self,
        done: Done,
        change: impl FnOnce(&mut View, u64) -> Result<Change, WriteError>,
    ) -> Result<(), WriteError> {
        let mut inner = self.inner.lock();
        while inner.is_full() && inner.failure.is_none() {
            self.room.wait(&mut inner);
        }
        if let Some(failure) = &inner.failure {
            return Err(failure.clone());
        }
        let ticket = inner.next_ticket;
        let change = change(&mut inner.view, ticket)?;
        inner.next_ticket += 1;
        inner.bytes += change.size_bytes();
        inner.changes.push_back(Queued { ticket, change, done });
        drop(inner);
        self.work.notify_one();
        if let Some(queued) = &self.queued {
            queued();
        }
        Ok(())
    }

    /// Waits for changes and takes a batch; `None` once the log is closed and drained, or has
    /// failed. Until `hold_notes`, notes wait for another change whose sync they can share.
    pub(super) fn take(&self, hold_notes: Instant) -> Option<Batch> {
        let mut inner = self.inner.lock();
        while !inner.closing && inner.failure.is_none() {
            if inner.changes.is_empty() {
                self.work.wait(&mut inner);
            } else if !inner.changes.iter().all(may_wait)
                || inner.is_full()
                || self.work.wait_until(&mut inner, hold_notes).timed_out()
            {
                break;
            }
        }
        self.take_batch(inner, u64::MAX)
    }

    /// Takes a batch of the changes before a ticket, without waiting; `None` if there are none.
    pub(super) fn take_now(&self, before: u64) -> Option<Batch> {
        let inner = self.inner.lock();
        inner.changes.front().filter(|queued| queued.ticket < before)?;
        self.take_batch(inner, before)
    }

    fn take_batch(&self, mut inner: MutexGuard<'_, Inner>, before: u64) -> Option<Batch> {
        if inner.failure.is_some() {
            return None;
        }
        let changes = inner.take_changes(before);
        // The commit marker may cover entries that do not fit in this batch. If it reached the disk
        // before them, a crash in between would make the log look corrupt.
        let is_all_taken = inner.changes.is_empty();
        let committed = is_all_taken.then(|| inner.view.take_committed()).flatten();
        drop(inner);
        self.room.notify_all();
        (!changes.is_empty() || committed.is_some()).then_some(Batch { changes, committed })
    }

    /// Records that the changes are written to RocksDB and synced.
    pub(super) fn synced(&self, changes: &VecDeque<Queued>) {
        let mut inner = self.inner.lock();
        inner.synced_batches += 1;
        for Queued { ticket, change, .. } in changes {
            match change {
                Change::Vote(vote) => inner.view.vote = Some(vote.clone()),
                Change::Append(entries, _) => inner.view.move_to_recent(*ticket, entries),
                Change::Truncate(_)
                | Change::Purge { .. }
                | Change::Snapshot(_)
                | Change::Notes(_) => {}
            }
        }
        let Inner { view, waiting, .. } = &mut *inner;
        let due: Vec<_> = waiting.extract_if(.., |(index, _)| view.is_synced(*index)).collect();
        drop(inner);
        due.into_iter().for_each(|(_, done)| done(Ok(())));
    }

    /// Calls `done` once every entry up to `index` is synced, or the log has failed.
    pub(super) fn when_synced(&self, index: u64, done: Done) {
        let mut inner = self.inner.lock();
        let result = match &inner.failure {
            _ if inner.view.is_synced(index) => Ok(()),
            Some(failure) => Err(failure.clone()),
            None => return inner.waiting.push((index, done)),
        };
        drop(inner);
        done(result);
    }

    /// Rejects all further changes. Returns the error, and the changes that were still queued.
    pub(super) fn fail(&self, failure: Failure) -> (WriteError, VecDeque<Queued>) {
        let failure = WriteError::Failed(Arc::new(failure));
        let mut inner = self.inner.lock();
        let first = inner.failure.get_or_insert(failure).clone();
        let (queued, waiting) = (take(&mut inner.changes), take(&mut inner.waiting));
        drop(inner);
        self.room.notify_all();
        waiting.into_iter().for_each(|(_, done)| done(Err(first.clone())));
        (first, queued)
    }

    pub(super) fn close(&self) {
        self.inner.lock().closing = true;
        self.work.notify_all();
    }
}

impl View {
    /// Returns the entries of a range that are in memory: the last ones of the log.
    pub(super) fn in_memory(&self, range: Range<u64>) -> Vec<(u64, Bytes)> {
        let recent = self.recent.range(range.clone());
        let tail = self.tail.range(range).map(|(index, (_, entry))| (index, entry));
        recent.chain(tail).map(|(index, entry)| (*index, entry.clone())).collect()
    }

    /// Moves synced entries from `tail` to `recent`, unless a later change has replaced them.
    fn move_to_recent(&mut self, ticket: u64, entries: &[(u64, Bytes)]) {
        for (index, entry) in entries {
            if self.tail.get(index).is_some_and(|(owner, _)| *owner == ticket) {
                self.tail.remove(index);
                self.recent.insert(*index, entry.clone());
            }
        }
        let mut bytes: usize = self.recent.values().map(Bytes::len).sum();
        while (self.recent.len() > RECENT_MAX || bytes > RECENT_BYTES_MAX)
            && let Some((_, oldest)) = self.recent.pop_first()
        {
            bytes -= oldest.len();
        }
    }
}

impl Inner {
    pub(super) fn failure(&self) -> Option<&WriteError> {
        self.failure.as_ref()
    }

    pub(super) fn is_full(&self) -> bool {
        self.changes.len() >= QUEUED_CHANGES_MAX || self.bytes >= QUEUED_BYTES_MAX
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    fn take_changes(&mut self, before: u64) -> VecDeque<Queued> {
        let mut taken = VecDeque::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES_MAX
            && let Some(queued) = self.changes.pop_front_if(|queued| queued.ticket < before)
        {
            bytes += queued.change.size_bytes();
            taken.push_back(queued);
        }
        self.bytes -= bytes;
        taken
    }
}

#[cfg(test)]
mod tests;
