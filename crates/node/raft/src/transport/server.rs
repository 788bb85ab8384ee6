//! The server side of the peer service.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming, async_trait};
use twinkeep_core::record::ClusterVersion;
use twinkeep_peer_proto::v1 as pb;
use twinkeep_peer_proto::v1::peer_service_server::{PeerService, PeerServiceServer};

use super::admission::{self, Admission, malformed};
use super::append::{stopped, stopping};
use super::backpressure::Streams;
use super::{probe, snapshot_in, snapshot_out, wire};
use crate::config::MESSAGE_BYTES_MAX;
use crate::node::{
    FORWARDED_PROPOSAL_TIMEOUT, GateError, ReadError, Reader, Round, Shared, propose_response,
};
use crate::observe::observe;
use crate::returned_leases::Receipt;
use crate::types::{LeaderId, TypeConfig};

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Longest that `AwaitApplied` waits; the sender then asks again.
const AWAIT_APPLIED_TIMEOUT: Duration = Duration::from_secs(5);

/// Handles peers' requests.
#[derive(Clone)]
pub(crate) struct PeerServer {
    pub(super) admission: Admission,
    pub(super) shared: Arc<Shared>,
    pub(super) streams: Arc<Streams>,
    /// The last leader that sent a membership without an approval.
    pub(super) unapproved_from: Arc<Mutex<Option<LeaderId>>>,
}

impl PeerServer {
    /// Returns the service to put on the peer port.
    pub(crate) fn service(
        wire: Arc<dyn super::Transport>,
        shared: Arc<Shared>,
    ) -> PeerServiceServer<Self> {
        let admission = Admission { me: shared.me, wire, roster: Arc::clone(&shared.roster) };
        let unapproved_from = Arc::default();
        let streams = Arc::new(Streams::new());
        PeerServiceServer::new(Self { admission, shared, streams, unapproved_from })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn hello_response(&self, request: &pb::HelloRequest) -> pb::HelloResponse {
        let roster = &self.shared.roster;
        let has_missed_a_join =
            request.node_records.is_some_and(|count| count < roster.records().len() as u64);
        let pins = if has_missed_a_join { roster.as_pins() } else { Vec::new() };
        let sealed = self.shared.signer.is_sealed();
        let machine = self.shared.probes.machine.lock().map(wire::machine_out);
        let report = self.shared.probes.report.lock().clone();
        let health = Some(wire::health_out(&self.shared.health_report()));
        let padding = &probe::PADDING[..request.padding.len().min(probe::PADDING.len())];
        let leader = self.shared.leader().unwrap_or(0);
        let watermark = self.shared.links.watermark();
        observe(&self.shared.raft, |metrics| pb::HelloResponse {
            leader,
            watermark,
            state_age_ms: self.shared.state_age_ms(),
            report,
            health,
            padding: bytes::Bytes::from_static(padding),
            unix_ms: self.shared.clock.unix_ms(),
            applied_index: metrics.last_applied.map(|id| id.index),
            snapshot: metrics.snapshot.as_ref().map(wire::log_id_out),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            sealed,
            on_probation: self.shared.links.resignation.is_on_probation(),
            cluster_version_max: ClusterVersion::NEWEST.0,
            timing_profile: self.shared.config.timing.profile.to_string(),
            machine,
            pins: pins.iter().map(wire::pin_out).collect(),
        })
    }
}

impl PeerServer {
    /// Asks Raft for this node's vote.
    async fn ask_raft(
        &self,
        is_pre_vote: bool,
        asked: &VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, Status> {
        if self.shared.is_stopping() {
            return Err(stopping());
        }
        // A vote on a hung disk would block this node. If the others have no majority, their
        // freshness leases depend on its leadership, which it could then not resume.
        if self.shared.leads_on_probation() && asked.leadership_transfer_from.is_none() {
            return Err(Status::unavailable("this leader has resigned and does not vote"));
        }
        let raft = &self.shared.raft;
        let response = match is_pre_vote {
            true => raft.pre_vote(asked.clone()).await,
            false => raft.vote(asked.clone()).await,
        };
        response.map_err(|error| match error {
            RaftError::Fatal(fatal) => stopped(&fatal),
            RaftError::APIError(never) => match never {},
        })
    }
}

#[async_trait]
impl PeerService for PeerServer {
    type StreamAppendStream = ResponseStream<pb::AppendEntriesResponse>;
    type FetchSnapshotStream = ResponseStream<pb::FetchSnapshotResponse>;

