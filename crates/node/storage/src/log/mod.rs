//! The Raft log: votes, entries, and the commit and purge markers. Nothing is acknowledged before
//! it is synced.
//!
//! A single writer thread drains the queue into one write batch, writes and syncs the batch, and
//! completes the changes in submission order. As a result:
//!
//! - a vote is durable before any entry that was added after it, and vice versa;
//! - many callers share one sync (group commit), without a timer;
//! - only the last record of RocksDB's write-ahead log can be unsynced, which makes a torn tail
//!   distinguishable from corruption ([`wal`]).
//!
//! Entries can be read as soon as [`LogDb::append`] returns, and are only in memory until they are
//! synced. Writing at once and syncing later would leave several unsynced records after a crash,
//! persisted in any order, and corruption could no longer be distinguished from a torn write.
//!
//! The folder holds `db/` (RocksDB, see [`keys`]), `acknowledged` (see [`mark`]) and `lock`. At
//! startup, everything is checked before anything is written; [`check`] lists what can and cannot
//! be detected. A rejected log is left unmodified.

mod check;
mod keys;
mod mark;
mod queue;
mod sizes;
mod wal;
mod writer;

use std::fs::{File, TryLockError};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::Mutex;

pub use self::check::OpenError;
pub use self::queue::{Done, Failure, WriteError};

use self::check::Recovered;
use self::mark::Mark;
use self::queue::Queue;
use self::writer::Writer;
use crate::disk::{self, DiskError, IoContext};
use crate::engine::{self, DEFAULT, Engine, Rocks};
use crate::identity::Identity;
use crate::metrics::Usage;
use crate::recent::{RecentSyncs, Syncs};
use crate::record::{self, Damaged};

/// Bytes of purged entries after which a compaction reclaims their space.
const COMPACT_AFTER_BYTES: u64 = 64 << 20;

/// The name of the [`mark`]'s file.
const MARK_FILE: &str = "acknowledged";

/// When a write is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// After the write was synced.
    #[default]
    Synced,
    /// After the write was handed to the operating system: **a power cut loses acknowledged votes
    /// and entries**. Only for the negative control of the crash test.
    DangerUnsynced,
}

/// A kind of metadata that the node stores alongside its log. The value is opaque to this crate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Note {
    /// The time until which the node's zone holds every acknowledged write.
    SyncLease,
    /// When the node's state was last known to be up to date.
    Freshness,
    /// What other nodes are known to have acknowledged.
    Acknowledged,
    /// The last entry whose key versions may be used.
    Watermark,
}

impl Note {
    /// All kinds, indexed by their discriminant.
    pub(crate) const ALL: [Self; 4] =
        [Self::SyncLease, Self::Freshness, Self::Acknowledged, Self::Watermark];

    const fn key(self) -> &'static [u8] {
        match self {
            Self::SyncLease => keys::SYNC_LEASE,
            Self::Freshness => keys::FRESHNESS,
            Self::Acknowledged => keys::ACKNOWLEDGED,
            Self::Watermark => keys::WATERMARK,
        }
    }
}

