//! The log's single writer: takes the queued changes, writes them as one batch, syncs it, and
//! completes them in order.
//!
//! No batch is written until the previous batch is synced. [`super::wal`] depends on this.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use twinkeep_core::control::{Guarantee, is_off};

use super::mark::Mark;
use super::queue::{Batch, Change, Failure, Queue, has_only_notes};
use super::{Durability, OpenError, keys};
use crate::engine::{self, Change as RowChange, DEFAULT, Engine};
use crate::identity::Identity;
use crate::metrics::LogMetrics;
use crate::recent::RecentSyncs;
use crate::record;

/// A removal of at least this many entries uses one range tombstone instead of a tombstone per
/// entry. Every range tombstone slows reads until it is compacted away.
const RANGE_DELETE_FROM: u64 = 64;

/// One write is often followed by another. A sync of notes alone would make that one wait, so notes
/// are held for this many times the last write's duration, counted from its start.
const NOTE_HOLD_WRITES: u32 = 10;
/// Bounds how outdated the stored notes are.
const NOTE_HOLD_MAX: Duration = Duration::from_secs(4);

pub(super) struct Writer {
    rows: Arc<dyn Engine>,
    queue: Arc<Queue>,
    /// `None` if the engine always ends exactly at the last synced write, as in simulations.
    mark: Option<Mark>,
    /// Number of the last write batch.
    batch: u64,
    durable: engine::Durable,
    metrics: LogMetrics,
    syncs: Arc<RecentSyncs>,
}

impl Writer {
    pub(super) fn new(
        rows: Arc<dyn Engine>,
        queue: Arc<Queue>,
        mark: Option<Mark>,
        batch: u64,
        durability: Durability,
    ) -> Self {
        let durable = match durability {
            Durability::Synced => engine::Durable::Now,
            Durability::DangerUnsynced => engine::Durable::Later,
        };
        let (metrics, syncs) = (LogMetrics::default(), Arc::default());
        Self { rows, queue, mark, batch, durable, metrics, syncs }
    }

    /// Returns the shared record of recent sync times.
    pub(super) fn syncs(&self) -> Arc<RecentSyncs> {
        Arc::clone(&self.syncs)
    }

    /// Writes until the log closes or fails.
    pub(super) fn run(mut self) {
        let queue = Arc::clone(&self.queue);
        let mut hold_notes = Instant::now();
        while let Some(batch) = queue.take(hold_notes) {
            let (began, is_background) = (Instant::now(), has_only_notes(&batch.changes));
            if !self.process_batch(batch) {
                return;
            }
            if !is_background {
                hold_notes = began + (began.elapsed() * NOTE_HOLD_WRITES).min(NOTE_HOLD_MAX);
            }
        }
        if let Some(Err(error)) = self.mark.map(|mark| mark.sync()) {
            tracing::warn!(%error, "cannot sync the acknowledged mark on close");
        }
    }

    /// Writes a batch and completes its changes; returns `false` if the log has failed.
    pub(super) fn process_batch(&mut self, batch: Batch) -> bool {
        let queue = Arc::clone(&self.queue);
        let mut in_flight = InFlight { queue: &queue, batch };
        if let Err(failure) = self.commit(&in_flight.batch) {
            tracing::error!(error = %failure, "the log failed; the process must exit");
            in_flight.fail(failure);
            return false;
        }
        queue.synced(&in_flight.batch.changes);
        while let Some(queued) = in_flight.batch.changes.pop_front() {
            (queued.done)(Ok(()));
        }
        true
    }

    /// Writes and syncs all changes of a batch.
    #[expect(clippy::cast_precision_loss, reason = "the queue holds far fewer than 2^52 changes")]
    pub(super) fn commit(&mut self, batch: &Batch) -> Result<(), Failure> {
        let mut rows = Rows::default();
        for queued in &batch.changes {
            rows.add(&queued.change);
        }
        if let Some((index, marker)) = &batch.committed {
            rows.put(keys::COMMITTED, &keys::numbered(*index, marker));
        }
        let began = Instant::now();
        let durable = if skips_sync(batch) { engine::Durable::Later } else { self.durable };
        self.write(rows, durable)?;
        let took = began.elapsed();
        self.metrics.sync.record(took);
        self.syncs.record(took);
        self.metrics.changes.record(batch.changes.len() as f64);
        Ok(())
    }

