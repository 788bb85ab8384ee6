//! openraft's calls, sent over the peer's channels.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status, Streaming};
use twinkeep_peer_proto::v1 as pb;

use super::cancellation::{CancelGuard, Cancellable};
use super::coalesce::{self, Coalescing};
use super::peer::NoChannel;
use super::{Peer, PeerLinks, Purpose, snapshot_out, wire};
use crate::boot::RejectedResponse;
use crate::codec::Malformed;
use crate::snapshot::{Snapshot, SnapshotData};
use crate::timing::SILENCE_MAX;
use crate::types::{Contact, TypeConfig, Vote};

type Error = RPCError<TypeConfig>;

/// How long a peer may take to respond to entries on an open stream, including its sync.
///
/// Keep-alive detects dead connections much sooner; this detects a peer that is alive but stuck.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a voter may take to sync its vote. Waiting costs nothing: the next campaign does not
/// depend on it.
const VOTE_TIMEOUT: Duration = Duration::from_secs(30);

impl coalesce::Request for AppendEntriesRequest<TypeConfig> {
    fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }
}

/// Creates the clients that openraft asks for.
pub(crate) struct Network {
    pub(crate) links: Arc<PeerLinks>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &Contact) -> Client {
        Client::new(&self.links, target, node, Purpose::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Contact) -> Client {
        Client::new(&self.links, target, node, Purpose::Votes)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Contact) -> Client {
        Client::new(&self.links, target, node, Purpose::Snapshots)
    }
}

/// Calls to one peer. Votes and transfers always use the vote channel.
pub(crate) struct Client {
    me: u64,
    peer: Arc<Peer>,
    purpose: Purpose,
}

impl Client {
    fn new(links: &Arc<PeerLinks>, target: u64, node: &Contact, purpose: Purpose) -> Self {
        let me = links.me.node.get();
        Self { me, peer: links.peer(target, Some(node)), purpose }
    }

    /// Runs a call under a deadline.
    async fn within<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Error> {
        match timeout(limit, call).await {
            Ok(response) => response.map_err(|status| self.refused(status)),
            Err(_) => Err(self.late(action, limit)),
        }
    }

    /// Converts a refusal to an error, and merges the starts that an `ABORTED` status carries.
    fn refused(&self, status: Status) -> Error {
        if status.code() == Code::Aborted
            && let Err(error) = self.peer.merge_starts(status.details())
        {
            return error.into();
        }
        rpc_error(status)
    }

    /// Fails while the leadership `vote` must be silent, so that the voters elect another leader.
    fn check_may_send(&self, vote: &Vote) -> Result<(), Error> {
        if self.peer.is_silent(vote) {
            return Err(Unreachable::from_string("this leader is silent").into());
        }
        Ok(self.peer.check_may_send(vote)?)
    }

    fn late(&self, action: RPCTypes, timeout: Duration) -> Error {
        Timeout { action, id: self.me, target: self.peer.node, timeout }.into()
    }

    async fn ask_vote(
        &self,
        kind: pb::VoteKind,
        request: VoteRequest<TypeConfig>,
        limit: Duration,
    ) -> Result<VoteResponse<TypeConfig>, Error> {
        let (mut client, _) = self.peer.client(Purpose::Votes)?;
        let header = self.peer.raft_header()?;
        let mut message = wire::vote_request_out(header, kind, &request);
        if kind == pb::VoteKind::PreVote {
            message.padding = self.peer.padding();
        }
        let call = client.request_vote(message);
        let response = self.within(RPCTypes::Vote, limit, call).await?.into_inner();
        let start = response.start;
        self.peer.count(start, &request.vote, None)?;
        let response = wire::vote_response_in(response)?;
        self.check_vote(&request.vote, &response.vote)?;
        Ok(response)
    }

    /// Rejects a response that claims that this node has since been elected: openraft would become
    /// leader on that claim alone. This node counts its own votes, so no peer can know of its
    /// election first.
    fn check_vote(&self, sent: &Vote, theirs: &Vote) -> Result<(), Error> {
        let names_me = theirs.committed && theirs.leader_id.node_id == self.me;
        let is_newer = (theirs.leader_id.term, true) > (sent.leader_id.term, sent.committed);
        if names_me && is_newer {
            return Err(network_error("a response falsely names this node as the leader"));
        }
        Ok(())
    }

