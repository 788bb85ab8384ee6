//! The Raft log on [`LogDb`].
//!
//! A vote is on disk before it counts; entries are readable at once and acknowledged when they are
//! on disk. One writer thread keeps votes and entries in order: were an entry to survive a crash
//! and the vote of its term not, an older leader could overwrite it.
//!
//! openraft sends and answers no heartbeat while it waits for this store. So a running node purges
//! in the background, and syncs its vote for itself while it asks for the others' (ADR 122).

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep};
use twinkeep_storage::log::{Done, WriteError};
use twinkeep_storage::{LogDb, Note, StateDb};

use crate::backlog::{Backlog, holds};
use crate::blocking::blocking;
use crate::boot::{Boot, DiskState};
use crate::codec::{decode_entry, decode_log_id, decode_vote};
use crate::codec::{encode_entry, encode_log_id, encode_vote};
use crate::config::ENTRY_BYTES_PER_MESSAGE;
use crate::election::Election;
use crate::types::{Entry, LeaderId, LogId, TypeConfig, Vote};

/// Attempts to read the last entry while it is concurrently removed, before that is an error.
const LAST_READS_MAX: usize = 100;
/// Pause after a purge has failed.
const PURGE_RETRY: Duration = Duration::from_secs(10);

/// The log as openraft uses it. Clones share one database.
#[derive(Clone)]
pub struct LogStore {
    db: Arc<LogDb>,
    /// Flushed before the entries that it reflects are purged.
    state: Arc<StateDb>,
    /// Gets the entries that the continuous backup still needs, before they are purged.
    backlog: Option<Arc<Backlog>>,
    /// `None` outside a running node.
    node: Option<Arc<OfNode>>,
    /// The leader that is known to have won the election of the stored vote.
    elected: Arc<Mutex<Option<LeaderId>>>,
    /// This node's newest vote for itself, which may not be on the disk yet.
    candidacy: Arc<Mutex<Option<LeaderId>>>,
}

/// What the log of a running node reports to.
struct OfNode {
    id: u64,
    /// The source of peers' acknowledgements, which are persisted with the next entries.
    boot: Weak<Boot>,
    election: Arc<Election>,
    /// The last entry that [`LogStore::purge_in_background`] must purge.
    purge_upto: watch::Sender<Option<LogId>>,
    /// Completes once this node's newest vote for itself is on the disk, or has failed.
    own_vote: Mutex<Option<oneshot::Receiver<()>>>,
}

impl LogStore {
    /// Takes an open log and the state that its entries are applied to.
    #[must_use]
    pub fn new(db: Arc<LogDb>, state: Arc<StateDb>) -> Self {
        let (backlog, node, elected, candidacy) = Default::default();
        Self { db, state, backlog, node, elected, candidacy }
    }

    /// Makes purges copy unshipped entries to the backlog first.
    pub(crate) fn with_backlog(self, backlog: Option<Arc<Backlog>>) -> Self {
        Self { backlog, ..self }
    }

    /// Connects the log to a node, which must run [`Self::purge_in_background`].
    pub(crate) fn of_node(self, boot: &Arc<Boot>, election: Arc<Election>) -> Self {
        let (id, boot) = (boot.ledger.me(), Arc::downgrade(boot));
        let (purge_upto, own_vote) = Default::default();
        let node = OfNode { id, boot, election, purge_upto, own_vote };
        Self { node: Some(Arc::new(node)), ..self }
    }

    /// Removes the entries that openraft no longer needs; never returns in a running node.
    pub(crate) async fn purge_in_background(self) {
        let Some(node) = &self.node else { return };
        let mut upto = node.purge_upto.subscribe();
        loop {
            let due = *upto.borrow_and_update();
            if let Some(Err(error)) = due.map(|log_id| self.purge_now(log_id)) {
                // Erasures wait for the purge.
                tracing::error!(%error, "the log cannot be purged");
                sleep(PURGE_RETRY).await;
            } else if upto.changed().await.is_err() {
                return;
            }
        }
    }

    fn purge_now(&self, log_id: LogId) -> io::Result<()> {
        // Commits to the state are not synced, but the purge is. Without the flush, a power cut
        // could leave the state behind the purged log. The entries in between would be lost, and
        // the node would not start.
        blocking(|| {
            self.state.flush().map_err(io::Error::other)?;
            if let Some(backlog) = &self.backlog {
                backlog.before_purge(log_id);
            }
            self.db.purge(log_id.index, marker(&log_id)).map_err(io::Error::other)
        })
    }