    /// Writes the identity stamp as the first batch of a new log.
    pub(super) fn stamp_if_new(&mut self, identity: Identity) -> Result<(), OpenError> {
        if self.batch > 0 {
            return Ok(());
        }
        let mut rows = Rows::default();
        rows.put(keys::IDENTITY, &identity.encode());
        self.write(rows, self.durable).map_err(|failure| match failure {
            Failure::Mark(error) => OpenError::Disk(error),
            Failure::Rocks(error) => OpenError::Rocks(error),
            Failure::WriterGone => unreachable!("stamping does not use the writer thread"),
        })
    }

    fn write(&mut self, mut rows: Rows, durable: engine::Durable) -> Result<(), Failure> {
        let number = self.batch + 1;
        rows.put(keys::BATCH, &number.to_be_bytes());
        self.rows.write(rows.0, durable)?;
        self.batch = number;
        Ok(self.mark.as_ref().map_or(Ok(()), |mark| mark.raise(number))?)
    }
}

/// Tells whether a batch holds only changes that a negative control leaves unsynced. Always false
/// in normal builds.
fn skips_sync(batch: &Batch) -> bool {
    let skips = |change: &Change| match change {
        Change::Vote(_) => is_off(Guarantee::VoteSync),
        Change::Append(..) => is_off(Guarantee::EntrySync),
        _ => false,
    };
    !batch.changes.is_empty() && batch.changes.iter().all(|queued| skips(&queued.change))
}

/// The batch being written, with the changes that are not yet completed.
struct InFlight<'a> {
    queue: &'a Queue,
    batch: Batch,
}

impl InFlight<'_> {
    /// Marks the log as failed, then fails all pending changes. Every callback therefore sees a log
    /// that has already failed.
    fn fail(&mut self, failure: Failure) {
        let (error, waiting) = self.queue.fail(failure);
        let pending = self.batch.changes.drain(..).chain(waiting);
        pending.for_each(|queued| (queued.done)(Err(error.clone())));
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // A callback panicked. Callers must not wait for a writer that has stopped.
            self.fail(Failure::WriterGone);
        }
    }
}

/// A write batch of framed records.
#[derive(Default)]
struct Rows(Vec<RowChange>);

impl Rows {
    fn add(&mut self, change: &Change) {
        match change {
            Change::Vote(vote) => self.put(keys::VOTE, vote),
            Change::Append(entries, attached) => {
                for (index, entry) in entries {
                    self.put(&keys::entry(*index), entry);
                }
                if let Some((note, bytes)) = attached {
                    self.put(note.key(), bytes);
                }
            }
            Change::Truncate(entries) => self.remove(entries),
            Change::Purge { upto, marker, entries } => {
                self.put(keys::PURGED, &keys::numbered(*upto, marker));
                entries.iter().for_each(|entries| self.remove(entries));
            }
            Change::Snapshot(index) => self.put(keys::SNAPSHOT, &index.to_be_bytes()),
            Change::Notes(notes) => {
                notes.iter().for_each(|(note, bytes)| self.put(note.key(), bytes))
            }
        }
    }

    fn put(&mut self, key: &[u8], payload: &[u8]) {
        let value = record::frame(key, payload);
        self.0.push(RowChange::Put { family: DEFAULT, key: key.to_vec(), value });
    }

    fn remove(&mut self, entries: &RangeInclusive<u64>) {
        let (first, last) = (*entries.start(), *entries.end());
        if last - first < RANGE_DELETE_FROM || last == u64::MAX {
            let gone = entries.clone().map(|index| keys::entry(index).to_vec());
            self.0.extend(gone.map(|key| RowChange::Delete { family: DEFAULT, key }));
        } else {
            let (from, to) = (keys::entry(first).to_vec(), keys::entry(last + 1).to_vec());
            self.0.push(RowChange::DeleteRange { family: DEFAULT, from, to });
        }
    }
}