    /// Streams requests and returns their responses in order, each once its entries are on the
    /// peer's disk.
    ///
    /// The first request is taken before the peer is called. openraft backs off inside its request
    /// stream, so a failure that takes no request would be retried at once, forever.
    fn append_session<S>(&self, input: S) -> BoxStream<'_, Result<AppendResult<TypeConfig>, Error>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let session = Session::Waiting(input);
        Box::pin(futures::stream::try_unfold(session, move |session| async move {
            let mut open = match session {
                Session::Open(open) => open,
                Session::Waiting(mut input) => {
                    let Some(first) = input.next().await else { return Ok(None) };
                    if self.peer.is_too_far_behind(&first) {
                        // Only an error makes openraft switch to a snapshot.
                        return Err(network_error("the entries that the node needs are purged"));
                    }
                    let vote = first.vote;
                    let peer = Arc::clone(&self.peer);
                    let wakeup = peer.begin_session();
                    let rest = Coalescing::new(input, move || peer.is_learner(), wakeup);
                    let input = futures::stream::once(std::future::ready(first)).chain(rest);
                    self.open_session(vote, input).await?
                }
            };
            let response = self.next_response(&mut open).await?;
            Ok(response.map(|response| (response, Session::Open(open))))
        }))
    }

    async fn open_session<S>(&self, vote: Vote, input: S) -> Result<OpenSession, Error>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        self.check_may_send(&vote)?;
        let (mut client, _) = self.peer.client(Purpose::Entries)?;
        let sent = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&sent);
        let peer = Arc::clone(&self.peer);
        // Ends when this node is stopping or must be silent, or when the peer needs a snapshot.
        let requests = input.scan((), move |(), mut request| {
            counter.fetch_add(1, Ordering::Relaxed);
            peer.raise_leader_commit(&mut request);
            let may_send = !peer.is_silent(&vote) && !peer.is_too_far_behind(&request);
            std::future::ready(peer.append_message(&request).ok().filter(|_| may_send))
        });
        let (requests, guard) = Cancellable::new(requests);
        let call = client.stream_append(requests);
        let responses = self.within(RPCTypes::AppendEntries, SILENCE_MAX, call).await?.into_inner();
        Ok(OpenSession { vote, responses, sent, responded: 0, _guard: guard })
    }

    /// Validates a response to entries or to a heartbeat.
    fn accept_response(
        &self,
        vote: &Vote,
        response: pb::AppendEntriesResponse,
    ) -> Result<AppendResult<TypeConfig>, Error> {
        let (start, clock_ms) = (response.start, response.clock_ms);
        let response = wire::append_response_in(response)?;
        if let Err(AppendError::HigherVote(theirs)) = &response {
            self.check_vote(vote, theirs)?;
        }
        self.peer.count(start, vote, response.as_ref().ok().copied())?;
        self.peer.note_response(clock_ms);
        Ok(response)
    }

    /// Waits for a response; `None` at the end of the session. The timeout applies only while a
    /// request is in flight.
    async fn next_response(
        &self,
        open: &mut OpenSession,
    ) -> Result<Option<AppendResult<TypeConfig>>, Error> {
        loop {
            tokio::select! {
                response = open.responses.message() => {
                    let response = response.map_err(|status| self.refused(status))?;
                    let Some(response) = response else { return Ok(None) };
                    open.responded += 1;
                    return self.accept_response(&open.vote, response).map(Some);
                }
                () = sleep(RESPONSE_TIMEOUT) => {
                    if open.sent.load(Ordering::Relaxed) > open.responded {
                        return Err(self.late(RPCTypes::AppendEntries, RESPONSE_TIMEOUT));
                    }
                }
            }
        }
    }
}

/// A replication stream to a peer, before and after the call is opened.
#[expect(clippy::large_enum_variant, reason = "one lives on the stack per replication stream")]
enum Session<S> {
    Waiting(S),
    Open(OpenSession),
}