    /// Hands a vote to the disk, and stops the election timer until `done` is called.
    fn write_vote(&self, vote: &Vote, done: Done) -> Result<(), WriteError> {
        let bytes = encode_vote(vote).into();
        let Some(node) = &self.node else { return self.db.save_vote_then(bytes, done) };
        let (election, runtime) = (Arc::clone(&node.election), Handle::current());
        let began = Instant::now();
        election.begin_vote();
        let done = move |result| {
            // The disk's thread must read the same clock.
            let _runtime = runtime.enter();
            election.end_vote(began.elapsed(), Instant::now());
            done(result);
        };
        self.db.save_vote_then(bytes, Box::new(done))
    }

    /// Returns the last vote and entry that other nodes may know of. They may not be synced yet,
    /// which is safe: overstating the disk state only makes peers stricter.
    pub(crate) fn disk_state(&self) -> io::Result<DiskState> {
        let vote = self.vote()?.map(|vote| vote.leader_id).max(*self.candidacy.lock());
        for _ in 0..LAST_READS_MAX {
            let last = self.last_log_id()?;
            // No last entry although the log is not empty: it was removed between the two reads.
            if last.is_some() || self.db.span().is_none() {
                return Ok(DiskState { vote, last });
            }
        }
        Err(io::Error::other("the end of the log cannot be read"))
    }

    /// Returns the last entry that is known to be committed.
    pub(crate) fn committed(&self) -> Option<LogId> {
        // The markers were validated when the log was opened. Installing a snapshot leaves only the
        // purge marker.
        let markers = [self.db.committed(), self.db.purged()];
        markers.into_iter().flatten().filter_map(|(_, marker)| read_log_id(&marker).ok()).max()
    }

    /// Returns the last committed entry, if this disk has it.
    pub(crate) fn committed_and_synced(&self) -> Option<LogId> {
        let (index, marker) = self.db.committed()?;
        let id = read_log_id(&marker).ok()?;
        (self.db.synced_index() >= Some(index)).then_some(id)
    }

    /// Returns the last vote on the disk, and whether a quorum is known to have granted it.
    pub(crate) fn vote(&self) -> io::Result<Option<Vote>> {
        let Some(bytes) = self.db.vote() else { return Ok(None) };
        let vote = decode_vote(&bytes).map_err(damaged)?;
        let is_elected = *self.elected.lock() == Some(vote.leader_id);
        Ok(Some(Vote { committed: vote.committed || is_elected, ..vote }))
    }

    /// Returns the ledger's acknowledgements if they have changed since they were last persisted.
    fn unwritten(&self) -> Option<(Note, Bytes)> {
        let boot = self.node.as_ref()?.boot.upgrade()?;
        Some((Note::Acknowledged, boot.ledger.take_unpersisted()?))
    }

    fn last_log_id(&self) -> io::Result<Option<LogId>> {
        let Some((_, last)) = self.db.span() else { return self.purged() };
        let entries = blocking(|| self.db.read(last..last + 1)).map_err(io::Error::other)?;
        let entry = entries.into_iter().next();
        entry.map(|(_, bytes)| Ok(decode(bytes)?.log_id)).transpose()
    }

    fn purged(&self) -> io::Result<Option<LogId>> {
        self.db.purged().map(|(_, marker)| read_log_id(&marker)).transpose()
    }