    async fn announce_start(
        &self,
        request: Request<pb::AnnounceStartRequest>,
    ) -> Result<Response<pb::AnnounceStartResponse>, Status> {
        let (connection, message) = parts(request);
        let from = self.admission.admit(&connection, message.header.as_ref())?;
        self.announced(from, message.start).map(Response::new)
    }

    async fn hello(
        &self,
        request: Request<pb::HelloRequest>,
    ) -> Result<Response<pb::HelloResponse>, Status> {
        let (connection, message) = parts(request);
        let from = self.admission.admit(&connection, message.header.as_ref())?;
        if let Some(addresses) = &message.addresses {
            self.shared.roster.addresses().receive(from, addresses).map_err(malformed)?;
        }
        // A learner also sends `Hello` to request a flush when a caller is waiting there.
        self.shared.links.flush(from);
        Ok(Response::new(self.hello_response(&message)))
    }

    async fn request_vote(
        &self,
        request: Request<pb::RequestVoteRequest>,
    ) -> Result<Response<pb::RequestVoteResponse>, Status> {
        let (connection, message) = parts(request);
        let from = self.admission.admit(&connection, message.header.as_ref())?;
        // Leadership is never transferred to the witness, so it cannot override an election lease.
        let followed = observe(&self.shared.raft, |metrics| metrics.vote);
        let followed = self.shared.roster.is_data(from).then_some(followed);
        let asked =
            wire::vote_request_in(&message, followed).map_err(|e| malformed(e.to_string()))?;
        admission::vote(from, &asked)?;
        let is_pre_vote = match message.kind() {
            pb::VoteKind::PreVote => true,
            pb::VoteKind::Vote => false,
            pb::VoteKind::Unspecified => return Err(malformed("the kind of vote is missing")),
        };
        let starts_generation = self.check_starts(message.header.as_ref())?;
        let response = match self.candidate_below(&asked)? {
            Some(response) => response,
            None if is_pre_vote && self.shared.refuses_pre_vote(from, &asked) => {
                return Err(Status::unavailable("this node expects another leader"));
            }
            None => self.ask_raft(is_pre_vote, &asked).await?,
        };
        self.recheck_starts(starts_generation)?;
        let start = self.shared.boot.ledger.own().number;
        Ok(Response::new(wire::vote_response_out(&response, start)))
    }

    async fn append_entries(
        &self,
        request: Request<pb::AppendEntriesRequest>,
    ) -> Result<Response<pb::AppendEntriesResponse>, Status> {
        let (connection, message) = parts(request);
        self.append(&connection, message).await.map(Response::new)
    }

