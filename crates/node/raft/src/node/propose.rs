//! Proposals: a signed batch becomes a log entry on the leader, at most once.
//!
//! A batch that was certainly not proposed is retried on the current leader until the deadline. A
//! batch that may have been proposed is never retried, because callers could see its commands take
//! effect twice. The result is then [`ProposeError::Timeout`].

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Code;
use twinkeep_core::id::NodeId;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{ClusterRecord, Record};
use twinkeep_core::replication::Durability;
use twinkeep_core::topology::NodeRole;
use twinkeep_peer_proto::v1 as pb;
use twinkeep_state::command::SignedBatch;

use super::clock::WriteError;
use super::{GateError, Reached, Shared};
use crate::config::BATCH_BYTES_MAX;
use crate::trace;
use crate::transport::{Purpose, reached_out};

/// Pause before the leader is looked up again. An election takes hundreds of milliseconds, but a
/// transfer only ten, and few batches of a node wait at a time.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// A batch that is applied at the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// A node that has applied this index shows the batch's changes. The index of the batch itself,
    /// or a later one.
    pub index: u64,
    /// The outcome of each command, in order; a single refusal when the batch as a whole was
    /// refused.
    pub outcomes: Vec<Outcome>,
    /// The durability reached; `None` at a cluster version without replication modes, which
    /// guarantees a majority.
    pub durability: Option<Durability>,
}

/// A batch that is applied at the leader, but may not have passed the zone gate yet.
pub(crate) struct Written {
    /// The entry that carries it.
    pub(crate) index: u64,
    pub(crate) outcomes: Vec<Outcome>,
    /// `None` when the leader lost leadership before the batch passed the zone gate.
    pub(crate) reached: Option<Reached>,
}

/// Why a proposal has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another node leads, and it did not accept the batch before the deadline. Nothing was
    /// changed.
    #[error("node {hint} is the leader and could not be reached in time")]
    NotLeader {
        /// The leader as this node knows it.
        hint: NodeId,
    },
    /// No leader is known: an election is in progress or there is no quorum. Nothing was changed.
    #[error("no node leads; writes need a majority of the voters")]
    NoLeader,
    /// The batch was proposed, but its leader did not report the outcome in time or lost
    /// leadership. The batch may have been applied, may still be applied, or was applied but not
    /// durable in time.
    #[error("the leader did not report the outcome of the change in time")]
    Timeout,
    /// The bytes are not a batch that the cluster would accept. Nothing was changed.
    #[error("the batch was refused: {0}")]
    Refused(String),
}

/// Why one attempt to propose a batch failed.
pub(crate) enum ProposeFailure {
    /// The node does not lead, or has no quorum. The batch was certainly not proposed.
    NotLeader(Option<u64>),
    /// The batch may have been proposed, and its outcome is unknown.
    Unknown,
    /// The batch is invalid and will never be proposed.
    Refused(String),
}

impl Shared {
    /// Proposes a signed batch through the current leader and returns the outcomes.
    pub(super) async fn propose(
        &self,
        batch: Bytes,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        loop {
            let followed = self.responsive_leader();
            let (error, leader) = match self.try_once(batch.clone(), deadline).await {
                Ok(written) => return self.settle(written, deadline).await,
                Err(ProposeFailure::Unknown) => return Err(ProposeError::Timeout),
                Err(ProposeFailure::Refused(why)) => return Err(ProposeError::Refused(why)),
                Err(ProposeFailure::NotLeader(leader)) => (no_leader(leader), leader),
            };
            let again = Instant::now() + RETRY_PAUSE;
            // An attempt this close to the deadline would probably leave the outcome unknown.
            if again + self.config.timing.exchange >= deadline {
                return Err(error);
            }
            tracing::debug!(?leader, "the proposal waits for a leader");
            tokio::select! {
                () = self.until_led_anew(followed) => {}
                () = sleep_until(again) => {}
            }
        }
    }

    /// Waits until this node follows another leader, which may be itself.
    async fn until_led_anew(&self, former: Option<u64>) {
        let mut metrics = self.raft.metrics();
        while self.responsive_leader().is_none_or(|leader| Some(leader) == former) {
            if metrics.changed().await.is_err() {
                return pending().await;
            }
        }
    }

    /// Waits until a batch may be acknowledged, if its leader could not confirm that.
    async fn settle(&self, written: Written, deadline: Instant) -> Result<Proposed, ProposeError> {
        let Written { index, outcomes, reached } = written;
        let reached = match reached {
            Some(reached) => reached,
            None => self.acknowledge(index, deadline).await.map_err(|_| ProposeError::Timeout)?,
        };
        if reached.durability == Some(Durability::SingleZone) {
            self.visibility.note_single_zone(reached.index);
        }
        Ok(Proposed { index: reached.index, outcomes, durability: reached.durability })
    }

    async fn try_once(&self, batch: Bytes, deadline: Instant) -> Result<Written, ProposeFailure> {
        match self.responsive_leader() {
            Some(leader) if leader != self.me.node.get() => {
                self.forward(leader, batch, deadline).await
            }
            // Without a known leader, a local attempt is cheap and has a definite result.
            _ => self.propose_here(batch, deadline).await,
        }
    }

