//! Handles `AppendEntries`: validates a request, truncates it at a membership that this node does
//! not accept, passes it to Raft and responds.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Extensions, Status, Streaming};
use twinkeep_peer_proto::v1 as pb;
use twinkeep_state::command::{Batch, Command, SignedBatch};

use super::admission::{self, malformed};
use super::backpressure::InFlight;
use super::boot_checks::StartsGeneration;
use super::{server::PeerServer, wire};
use crate::observe::observe;
use crate::timing::HEARTBEAT;
use crate::types::{Payload, TypeConfig, Vote};

/// Pause before a response that accepts no entries.
const NO_PROGRESS_PAUSE: Duration = Duration::from_millis(10);
/// Responses that may be queued for the network.
const RESPONSES_MAX: usize = 64;

/// A run of entries that passed the checks.
struct Admitted {
    request: AppendEntriesRequest<TypeConfig>,
    /// Whether the request was truncated.
    is_truncated: bool,
    starts_generation: StartsGeneration,
    /// The floor's vote, if the leader is below it. The leader is then rejected and no entry is
    /// accepted.
    below: Option<Vote>,
}

impl PeerServer {
    fn admit_append(
        &self,
        connection: &Extensions,
        mut message: pb::AppendEntriesRequest,
    ) -> Result<Admitted, Status> {
        if self.shared.is_stopping() {
            return Err(stopping());
        }
        let from = self.admission.admit(connection, message.header.as_ref())?;
        let (lease, watermark) = (message.sync_lease, message.watermark);
        let header = message.header.take();
        let acknowledged = std::mem::take(&mut message.acknowledged);
        let mut request = wire::append_in(message).map_err(|e| malformed(e.to_string()))?;
        admission::append(from, &request)?;
        let starts_generation = self.check_starts(header.as_ref())?;
        self.remember(from, acknowledged)?;
        let below = self.leader_below(&request.vote)?;
        self.check_genesis(&request)?;
        let is_truncated = self.check_memberships(&mut request)?;
        // Now, since a response may wait for the disk. A refused leader must not delay elections.
        if below.is_none() && observe(&self.shared.raft, |metrics| request.vote >= metrics.vote) {
            self.shared.election.note_leader(from, Instant::now());
        }
        // Ignore a lease from the witness, which does not know what is acknowledged. A promise that
        // a deposed leader made while it led remains valid.
        if let Some(lease) = lease.filter(|_| self.shared.roster.is_data(from)) {
            self.shared.take_lease(wire::lease_in(lease));
        }
        self.shared.links.take_watermark(from, watermark);
        Ok(Admitted { request, is_truncated, starts_generation, below })
    }

    /// Refuses a log whose first command was not signed by the key that this node pinned.
    ///
    /// A node that joined after a root key rotation would apply that whole log as refusals. This
    /// must be an error, not a truncation: the leader purges no entries that are in flight, and
    /// sends a snapshot only once it has purged.
    fn check_genesis(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), Status> {
        // The first command records a node.
        if !self.shared.roster.records().is_empty() {
            return Ok(());
        }
        let first = request.entries.iter().find_map(|entry| match &entry.payload {
            Payload::Normal(batch) => Some(&batch.0),
            Payload::Blank | Payload::Membership(_) => None,
        });
        let Some(Ok(signed)) = first.map(|bytes| SignedBatch::from_bytes(bytes)) else {
            return Ok(());
        };
        let is_genesis = Batch::from_bytes(&signed.batch).is_ok_and(|batch| {
            batch.commands.iter().any(|proposal| matches!(proposal.command, Command::Genesis(_)))
        });
        let (trust, verifier) = (&self.shared.trust, &*self.shared.verifier);
        if is_genesis && !signed.is_signed_by(&trust.genesis_key, trust.cluster, verifier) {
            return Err(Status::unavailable(
                "this node trusts a later command key than the log's first, and waits for a \
                 snapshot",
            ));
        }
        Ok(())
    }

    /// Builds a response, unless a new start became known since the request was admitted.
    fn response(
        &self,
        response: &AppendResult<TypeConfig>,
        starts_generation: StartsGeneration,
    ) -> Result<pb::AppendEntriesResponse, Status> {
        self.recheck_starts(starts_generation)?;
        let start = self.shared.boot.ledger.own().number;
        Ok(wire::append_response_out(response, self.shared.clock.elapsed(), start))
    }