    async fn stream_append(
        &self,
        request: Request<Streaming<pb::AppendEntriesRequest>>,
    ) -> Result<Response<Self::StreamAppendStream>, Status> {
        let (connection, messages) = parts(request);
        let responses = self.clone().append_stream(connection, messages);
        Ok(Response::new(Box::pin(responses)))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        let (connection, message) = parts(request);
        let from = self.admission.admit(&connection, message.header.as_ref())?;
        let starts_generation = self.check_starts(message.header.as_ref())?;
        // This node is running, so it may take a lease without asking anyone once it leads.
        let me = self.shared.me.node.get();
        let is_peer = |node: &u64| *node != me && self.shared.roster.is_data(*node);
        let returned = message.returned_leases.iter().copied().filter(is_peer).collect();
        let asked = wire::transfer_in(message).map_err(|e| malformed(e.to_string()))?;
        admission::leadership(from, asked.from_leader())?;
        if self.leader_below(asked.from_leader())?.is_some() || !self.shared.boot.may_campaign() {
            return Err(Status::unavailable("this node cannot campaign yet"));
        }
        // A draining target would lead, but accept no writes and not transfer again. Other draining
        // nodes must still handle the request, so that they vote.
        if *asked.to_node_id() == me && self.shared.draining() {
            return Err(Status::unavailable("this node is draining"));
        }
        // A witness that transfers leadership has granted no leases.
        if self.shared.roster.is_data(from) {
            self.shared.leases.note_asked_to_lead();
            self.shared.links.returned_leases.inherit(asked.from_leader().leader_id.term, returned);
        }
        let response = self.shared.raft.handle_transfer_leader(asked).await;
        let response = response.map_err(|fatal| stopped(&fatal))?;
        self.recheck_starts(starts_generation)?;
        Ok(Response::new(wire::transfer_response_out(&response)))
    }

