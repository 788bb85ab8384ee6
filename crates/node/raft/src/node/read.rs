//! Linearizable reads from local state: an index that covers every acknowledged write, and waiting
//! until this node has applied it.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::LinearizerOption;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use twinkeep_core::topology::NodeRole;
use twinkeep_peer_proto::v1 as pb;

use super::Shared;
use crate::transport::Purpose;

/// Shortest time between a learner's requests that the leader flush new entries.
const FLUSH_REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// How long a learner waits before it repeats a flush request: the leader may not have had the
/// entry yet.
const FLUSH_REQUEST_RETRY: Duration = Duration::from_millis(20);

/// Why a read index is unavailable or not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed its leadership with a majority before the deadline.
    #[error("no leader could confirm in time that it leads")]
    NoLeader,
    /// The index was not applied here before the deadline.
    #[error("this node has applied entry {applied:?} and not yet {wanted}")]
    Behind {
        /// The last entry applied here.
        applied: Option<u64>,
        /// The entry asked for.
        wanted: u64,
    },
    /// This node has stopped applying entries.
    #[error("this node has stopped")]
    Stopped,
}

/// The heartbeat round with which a leader confirms its leadership for a read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Round {
    /// An extra round, sent at once, because a caller is waiting.
    Immediate,
    /// The next regular round. Every data node requests read indexes continually, and an extra
    /// round for each would cost the leader a number of messages quadratic in the number of nodes.
    Regular,
}

/// What a read index is requested for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// A freshness lease, which the leader must record.
    Lease,
    /// Anything else.
    Other,
}

impl Shared {
    /// Returns an index that covers every write that any node acknowledged before this call.
    pub(super) async fn read_index(
        &self,
        reader: Reader,
        round: Round,
        deadline: Instant,
    ) -> Result<u64, ReadError> {
        let me = self.me.node.get();
        let asked = async {
            match self.responsive_leader() {
                Some(leader) if leader != me => {
                    let asked = self.ask_read_index(leader, reader, round, deadline);
                    self.ask_leader(leader, deadline, asked).await.flatten()
                }
                _ => self.read_index_here(round).await,
            }
        };
        timeout_at(deadline, asked).await.ok().flatten().ok_or(ReadError::NoLeader)
    }

    /// Confirms with a majority that this node leads and returns its read index.
    pub(crate) async fn read_index_here(&self, round: Round) -> Option<u64> {
        // A witness serves no reads, even as leader.
        if self.role == NodeRole::Witness || !self.leads() {
            return None;
        }
        // A response to a heartbeat that was sent before the request proves nothing.
        let confirmed = LinearizerOption::new(Some(Duration::ZERO), round == Round::Immediate);
        match self.raft.get_read_log_id(confirmed).await {
            Ok((read, _)) => Some(read.index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => None,
            Err(error) => {
                tracing::debug!(%error, "leadership could not be confirmed");
                None
            }
        }
    }

    async fn ask_read_index(
        &self,
        leader: u64,
        reader: Reader,
        round: Round,
        deadline: Instant,
    ) -> Option<u64> {
        let (mut client, header) = self.peer(leader).client(Purpose::Votes).ok()?;
        let (can_wait, without_lease) = (round == Round::Regular, reader == Reader::Other);
        let request = pb::ReadIndexRequest { header: Some(header), can_wait, without_lease };
        let mut request = tonic::Request::new(request);
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        match client.read_index(request).await.ok()?.into_inner().result? {
            pb::read_index_response::Result::Index(index) => Some(index),
            pb::read_index_response::Result::NotLeader(_) => None,
        }
    }

    /// Waits until this node has applied `index`.
    pub(crate) async fn wait_applied(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|applied| applied.is_some_and(|applied| applied >= index));
        match self.with_flush_requests(deadline, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) => Err(ReadError::Behind { applied: *self.applied.borrow(), wanted: index }),
        }
    }

    /// Waits until key versions that an entry created may be used here; `false` after the deadline.
    pub(super) async fn wait_usable(&self, index: u64, deadline: Instant) -> bool {
        // The watermark can move without an entry, and would then arrive only with a heartbeat.
        let ask = async {
            let _ = self.acknowledge(index, deadline).await;
            pending().await
        };
        tokio::select! {
            biased;
            usable = self.with_flush_requests(deadline, self.replication.until_usable(index)) => {
                usable.is_ok()
            }
            never = ask => never,
        }
    }

    /// Waits for a condition that depends on the leader's entries. The leader delays entries for a
    /// learner, so a learner asks it to flush them.
    async fn with_flush_requests<T>(
        &self,
        deadline: Instant,
        wait: impl Future<Output = T>,
    ) -> Result<T, Elapsed> {
        tokio::select! {
            biased;
            done = timeout_at(deadline, wait) => done,
            never = self.request_flushes() => match never {},
        }
    }

    /// Repeatedly asks the leader to send new entries at once. Waiters take turns under a lock, so
    /// one request serves all, and a waiter that is dropped sends none: callers may wait for an
    /// index that never comes.
    async fn request_flushes(&self) -> Infallible {
        let me = self.me.node.get();
        loop {
            if self.roster.is_learner(me) {
                let mut last = self.last_flush_request.lock().await;
                sleep_until(
                    last.map_or_else(Instant::now, |last| last + FLUSH_REQUEST_INTERVAL_MIN),
                )
                .await;
                *last = Some(Instant::now());
                if let Some(leader) = self.responsive_leader().filter(|leader| *leader != me) {
                    // The effect shows in the applied index.
                    let _ = self.peer(leader).hello(Purpose::Entries).await;
                }
            }
            sleep(FLUSH_REQUEST_RETRY).await;
        }
    }
}