    /// Handles one `AppendEntries` request.
    pub(super) async fn append(
        &self,
        connection: &Extensions,
        message: pb::AppendEntriesRequest,
    ) -> Result<pb::AppendEntriesResponse, Status> {
        let admitted = self.admit_append(connection, message)?;
        let Admitted { request, is_truncated, starts_generation, below } = admitted;
        if let Some(greater) = below {
            return self.response(&Err(AppendError::HigherVote(greater)), starts_generation);
        }
        pause_if_no_progress(is_truncated, &request).await;
        // A new leader's first heartbeat can be queued behind the response to its first entry,
        // which waits for a sync. A repetition is not.
        let repetition = request.entries.is_empty().then(|| request.clone());
        let repeated = async {
            let Some(request) = repetition else { return std::future::pending().await };
            sleep(HEARTBEAT).await;
            self.shared.raft.append_entries(request).await
        };
        let response = tokio::select! {
            biased;
            response = self.shared.raft.append_entries(request) => response,
            response = repeated => response,
        };
        let response = match response {
            Ok(response) => response,
            Err(RaftError::Fatal(fatal)) => return Err(stopped(&fatal)),
            Err(RaftError::APIError(never)) => match never {},
        };
        self.response(&response, starts_generation)
    }

    /// Handles a pipelined stream of requests, and responds to each once its entries are durable.
    pub(super) fn append_stream(
        self,
        connection: Extensions,
        messages: Streaming<pb::AppendEntriesRequest>,
    ) -> ReceiverStream<Result<pb::AppendEntriesResponse, Status>> {
        let (responses, receiver) = mpsc::channel(RESPONSES_MAX);
        // openraft's response stream borrows the Raft handle, so a task owns both.
        tokio::spawn(async move {
            let raft = self.shared.raft.clone();
            // Why the request stream ended, unless the leader closed it.
            let refusal = Arc::new(Mutex::new(None));
            let in_flight = self.streams.open();
            let in_flight_requests = Arc::downgrade(&in_flight);
            let refused = Arc::clone(&refusal);
            let requests = self.clone().requests(connection, messages, in_flight_requests, refused);
            let mut matched = pin!(raft.stream_append(requests));
            while let Some(response) = matched.next().await {
                // Each request gets one response, in order.
                let starts_generation =
                    in_flight.lock().pop_front().map(|(generation, _)| generation);
                let response = match (response, starts_generation) {
                    (Ok(response), Some(starts_generation)) => {
                        self.response(&response, starts_generation)
                    }
                    (Ok(_), None) => Err(Status::internal("a response without a request")),
                    (Err(fatal), _) => Err(stopped(&fatal)),
                };
                let is_last = response.is_err();
                if responses.send(response).await.is_err() || is_last {
                    return;
                }
            }
            let refusal = refusal.lock().take();
            if let Some(status) = refusal {
                // The leader may be gone.
                let _ = responses.send(Err(status)).await;
            }
        });
        ReceiverStream::new(receiver)
    }

    /// Returns the requests that pass the checks, up to the first that does not.
    fn requests(
        self,
        connection: Extensions,
        messages: Streaming<pb::AppendEntriesRequest>,
        in_flight: Weak<InFlight>,
        refusal: Arc<Mutex<Option<Status>>>,
    ) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static {
        let state = Some((self, connection, messages));
        futures::stream::unfold(state, move |state| {
            let (refusal, in_flight) = (Arc::clone(&refusal), Weak::clone(&in_flight));
            async move {
                let (server, connection, mut messages) = state?;
                let message = messages.message().await.ok()??;
                let admitted = match server.streams.is_stuck(Instant::now()) {
                    true => Err(Status::unavailable("this node has not written earlier entries")),
                    false => server.admit_append(&connection, message),
                };
                match admitted {
                    Ok(Admitted { below: Some(_), .. }) => {
                        // The response to the next heartbeat tells the leader the higher vote.
                        let status =
                            Status::unavailable("this node may have followed a later leader");
                        *refusal.lock() = Some(status);
                        None
                    }
                    Ok(Admitted { request, is_truncated, starts_generation, .. }) => {
                        in_flight.upgrade()?.lock().push_back((starts_generation, Instant::now()));
                        pause_if_no_progress(is_truncated, &request).await;
                        let next = (!is_truncated).then_some((server, connection, messages));
                        Some((request, next))
                    }
                    Err(status) => {
                        *refusal.lock() = Some(status);
                        None
                    }
                }
            }
        })
    }
}

/// Pauses if no entry could be accepted, because the leader resends the rest at once.
async fn pause_if_no_progress(is_truncated: bool, request: &AppendEntriesRequest<TypeConfig>) {
    if is_truncated && request.entries.is_empty() {
        sleep(NO_PROGRESS_PAUSE).await;
    }
}

/// Returns the status for a call that arrives after Raft has stopped.
pub(super) fn stopped(fatal: &Fatal<TypeConfig>) -> Status {
    tracing::debug!(%fatal, "a peer called while raft is stopped");
    stopping()
}

pub(super) fn stopping() -> Status {
    Status::unavailable("this node is stopping")
}