    async fn list_chunks(
        &self,
        request: Request<pb::ListChunksRequest>,
    ) -> Result<Response<pb::ListChunksResponse>, Status> {
        let (connection, message) = parts(request);
        let from = self.admission.admit(&connection, message.header.as_ref())?;
        let held_chunks = snapshot_in::held_chunks(&self.shared, from).await?.into();
        Ok(Response::new(pb::ListChunksResponse { held_chunks }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::InstallSnapshotRequest>>,
    ) -> Result<Response<pb::InstallSnapshotResponse>, Status> {
        let (connection, messages) = parts(request);
        let vote = snapshot_in::install(self, &connection, messages).await?;
        let (vote, start) = (Some(wire::vote_out(&vote)), self.shared.boot.ledger.own().number);
        Ok(Response::new(pb::InstallSnapshotResponse { vote, start }))
    }

    async fn fetch_snapshot(
        &self,
        request: Request<pb::FetchSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        let (connection, message) = parts(request);
        self.admission.admit(&connection, message.header.as_ref())?;
        let responses = snapshot_out::fetched(&self.shared, &message.held_chunks)?;
        Ok(Response::new(Box::pin(responses)))
    }

    async fn propose(
        &self,
        request: Request<pb::ProposeRequest>,
    ) -> Result<Response<pb::ProposeResponse>, Status> {
        let (connection, message) = parts(request);
        let from = self.admission.admit(&connection, message.header.as_ref())?;
        let response = match self.shared.check_forwarded(from, &message.batch) {
            Err(why) => {
                tracing::warn!(peer = from, why, "refused a forwarded batch");
                pb::ProposeResponse {
                    result: Some(pb::propose_response::Result::Refused(pb::Refused { why })),
                }
            }
            Ok(()) => {
                let deadline = Instant::now() + FORWARDED_PROPOSAL_TIMEOUT;
                let proposed = self.shared.propose_here(message.batch, deadline).await;
                // The sender waits until it has applied the batch itself.
                self.shared.links.flush(from);
                propose_response(proposed, self.shared.links.watermark())
            }
        };
        Ok(Response::new(response))
    }

    async fn await_durable(
        &self,
        request: Request<pb::AwaitDurableRequest>,
    ) -> Result<Response<pb::AwaitDurableResponse>, Status> {
        let (connection, message) = parts(request);
        let from = self.admission.admit(&connection, message.header.as_ref())?;
        use pb::await_durable_response::Result as Reply;
        let deadline = Instant::now() + FORWARDED_PROPOSAL_TIMEOUT;
        let acknowledged = self.shared.acknowledge_here(message.index, deadline).await;
        // The sender waits until it has applied the entry itself.
        self.shared.links.flush(from);
        let response = match acknowledged {
            Ok(reached) => {
                Reply::Reached(wire::reached_out(reached, self.shared.links.watermark()))
            }
            Err(GateError::NotLeader) => {
                Reply::NotLeader(pb::NotLeader { leader: self.shared.leader().unwrap_or(0) })
            }
            Err(GateError::Late) => return Err(Status::deadline_exceeded("not durable yet")),
        };
        Ok(Response::new(pb::AwaitDurableResponse { result: Some(response) }))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexResponse>, Status> {
        let (connection, message) = parts(request);
        let from = self.admission.admit(&connection, message.header.as_ref())?;
        use pb::read_index_response::Result as Reply;
        let round = if message.can_wait { Round::Regular } else { Round::Immediate };
        let reader = if message.without_lease { Reader::Other } else { Reader::Lease };
        let response = match self.shared.read_index_for(from, reader, round).await {
            Some(index) => Reply::Index(index),
            None => Reply::NotLeader(pb::NotLeader { leader: self.shared.leader().unwrap_or(0) }),
        };
        Ok(Response::new(pb::ReadIndexResponse { result: Some(response) }))
    }

    async fn return_lease(
        &self,
        request: Request<pb::ReturnLeaseRequest>,
    ) -> Result<Response<pb::ReturnLeaseResponse>, Status> {
        let (connection, message) = parts(request);
        let from = self.admission.admit(&connection, message.header.as_ref())?;
        use pb::return_lease_response::Result as Reply;
        let response = match self.shared.accept_return(from, message.ticket) {
            Some(Receipt::Returned) => Reply::Returned(pb::LeaseReturned {}),
            Some(Receipt::Ticket(ticket)) => Reply::Ticket(ticket),
            None => Reply::NotLeader(pb::NotLeader { leader: self.shared.leader().unwrap_or(0) }),
        };
        Ok(Response::new(pb::ReturnLeaseResponse { result: Some(response) }))
    }

    async fn await_applied(
        &self,
        request: Request<pb::AwaitAppliedRequest>,
    ) -> Result<Response<pb::AwaitAppliedResponse>, Status> {
        let (connection, message) = parts(request);
        let from = self.admission.admit(&connection, message.header.as_ref())?;
        self.shared.links.take_watermark(from, message.watermark);
        let deadline = Instant::now() + AWAIT_APPLIED_TIMEOUT;
        match self.shared.wait_applied(message.index, deadline).await {
            Ok(()) => {
                let index = match message.without_sync {
                    // A later caller must not take an entry as visible whose keys are unusable.
                    true => {
                        let usable = self.shared.links.watermark().map(|mark| mark.index);
                        usable.or(self.shared.applied_index()).unwrap_or(0).max(message.index)
                    }
                    false => self.shared.sync_applied(message.index).await?,
                };
                Ok(Response::new(pb::AwaitAppliedResponse { index }))
            }
            Err(ReadError::Stopped) => Err(Status::unavailable("this node is stopping")),
            Err(_) => Err(Status::deadline_exceeded("not applied yet")),
        }
    }

    async fn await_everywhere(
        &self,
        request: Request<pb::AwaitEverywhereRequest>,
    ) -> Result<Response<pb::AwaitEverywhereResponse>, Status> {
        let (connection, message) = parts(request);
        self.admission.admit(&connection, message.header.as_ref())?;
        use pb::await_everywhere_response::Result as Reply;
        let deadline = Instant::now() + Duration::from_millis(message.timeout_ms.into());
        let response = match self.shared.barrier_on_leader(message.index, deadline).await {
            Some(laggards) => Reply::Laggards(pb::Laggards { nodes: laggards }),
            None => Reply::NotLeader(pb::NotLeader { leader: self.shared.leader().unwrap_or(0) }),
        };
        Ok(Response::new(pb::AwaitEverywhereResponse { result: Some(response) }))
    }
}

/// Splits a request into its connection info and its message.
fn parts<T>(request: Request<T>) -> (tonic::Extensions, T) {
    let (_, connection, message) = request.into_parts();
    (connection, message)
}