    /// Proposes a signed batch on this node, if it leads, and waits until it may be acknowledged.
    pub(crate) async fn propose_here(
        &self,
        batch: Bytes,
        deadline: Instant,
    ) -> Result<Written, ProposeFailure> {
        let mut resigned = self.links.resignation.subscribe();
        // openraft's core may be blocked on the disk, so only a leader asks it.
        let hands_over = self.leading().is_some_and(|leader| leader.handover.try_read().is_err());
        if self.role == NodeRole::Witness || self.draining() || hands_over || !self.leads() {
            return Err(ProposeFailure::NotLeader(
                self.leader().filter(|l| *l != self.me.node.get()),
            ));
        }
        if batch.len() > BATCH_BYTES_MAX {
            return Err(ProposeFailure::Refused(format!("{} bytes are too many", batch.len())));
        }
        let written = tokio::select! {
            biased;
            written = timeout_at(deadline, self.write(batch)) => written,
            // The followers may commit the entry, but this node may never apply it.
            _ = resigned.changed() => return Err(ProposeFailure::Unknown),
        };
        let done = match written {
            Ok(Ok(done)) => done,
            Ok(Err(error)) => return Err(declined(error)),
            Err(_) => return Err(ProposeFailure::Unknown),
        };
        let index = done.log_id.index;
        let reached = match self.acknowledge_here(index, deadline).await {
            Ok(reached) => Some(reached),
            Err(GateError::NotLeader) => None,
            Err(GateError::Late) => return Err(ProposeFailure::Unknown),
        };
        Ok(Written { index, outcomes: done.response, reached })
    }

    /// Forwards the batch to the leader.
    async fn forward(
        &self,
        leader: u64,
        batch: Bytes,
        deadline: Instant,
    ) -> Result<Written, ProposeFailure> {
        let not_taken = ProposeFailure::NotLeader(Some(leader));
        let Ok((mut client, header)) = self.peer(leader).client(Purpose::Entries) else {
            return Err(not_taken);
        };
        let mut request = tonic::Request::new(pb::ProposeRequest { header: Some(header), batch });
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        trace::inject(request.metadata_mut());
        let response = match self.ask_leader(leader, deadline, client.propose(request)).await {
            Some(Ok(response)) => response.into_inner().result,
            Some(Err(status)) if was_never_sent(&status) => return Err(not_taken),
            Some(Err(_)) | None => return Err(ProposeFailure::Unknown),
        };
        use pb::propose_response::Result as Reply;
        match response {
            Some(Reply::Applied(applied)) => Ok(Written {
                index: applied.index,
                outcomes: minicbor::decode(&applied.outcomes).or(Err(ProposeFailure::Unknown))?,
                reached: applied.reached.map(|reached| self.take_reached(leader, &reached)),
            }),
            Some(Reply::NotLeader(other)) => {
                Err(ProposeFailure::NotLeader(Some(other.leader).filter(|leader| *leader != 0)))
            }
            Some(Reply::Refused(refused)) => Err(ProposeFailure::Refused(refused.why)),
            Some(Reply::Unknown(_)) | None => Err(ProposeFailure::Unknown),
        }
    }

    /// Checks that a forwarded batch is signed by the data node that sent it, with a key that the
    /// cluster knows. `apply` checks again; this check keeps forgeries out of the log.
    pub(crate) fn check_forwarded(&self, from: u64, batch: &[u8]) -> Result<(), String> {
        let signed = SignedBatch::from_bytes(batch).map_err(|_| "it is not a signed batch")?;
        if signed.signer.get() != from || !self.roster.is_data(from) {
            return Err("its signer is not the data node that sent it".to_owned());
        }
        let cluster = self.state.view(|state| ClusterRecord::load(state, &()));
        let cluster = cluster.map_err(|e| e.to_string())?;
        let cluster = cluster.ok_or("this node has no cluster record yet")?;
        let key = cluster.command_key(signed.epoch).ok_or("its epoch is unknown")?;
        if !signed.is_signed_by(key, cluster.id, &*self.verifier) {
            return Err("its signature is not the cluster's".to_owned());
        }
        Ok(())
    }
}

fn no_leader(leader: Option<u64>) -> ProposeError {
    leader
        .and_then(|leader| NodeId::new(leader).ok())
        .map_or(ProposeError::NoLeader, |hint| ProposeError::NotLeader { hint })
}

fn declined(error: WriteError) -> ProposeFailure {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(ForwardToLeader {
            leader_id,
            ..
        })) => ProposeFailure::NotLeader(leader_id),
        // The entry was in the log and a new leader may or may not have kept it.
        RaftError::APIError(_) => ProposeFailure::Unknown,
        // The entry may be in the log of a node that stops right now.
        RaftError::Fatal(_) => ProposeFailure::Unknown,
    }
}

/// Returns whether a call certainly never reached the handler: the connection failed, or the peer
/// refused the message before it read the batch.
fn was_never_sent(status: &tonic::Status) -> bool {
    let first = std::error::Error::source(status);
    let mut causes = std::iter::successors(first, |error| error.source());
    matches!(status.code(), Code::PermissionDenied | Code::FailedPrecondition)
        || causes.any(|error| error.is::<tonic::ConnectError>())
}

/// Builds the response for a peer that forwarded a batch.
pub(crate) fn propose_response(
    result: Result<Written, ProposeFailure>,
    watermark: Option<pb::Watermark>,
) -> pb::ProposeResponse {
    use pb::propose_response::Result as Reply;
    let response = match result {
        Ok(done) => {
            let outcomes = minicbor::to_vec(&done.outcomes).expect("a Vec takes every byte");
            Reply::Applied(pb::Applied {
                index: done.index,
                outcomes: outcomes.into(),
                reached: done.reached.map(|reached| reached_out(reached, watermark)),
                needs_marker: true,
            })
        }
        Err(ProposeFailure::NotLeader(leader)) => {
            Reply::NotLeader(pb::NotLeader { leader: leader.unwrap_or(0) })
        }
        Err(ProposeFailure::Unknown) => Reply::Unknown(pb::Unknown {}),
        Err(ProposeFailure::Refused(why)) => Reply::Refused(pb::Refused { why }),
    };
    pb::ProposeResponse { result: Some(response) }
}