    /// Reads the entries of a range, up to about `bytes_max` bytes, but at least one if the range
    /// has any.
    pub(crate) fn read(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Entry>> {
        let range = half_open(&range);
        // New entries are read once for each peer while they wait for their sync. `blocking` gives
        // this thread's tasks to another one, which costs more than the read.
        let rows = match self.db.read_in_memory(range.clone(), bytes_max) {
            Some(rows) => rows,
            None => {
                blocking(|| self.db.read_limited(range, bytes_max)).map_err(io::Error::other)?
            }
        };
        rows.into_iter().map(|(_, bytes)| decode(bytes)).collect()
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(range, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.vote()
    }

    // Read in chunks, so that a node that is far behind needs little memory to catch up.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let rest = (self.clone(), half_open(&range));
        let chunks = futures::stream::try_unfold(rest, |(log, rest)| async move {
            let chunk = log.read(rest.clone(), ENTRY_BYTES_PER_MESSAGE)?;
            let Some(last) = chunk.last() else { return Ok(None) };
            let rest = last.log_id.index + 1..rest.end;
            Ok::<_, io::Error>(Some((chunk, (log, rest))))
        });
        chunks.map_ok(|chunk| futures::stream::iter(chunk.into_iter().map(Ok))).try_flatten()
    }

    // One message has room for a few large entries or for many small ones.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start..end, ENTRY_BYTES_PER_MESSAGE)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last_purged_log_id = self.purged()?;
        Ok(LogState { last_purged_log_id, last_log_id: self.last_log_id()? })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if let Some(node) = self.node.as_ref().filter(|node| node.id == vote.leader_id.node_id) {
            if !vote.committed {
                let (writing, written) = oneshot::channel();
                *self.candidacy.lock() = Some(vote.leader_id);
                *node.own_vote.lock() = Some(written);
                self.write_vote(vote, Box::new(|_| drop(writing))).map_err(io::Error::other)?;
                // openraft acknowledges all earlier entries when this returns.
                let Some(last) = self.db.appended().0 else { return Ok(()) };
                return entries_synced(&self.db, last).await;
            }
            // This node has won. It does nothing as leader before its vote is on the disk: if that
            // write has failed, so does the one below.
            let written = node.own_vote.lock().take();
            if let Some(written) = written {
                let _ = written.await;
            }
        }
        // The committed flag binds this node to nothing that the vote itself does not, so a restart
        // may forget it. Syncing it would make a new leader's first entry wait for two more syncs,
        // the leader's and the followers'.
        let has_voted = self.vote()?.is_some_and(|saved| saved.leader_id == vote.leader_id);
        if vote.committed && has_voted {
            *self.elected.lock() = Some(vote.leader_id);
            return Ok(());
        }
        synced(|done| self.write_vote(vote, done)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(id) = committed {
            self.db.save_committed(id.index, marker(&id));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.db.committed().map(|(_, marker)| read_log_id(&marker)).transpose()
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let rows = entries.into_iter().map(|e| (e.log_id.index, encode_entry(&e).into()));
        let rows: Vec<(u64, Bytes)> = rows.collect();
        let done: Done = Box::new(|result| callback.io_completed(result.map_err(io::Error::other)));
        // In the same write as the entries: a separate note would need its own sync, and the
        // entries would wait for two.
        let append = || self.db.append_with_note(rows, self.unwritten(), done);
        // Blocks only when the disk is far behind, as backpressure.
        let appended = if self.db.has_room() { append() } else { blocking(append) };
        appended.map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let last = last_log_id.map(|id| id.index);
        if let Some((committed, _)) = self.db.committed().filter(|(index, _)| last < Some(*index)) {
            return Err(io::Error::other(format!(
                "entry {committed} is committed and the log would end at {last:?}"
            )));
        }
        synced(|done| self.db.truncate_after_then(last, done)).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        // A snapshot that replaces the log must take effect before the next entries are appended.
        match &self.node {
            Some(node) if blocking(|| holds(&self.db, log_id))? => {
                node.purge_upto.send_replace(Some(log_id));
                Ok(())
            }
            _ => self.purge_now(log_id),
        }
    }
}

/// Waits until every entry up to `index` is on disk.
pub(crate) async fn entries_synced(log: &LogDb, index: u64) -> io::Result<()> {
    synced(|done| {
        log.when_synced(index, done);
        Ok(())
    })
    .await
}

/// Starts a write and waits until it is on disk.
async fn synced(start: impl FnOnce(Done) -> Result<(), WriteError>) -> io::Result<()> {
    let (sender, receiver) = oneshot::channel();
    let done: Done = Box::new(move |result| {
        // The receiver is gone when Raft is stopping.
        let _ = sender.send(result);
    });
    start(done).map_err(io::Error::other)?;
    receiver.await.map_err(io::Error::other)?.map_err(io::Error::other)
}

pub(crate) fn marker(id: &LogId) -> Bytes {
    Bytes::copy_from_slice(&encode_log_id(id))
}

pub(crate) fn read_log_id(marker: &[u8]) -> io::Result<LogId> {
    decode_log_id(marker).map_err(damaged)
}

fn decode(bytes: Bytes) -> io::Result<Entry> {
    decode_entry(bytes).map_err(damaged)
}

fn damaged(error: crate::codec::Malformed) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;
    use twinkeep_core::id::{ClusterId, NodeId};
    use twinkeep_storage::Identity;

    use super::*;

    #[tokio::test]
    async fn vote_that_has_won_is_known_until_a_restart_and_not_written_again() {
        let folder = TempDir::new().unwrap();
        let identity = Identity { cluster: ClusterId::from_bytes([1; 16]), node: NodeId::FIRST };
        let log = Arc::new(LogDb::open(&folder.path().join("log"), identity).unwrap());
        let state = Arc::new(StateDb::open(&folder.path().join("state"), identity).unwrap());
        let open = || LogStore::new(Arc::clone(&log), Arc::clone(&state));

        let mut store = open();
        store.save_vote(&Vote::new(3, 2)).await.unwrap();
        let written = log.vote().unwrap();
        store.save_vote(&Vote::new_committed(3, 2)).await.unwrap();
        assert_eq!(log.vote().unwrap(), written);
        assert_eq!(store.read_vote().await.unwrap(), Some(Vote::new_committed(3, 2)));
        assert_eq!(open().read_vote().await.unwrap(), Some(Vote::new(3, 2)));

        // The vote of a leader that this node did not vote for is persisted too.
        store.save_vote(&Vote::new_committed(4, 1)).await.unwrap();
        assert_eq!(open().read_vote().await.unwrap(), Some(Vote::new_committed(4, 1)));
    }
}