/// Why entries could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// An entry is damaged.
    #[error("an entry is damaged")]
    Damaged(#[from] Damaged),
    /// An entry between the first and the last is missing.
    #[error("entry {0} is missing")]
    Missing(u64),
    /// RocksDB could not read.
    #[error("rocksdb could not read the log")]
    Rocks(#[from] engine::Error),
}

/// The log of one node, open for writing. Dropping it writes and syncs the queued changes.
pub struct LogDb {
    rows: Arc<dyn Engine>,
    queue: Arc<Queue>,
    write_mode: WriteMode,
    /// Bytes purged since the last compaction.
    uncompacted: AtomicU64,
    syncs: Arc<RecentSyncs>,
    /// `None` for a log without a folder.
    mark_file: Option<PathBuf>,
    /// Held while the log is open. `None` for a log without a folder.
    _lock: Option<File>,
}

/// How queued changes are written.
enum WriteMode {
    /// By a background thread, as soon as they are queued.
    Thread(Option<JoinHandle<()>>),
    /// By calls to [`LogDb::write_queued`].
    Manual(Mutex<Writer>),
}

impl LogDb {
    /// Verifies and opens the log in a folder, or creates a log if there is none.
    ///
    /// # Errors
    /// Any [`OpenError`]; a log that is refused is not changed.
    pub fn open(folder: &Path, identity: Identity) -> Result<Self, OpenError> {
        Self::open_with(folder, identity, Durability::Synced)
    }

    /// Opens a log that acknowledges before it syncs, as a negative control for crash tests.
    ///
    /// # Errors
    /// Any [`OpenError`].
    pub fn danger_open_unsynced(folder: &Path, identity: Identity) -> Result<Self, OpenError> {
        Self::open_with(folder, identity, Durability::DangerUnsynced)
    }

    fn open_with(
        folder: &Path,
        identity: Identity,
        durability: Durability,
    ) -> Result<Self, OpenError> {
        disk::create_dir(folder)?;
        let lock = lock(folder)?;
        let (mark, found) = check_folder(folder, identity)?;
        let rows: Arc<dyn Engine> = Arc::new(Rocks::open_log(&folder.join("db"))?);
        let batch = found.batch;
        let queue = Arc::new(Queue::new(found));
        let mut writer = Writer::new(rows.clone(), queue.clone(), Some(mark), batch, durability);
        writer.stamp_if_new(identity)?;
        let syncs = writer.syncs();
        let writer = std::thread::Builder::new()
            .name("log-writer".into())
            .spawn(move || writer.run())
            .at("start the writer of", folder)?;
        let (write_mode, uncompacted) = (WriteMode::Thread(Some(writer)), AtomicU64::new(0));
        let mark_file = Some(folder.join(MARK_FILE));
        Ok(Self { rows, queue, write_mode, uncompacted, syncs, mark_file, _lock: Some(lock) })
    }

    /// Opens a log on the given engine, without a writer thread: call [`Self::write_queued`] to
    /// write. `queued` is called after each change is queued. For single-threaded simulations. The
    /// engine's contents must end exactly at the last synced write.
    ///
    /// # Errors
    /// Any [`OpenError`].
    pub fn open_on(
        rows: Arc<dyn Engine>,
        identity: Identity,
        queued: Box<dyn Fn() + Send + Sync>,
    ) -> Result<Self, OpenError> {
        let found = check::check_rows(&*rows, identity)?;
        let batch = found.batch;
        let queue = Arc::new(Queue::new(found).with_callback(queued));
        let mut writer = Writer::new(rows.clone(), queue.clone(), None, batch, Durability::Synced);
        writer.stamp_if_new(identity)?;
        let (syncs, uncompacted) = (writer.syncs(), AtomicU64::new(0));
        let write_mode = WriteMode::Manual(Mutex::new(writer));
        Ok(Self { rows, queue, write_mode, uncompacted, syncs, mark_file: None, _lock: None })
    }

    /// Writes, syncs and completes the queued changes. Does nothing if the log has a writer thread.
    pub fn write_queued(&self) {
        self.write_before(u64::MAX);
    }

    /// As [`Self::write_queued`], for a simulated sync that takes time: the returned function
    /// writes only the changes that are queued now. `None` if there are none.
    #[must_use]
    pub fn begin_write(&self) -> Option<impl FnOnce()> {
        let inner = self.queue.lock();
        let ticket = inner.next_ticket;
        inner.has_changes().then_some(move || self.write_before(ticket))
    }

    fn write_before(&self, ticket: u64) {
        let WriteMode::Manual(writer) = &self.write_mode else { return };
        let mut writer = writer.lock();
        while let Some(batch) = self.queue.take_now(ticket) {
            if !writer.process_batch(batch) {
                return;
            }
        }
    }

    /// Appends entries. They can be read when this returns; `done` is called once they are synced.
    /// Blocks while the queue is full.
    ///
    /// # Errors
    /// [`WriteError::Gap`] if the indexes are not consecutive, starting after the last entry (an
    /// empty log may start at any index); [`WriteError::Failed`] after a failure. `done` is not
    /// called then.
    pub fn append(&self, entries: Vec<(u64, Bytes)>, done: Done) -> Result<(), WriteError> {
        self.queue.append(entries, done)
    }

    /// As [`Self::append`], and also stores a note. The entries and the note are written
    /// atomically, with one sync.
    ///
    /// # Errors
    /// As [`Self::append`]; the note is not stored then.
    pub fn append_with_note(
        &self,
        entries: Vec<(u64, Bytes)>,
        attached: Option<(Note, Bytes)>,
        done: Done,
    ) -> Result<(), WriteError> {
        self.queue.append_with_note(entries, attached, done)
    }

    /// Tells whether a change can be queued now without blocking on the disk.
    #[must_use]
    pub fn has_room(&self) -> bool {
        !self.queue.lock().is_full()
    }

    /// Saves the vote. `done` is called once it is synced, and only then does [`Self::vote`] return
    /// it.
    ///
    /// # Errors
    /// [`WriteError::Failed`] after a failure. `done` is not called then.
    pub fn save_vote_then(&self, vote: Bytes, done: Done) -> Result<(), WriteError> {
        self.queue.vote(vote, done)
    }

    /// Saves the vote and waits until it is synced.
    ///
    /// # Errors
    /// [`WriteError::Failed`]: the vote must not be used then.
    pub fn save_vote(&self, vote: Bytes) -> Result<(), WriteError> {
        self.wait(|done| self.save_vote_then(vote, done))
    }

    /// Removes the entries after `last`, or all of them. They cannot be read any more when this
    /// returns; `done` is called once that is synced.
    ///
    /// # Errors
    /// [`WriteError::Purged`] if the log would end below what was purged, [`WriteError::Failed`]
    /// after a failure. `done` is not called then.
    pub fn truncate_after_then(&self, last: Option<u64>, done: Done) -> Result<(), WriteError> {
        self.queue.truncate_after(last, done)
    }

    /// Removes the entries after `last`, or all of them, and waits until that is synced.
    ///
    /// # Errors
    /// As [`Self::truncate_after_then`].
    pub fn truncate_after(&self, last: Option<u64>) -> Result<(), WriteError> {
        self.wait(|done| self.truncate_after_then(last, done))
    }

    /// Removes the entries up to and including `upto`, which may be beyond the last entry. `marker`
    /// is stored and returned by [`Self::purged`]. Waits for the sync, and occasionally for a
    /// compaction.
    ///
    /// Purge only what a durable snapshot holds: the state itself is not synced.
    ///
    /// # Errors
    /// [`WriteError::Failed`] after a failure.
    pub fn purge(&self, upto: u64, marker: Bytes) -> Result<(), WriteError> {
        let before = self.bytes_after(None);
        let gone = before.saturating_sub(self.bytes_after(Some(upto)));
        self.wait(|done| self.queue.purge(upto, marker, done))?;
        if self.uncompacted.fetch_add(gone, Ordering::Relaxed) + gone >= COMPACT_AFTER_BYTES {
            self.uncompacted.store(0, Ordering::Relaxed);
            self.rows.compact(DEFAULT, keys::ENTRIES, &keys::entry(upto));
        }
        Ok(())
    }

    /// Removes purged entries from the log's files.
    ///
    /// # Errors
    /// When old files may remain.
    pub fn scrub(&self) -> Result<(), engine::Error> {
        // A purge is visible before it is written, so wait for the queue.
        self.wait(|done| self.queue.notes(Vec::new(), done)).map_err(engine::Error::new)?;
        crate::metrics::erasure_rewrote("log", self.rows.rewrite(DEFAULT)?);
        Ok(())
    }

    /// Records the commit index. It is written with the next change or on close, without its own
    /// sync: if it is lost, the node learns it again from the leader.
    pub fn save_committed(&self, index: u64, marker: Bytes) {
        self.queue.lock().view.set_committed(index, marker);
    }

    /// Records that a snapshot up to `index` is about to be installed, and waits for the sync. Call
    /// this before the state changes. A crash between the installation and the log purge leaves the
    /// state ahead of the log, which would be rejected as corruption without this marker.
    ///
    /// # Errors
    /// [`WriteError::Failed`] after a failure.
    pub fn expect_snapshot(&self, index: u64) -> Result<(), WriteError> {
        self.wait(|done| self.queue.snapshot(index, done))
    }

    /// Stores notes with one sync; `done` is called once all of them are on disk. A note replaces
    /// the previous note of the same kind.
    ///
    /// # Errors
    /// [`WriteError::Failed`] after a failure.
    pub fn save_notes_then(&self, notes: Vec<(Note, Bytes)>, done: Done) -> Result<(), WriteError> {
        self.queue.notes(notes, done)
    }

    /// Returns the newest note of a kind, synced or not.
    #[must_use]
    pub fn note(&self, note: Note) -> Option<Bytes> {
        self.queue.lock().view.notes[note as usize].clone()
    }

    /// Calls `done` once every entry up to `index` is on disk, which may be at once, or when the
    /// log has failed. Wait for this before applying those entries. A majority may have committed
    /// an entry that this disk does not have yet, and a crash after applying it would leave the
    /// state ahead of the log, which is treated as corruption.
    pub fn when_synced(&self, index: u64, done: Done) {
        self.queue.when_synced(index, done);
    }

    /// Checks the log against the last entry that the state holds. Call it once both are open.
    ///
    /// # Errors
    /// [`OpenError::EndsBelow`] if the log lost entries that were applied,
    /// [`OpenError::StateBelowPurged`] if the state lost entries that the log no longer has.
    pub fn check_applied(&self, applied: Option<u64>) -> Result<(), OpenError> {
        let inner = self.queue.lock();
        let view = &inner.view;
        if let Some(purged) = view.purged_upto().filter(|purged| applied < Some(*purged)) {
            return Err(OpenError::StateBelowPurged { applied, purged });
        }
        match applied {
            Some(index) if view.last().max(view.snapshot) < applied => {
                let what = "the applied index";
                Err(OpenError::EndsBelow { what, index, last: view.last() })
            }
            _ => Ok(()),
        }
    }

    /// Checks that the log's files still exist, as [`Engine::check_files`] does.
    ///
    /// # Errors
    /// When the log could not be opened again. The node must stop.
    pub fn check_files(&self) -> Result<(), engine::Error> {
        self.rows.check_files()?;
        let missing = self.mark_file.as_deref().filter(|file| disk::is_missing(file));
        missing.map_or(Ok(()), |file| Err(engine::Error::deleted(file)))
    }

    /// Returns the log's disk and memory usage.
    #[must_use]
    pub fn usage(&self) -> Usage {
        self.rows.usage(&[DEFAULT])
    }

    /// Returns latency statistics of the recent syncs.
    #[must_use]
    pub fn recent_syncs(&self) -> Syncs {
        self.syncs.summary(std::time::Instant::now())
    }

    /// Returns how many writes have been synced since the log was opened, whatever they held.
    #[must_use]
    pub fn completed_writes(&self) -> u64 {
        self.queue.lock().synced_batches
    }

    /// Returns the last vote that was synced.
    #[must_use]
    pub fn vote(&self) -> Option<Bytes> {
        self.queue.lock().view.vote.clone()
    }

    /// Returns the last commit marker with its index.
    #[must_use]
    pub fn committed(&self) -> Option<(u64, Bytes)> {
        self.queue.lock().view.committed.clone()
    }

    /// Returns the last purged entry's index with the marker given for it.
    #[must_use]
    pub fn purged(&self) -> Option<(u64, Bytes)> {
        self.queue.lock().view.purged.clone()
    }

    /// Returns the first and the last index, including unsynced entries.
    #[must_use]
    pub fn span(&self) -> Option<(u64, u64)> {
        self.queue.lock().view.entries
    }

    /// Returns the last index, and the size of all entries that were appended since the log was
    /// opened. Both include unsynced entries.
    #[must_use]
    pub fn appended(&self) -> (Option<u64>, u64) {
        let inner = self.queue.lock();
        (inner.view.last(), inner.view.appended_bytes)
    }

    /// Returns the size of the entries after `index`, or of all entries.
    #[must_use]
    pub fn bytes_after(&self, index: Option<u64>) -> u64 {
        let inner = self.queue.lock();
        let first = inner.view.entries.map_or(0, |(first, _)| first);
        let next = index.map_or(0, |index| index.saturating_add(1));
        inner.view.sizes.without_first(next.saturating_sub(first))
    }

    /// Returns the last entry that must be purged to leave at most `bytes`, if any.
    #[must_use]
    pub fn last_beyond(&self, bytes: u64) -> Option<u64> {
        let inner = self.queue.lock();
        let (first, _) = inner.view.entries?;
        Some(first + inner.view.sizes.surplus(bytes).checked_sub(1)?)
    }

    /// Returns the index up to which all entries are synced; `None` if no entry is.
    #[must_use]
    pub fn synced_index(&self) -> Option<u64> {
        let inner = self.queue.lock();
        let view = &inner.view;
        match view.tail.first_key_value() {
            Some((unsynced, _)) => unsynced.checked_sub(1),
            None => view.last(),
        }
    }

    /// Returns the failure that stopped the log, if any.
    #[must_use]
    pub fn failure(&self) -> Option<WriteError> {
        self.queue.lock().failure().cloned()
    }

    /// Reads the existing entries in a range, in order.
    ///
    /// # Errors
    /// Any [`ReadError`].
    pub fn read(&self, range: Range<u64>) -> Result<Vec<(u64, Bytes)>, ReadError> {
        self.read_limited(range, usize::MAX)
    }

    /// Reads entries in a range, up to about `bytes_max` bytes. Returns at least one entry if the
    /// range has any.
    ///
    /// # Errors
    /// Any [`ReadError`].
    pub fn read_limited(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<(u64, Bytes)>, ReadError> {
        let Some(visible) = Visible::of(&self.queue, range) else { return Ok(Vec::new()) };
        let found = self.read_stored(&visible, bytes_max)?;
        if (found.len() as u64) < visible.stored.end - visible.stored.start {
            return Ok(found);
        }
        Ok(visible.with_memory(found, bytes_max))
    }

    /// As [`Self::read_limited`], but returns `None` instead of reading the disk. The newest
    /// entries are in memory.
    #[must_use]
    pub fn read_in_memory(&self, range: Range<u64>, bytes_max: usize) -> Option<Vec<(u64, Bytes)>> {
        let Some(visible) = Visible::of(&self.queue, range) else { return Some(Vec::new()) };
        visible.stored.is_empty().then(|| visible.with_memory(Vec::new(), bytes_max))
    }

    /// Reads the visible entries that are not in memory. Returns fewer if it reaches `bytes_max`,
    /// or if entries were removed concurrently.
    fn read_stored(
        &self,
        visible: &Visible,
        bytes_max: usize,
    ) -> Result<Vec<(u64, Bytes)>, ReadError> {
        let mut found = Vec::new();
        let mut bytes = 0;
        let (from, to) = (keys::entry(visible.stored.start), keys::entry(visible.stored.end));
        let mut rows = self.rows.scan(DEFAULT, &from, Some(&to));
        for index in visible.stored.clone() {
            if bytes >= bytes_max && !found.is_empty() {
                break;
            }
            let row = rows.next().transpose()?;
            let Some((key, framed)) = row.filter(|(key, _)| **key == keys::entry(index)) else {
                return visible.missing(&self.queue, index).map(|()| found);
            };
            let entry = record::unframe("log entry", &key, &framed)?;
            bytes += entry.len();
            found.push((index, Bytes::copy_from_slice(entry)));
        }
        Ok(found)
    }

    /// Submits a change and waits for its result.
    fn wait(&self, change: impl FnOnce(Done) -> Result<(), WriteError>) -> Result<(), WriteError> {
        let (sender, receiver) = mpsc::sync_channel(1);
        change(Box::new(move |result| {
            // The receiver below always waits, so the send cannot fail.
            sender.send(result).ok();
        }))?;
        self.write_queued();
        receiver.recv().unwrap_or_else(|_| Err(WriteError::Failed(Arc::new(Failure::WriterGone))))
    }
}

impl Drop for LogDb {
    fn drop(&mut self) {
        self.queue.close();
        if let WriteMode::Thread(writer) = &mut self.write_mode
            && let Some(writer) = writer.take()
            && writer.join().is_err()
        {
            tracing::error!("the log writer panicked");
        }
    }
}

/// The readable part of a range: entries in RocksDB, followed by entries in memory.
struct Visible {
    stored: Range<u64>,
    in_memory: Vec<(u64, Bytes)>,
    removals: u64,
}

impl Visible {
    fn of(queue: &Queue, range: Range<u64>) -> Option<Self> {
        let inner = queue.lock();
        let view = &inner.view;
        let (first, last) = view.entries?;
        let range = range.start.max(first)..range.end.min(last.saturating_add(1));
        if range.is_empty() {
            return None;
        }
        let in_memory = view.in_memory(range.clone());
        let stored = range.start..in_memory.first().map_or(range.end, |(index, _)| *index);
        Some(Self { stored, in_memory, removals: view.removals })
    }

    /// Appends the in-memory entries to `found`, up to a total of about `bytes_max` bytes.
    fn with_memory(self, mut found: Vec<(u64, Bytes)>, bytes_max: usize) -> Vec<(u64, Bytes)> {
        let mut bytes: usize = found.iter().map(|(_, entry)| entry.len()).sum();
        for (index, entry) in self.in_memory {
            if bytes >= bytes_max && !found.is_empty() {
                break;
            }
            bytes += entry.len();
            found.push((index, entry));
        }
        found
    }

    /// Distinguishes an entry that was removed concurrently from a lost entry, which is an error.
    fn missing(&self, queue: &Queue, index: u64) -> Result<(), ReadError> {
        if queue.lock().view.removals == self.removals {
            return Err(ReadError::Missing(index));
        }
        Ok(())
    }
}

/// Locks the folder, so that not even the checks run concurrently with another process.
fn lock(folder: &Path) -> Result<File, OpenError> {
    let path = folder.join("lock");
    let file =
        File::options().create(true).truncate(false).write(true).open(&path).at("open", &path)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse(folder.to_owned())),
        Err(TryLockError::Error(source)) => Err(DiskError { action: "lock", path, source }.into()),
    }
}

/// Checks the folder's contents. Creates the mark if the folder is empty.
fn check_folder(folder: &Path, identity: Identity) -> Result<(Mark, Recovered), OpenError> {
    let (db, mark) = (folder.join("db"), folder.join(MARK_FILE));
    let current = db.join("CURRENT");
    match (Mark::open(&mark)?, current.exists()) {
        (Some(mark), true) => {
            let found = check::check(&db, &mark, identity)?;
            Ok((mark, found))
        }
        (None, true) => Err(OpenError::Missing(mark)),
        (Some(mark), false) if mark.read()?.is_some_and(|batch| batch > 0) => {
            Err(OpenError::Missing(current))
        }
        // RocksDB would create a new database and delete these files as obsolete.
        (_, false) if db.exists() && disk::names(&db)?.iter().any(|name| is_data(name)) => {
            Err(OpenError::Missing(current))
        }
        (_, false) => {
            disk::create_dir(&db)?;
            Ok((Mark::create(&mark)?, Recovered::default()))
        }
    }
}

fn is_data(name: &str) -> bool {
    name.ends_with(".sst") || name.ends_with(".log")
}

#[cfg(test)]
mod tests;