struct OpenSession {
    /// The leader's vote.
    vote: Vote,
    responses: Streaming<pb::AppendEntriesResponse>,
    /// Requests sent.
    sent: Arc<AtomicU64>,
    /// Responses received.
    responded: u64,
    _guard: CancelGuard,
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, Error> {
        self.check_may_send(&request.vote)?;
        self.peer.raise_leader_commit(&mut request);
        let sent = Instant::now();
        let (mut client, _) = self.peer.client(self.purpose)?;
        let mut message = self.peer.append_message(&request)?;
        if request.entries.is_empty() {
            message.acknowledged = self.peer.acknowledged(&request.vote);
            message.padding = self.peer.padding();
        }
        let call = client.append_entries(message);
        let response = self.within(RPCTypes::AppendEntries, SILENCE_MAX, call).await?;
        let response = self.accept_response(&request.vote, response.into_inner())?;
        match &response {
            Err(AppendError::Conflict { log_id, .. }) if request.prev_log_id != Some(*log_id) => {
                return Err(network_error("a conflict at an unexpected log id"));
            }
            Ok(_) | Err(AppendError::Conflict { .. }) => self.peer.note_heartbeat(sent),
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(response)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, Error>>, Error>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        match self.purpose {
            Purpose::Entries => {
                let responses = self.append_session(input);
                Box::pin(async { Ok(responses) })
            }
            // A skipped heartbeat gets no fabricated response: openraft treats it as lost.
            Purpose::Votes if !self.peer.needs_heartbeat() => {
                Box::pin(async { Ok(futures::stream::empty().boxed()) })
            }
            Purpose::Votes | Purpose::Snapshots | Purpose::Probes => {
                stream_append_sequential(self, input, option)
            }
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Error> {
        self.ask_vote(pb::VoteKind::Vote, request, VOTE_TIMEOUT).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Error> {
        self.ask_vote(pb::VoteKind::PreVote, request, SILENCE_MAX).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.check_may_send(&vote)?;
        let (client, _) = self.peer.client(Purpose::Snapshots).map_err(Error::from)?;
        let header = self.peer.raft_header().map_err(Error::from)?;
        let limit = option.soft_ttl();
        let held = snapshot.meta.last_log_id;
        let Some(stored) = snapshot.snapshot.stored().cloned() else {
            return Err(network_error("there is no snapshot to send").into());
        };
        let sending = self.peer.begin_snapshot(stored);
        let send = snapshot_out::install(client, header, vote, &sending, limit);
        let response = tokio::select! {
            closed = cancel => return Err(closed.into()),
            () = sending.cancelled.cancelled() => {
                return Err(network_error("the snapshot must be erased").into());
            }
            response = send => response,
        };
        let response = match response {
            Ok(response) => response,
            Err(snapshot_out::Failure::Late) => {
                return Err(self.late(RPCTypes::InstallSnapshot, limit).into());
            }
            Err(snapshot_out::Failure::Refused(status)) => return Err(self.refused(status).into()),
        };
        let theirs = wire::vote_in(response.vote).map_err(Error::from)?;
        self.check_vote(&vote, &theirs)?;
        let held = (theirs == vote).then_some(held);
        self.peer.count(response.start, &vote, held).map_err(Error::from)?;
        Ok(SnapshotResponse::new(theirs))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Error> {
        let (mut client, _) = self.peer.client(Purpose::Votes)?;
        let header = self.peer.raft_header()?;
        let returned_leases = self.peer.hand_over_returned_leases(request.from_leader());
        let call = client.transfer_leader(wire::transfer_out(header, &request, returned_leases));
        let response = self.within(RPCTypes::TransferLeader, SILENCE_MAX, call).await?;
        Ok(wire::transfer_response_in(response.into_inner(), &request)?)
    }
}

/// Classifies a failure: openraft backs off after `Unreachable`, and retries at once after
/// `Network`.
fn rpc_error(status: Status) -> Error {
    match status.code() {
        Code::Unavailable
        // An immediate retry would get the same refusal.
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::FailedPrecondition
        | Code::InvalidArgument
        | Code::ResourceExhausted
        | Code::Unimplemented => Unreachable::from_string(status).into(),
        _ => NetworkError::from_string(status).into(),
    }
}

fn network_error(why: &'static str) -> Error {
    NetworkError::from_string(why).into()
}

impl From<NoChannel> for Error {
    fn from(error: NoChannel) -> Self {
        Unreachable::new(&error).into()
    }
}

impl From<RejectedResponse> for Error {
    fn from(error: RejectedResponse) -> Self {
        Unreachable::new(&error).into()
    }
}

impl From<Malformed> for Error {
    fn from(error: Malformed) -> Self {
        NetworkError::new(&error).into()
    }
}

#[cfg(test)]
mod tests;
