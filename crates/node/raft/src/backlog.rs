//! Keeps the committed entries that the continuous backup has not shipped yet.
//!
//! Erasure purges the log within minutes, also while the bucket is down. So a data node copies the
//! entries above the *mark*, the last shipped entry in the replicated state, to files before it
//! purges them. That needs no key, so a sealed node does it too. Without a mark, backup is off or
//! its chain has ended, and the backlog is empty.
//!
//! The backlog never fails a purge. An entry that it lacks makes the leader start a new chain.

mod file;
mod read;

#[cfg(test)]
mod tests;

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use twinkeep_core::backup::LogBackup;
use twinkeep_core::clock::Clock;
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::state::Fault;
use twinkeep_storage::{LogDb, StateDb};

use self::file::File;
use self::read::applied_in_log;
pub use self::read::{Committed, is_change};
pub(crate) use self::read::{holds, read_committed};
use crate::metrics;
use crate::types::LogId;

/// Total size above which the oldest files are deleted.
const BYTES_MAX: u64 = 256 << 20;
/// Age at which a file is deleted. It may hold deleted key material.
const AGE_MAX_MS: u64 = 24 * 3_600_000;
/// Bytes of entries after which a file is full.
const FILE_BYTES: usize = 4 << 20;
/// Most files that one purge writes.
const PURGE_FILES_MAX: usize = 16;
/// Entries that are this far behind the applied index are copied before a purge needs them.
const COPY_AHEAD_BEHIND: u64 = 5_000;
/// Fewest entries that are worth such a copy.
const COPY_AHEAD_MIN: u64 = 1_000;
/// Pause between two rounds of maintenance, and the longer one after an error.
const INTERVAL: Duration = Duration::from_millis(500);
const RETRY_AFTER_ERROR: Duration = Duration::from_secs(30);

/// The backlog of one data node. All methods block.
pub(crate) struct Backlog {
    folder: PathBuf,
    log: Arc<LogDb>,
    state: Arc<StateDb>,
    clock: Arc<dyn Clock>,
    bytes_max: u64,
    /// In log order. Locked while files are read, written or deleted.
    files: Mutex<Vec<File>>,
}

impl Backlog {
    /// Lists the folder, which need not exist, and deletes the files that the state does not need.
    pub(crate) fn open(
        folder: PathBuf,
        log: Arc<LogDb>,
        state: Arc<StateDb>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let files = Mutex::default();
        let backlog = Self { folder, log, state, clock, bytes_max: BYTES_MAX, files };
        if let Err(error) = backlog.load() {
            tracing::error!(error = &error as &dyn Error, "the backup backlog cannot be opened");
        }
        backlog
    }

    /// Prunes at once: a leader's snapshot could bring a mark for files of an earlier cluster.
    fn load(&self) -> io::Result<()> {
        let mut files = self.files.lock();
        *files = File::list(&self.folder)?;
        self.prune(&mut files, self.mark()?, 0)
    }

    /// Deletes old files and copies entries ahead of the next purge, until the task is aborted.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let backlog = Arc::clone(&self);
            let done = spawn_blocking(move || backlog.maintain()).await;
            if let Err(error) = done.map_err(io::Error::other).and_then(|done| done) {
                tracing::error!(
                    error = &error as &dyn Error,
                    "the backup backlog cannot be maintained"
                );
                sleep(RETRY_AFTER_ERROR).await;
            }
            sleep(INTERVAL).await;
        }
    }

    fn maintain(&self) -> io::Result<()> {
        let mut files = self.files.lock();
        let mark = self.mark()?;
        self.prune(&mut files, mark, 0)?;
        if let Some(mark) = mark
            && let Some(applied) = applied_in_log(&self.log, &self.state)?
        {
            let upto = applied.saturating_sub(COPY_AHEAD_BEHIND);
            if upto >= self.next_index(&files, mark) + COPY_AHEAD_MIN {
                self.copy_file(&mut files, mark, upto)?;
            }
        }
        metrics::backlog(total_bytes(&files));
        Ok(())
    }

    /// Copies the unshipped entries that a purge up to `upto` is about to remove.
    pub(crate) fn before_purge(&self, upto: LogId) {
        if let Err(error) = self.copy_upto(upto) {
            tracing::error!(
                error = &error as &dyn Error,
                "purged entries were not copied to the backup backlog; the backup may get a gap"
            );
        }
    }

    fn copy_upto(&self, upto: LogId) -> io::Result<()> {
        let Some(mark) = self.mark()?.filter(|mark| *mark < upto.index) else { return Ok(()) };
        // Otherwise a snapshot is replacing this log, whose entries may be uncommitted.
        if !holds(&self.log, upto)? {
            return Ok(());
        }
        let mut files = self.files.lock();
        for _ in 0..PURGE_FILES_MAX {
            if !self.copy_file(&mut files, mark, upto.index)? {
                return Ok(());
            }
        }
        Err(io::Error::other("there are too many for one purge"))
    }

    /// Writes the next file, with entries up to `upto`. Returns `false` if no entry is left.
    fn copy_file(&self, files: &mut Vec<File>, mark: u64, upto: u64) -> io::Result<bool> {
        let range = self.next_index(files, mark)..upto + 1;
        let rows = self.log.read_limited(range, FILE_BYTES).map_err(io::Error::other)?;
        let Some((file, contents)) = File::encode(&rows, self.clock.unix_ms()) else {
            return Ok(false);
        };
        self.prune(files, Some(mark), file.bytes)?;
        file.write(&self.folder, &contents)?;
        files.push(file);
        Ok(true)
    }

    /// Returns the first index that is neither shipped, copied nor purged.
    fn next_index(&self, files: &[File], mark: u64) -> u64 {
        let purged = self.log.purged().map_or(0, |(index, _)| index);
        files.last().map_or(0, |file| file.last).max(mark).max(purged).saturating_add(1)
    }

    /// Deletes shipped and expired files, and then the oldest until `room` more bytes fit.
    fn prune(&self, files: &mut Vec<File>, mark: Option<u64>, room: u64) -> io::Result<()> {
        let now_ms = self.clock.unix_ms();
        let is_shipped = |file: &File| mark.is_none_or(|mark| file.last <= mark);
        let is_expired = |file: &File| file.written_ms.abs_diff(now_ms) >= AGE_MAX_MS;
        loop {
            let is_full = !files.is_empty() && total_bytes(files) + room > self.bytes_max;
            let unwanted = files.iter().position(|file| is_shipped(file) || is_expired(file));
            let Some(at) = unwanted.or(is_full.then_some(0)) else { return Ok(()) };
            files[at].delete(&self.folder)?;
            let file = files.remove(at);
            if !is_shipped(&file) {
                let File { first, last, .. } = file;
                tracing::warn!(first, last, "unshipped entries left the backup backlog");
            }
        }
    }

    /// Returns the last shipped index, if the leader can continue that chain.
    fn mark(&self) -> io::Result<Option<u64>> {
        let state = self.state.latest();
        let read = || -> Result<_, Fault> {
            let Some(head) = LogBackup::load(&state, &())?.and_then(|backup| backup.head) else {
                return Ok(None);
            };
            let current = ClusterRecord::load(&state, &())?.map(|now| (now.incarnation, now.epoch));
            Ok((current == Some((head.incarnation, head.epoch))).then_some(head.last))
        };
        read().map_err(io::Error::other)
    }
}

fn total_bytes(files: &[File]) -> u64 {
    files.iter().map(|file| file.bytes).sum()
}
