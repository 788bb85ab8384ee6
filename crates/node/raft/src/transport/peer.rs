//! The channels to one peer, and what goes with each Raft message to it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::Instant;
use twinkeep_core::id::NodeId;
use twinkeep_peer_proto::v1 as pb;
use twinkeep_peer_proto::v1::peer_service_client::PeerServiceClient;
use twinkeep_storage::snapshot::Snapshot;

use super::coalesce::Wakeup;
use super::probe::LinkHistory;
use super::round_trips::RoundTrips;
use super::snapshot_out::Sending;
use super::{Channel, InvalidAddress, PeerInfo, PeerLinks, Purpose, wire};
use crate::boot::RejectedResponse;
use crate::codec::Malformed;
use crate::config::MESSAGE_BYTES_MAX;
use crate::lease::LastResponse;
use crate::timing::LEARNER_HEARTBEAT;
use crate::types::{Contact, LogId, TypeConfig, Vote};

/// The channels to one peer.
#[derive(Default)]
pub(crate) struct Peer {
    pub(super) links: Weak<PeerLinks>,
    pub(super) node: u64,
    pub(super) contact: Mutex<Option<Contact>>,
    pub(super) channels: Mutex<[Option<Dialled>; 4]>,
    pub(super) reading: Mutex<Option<PeerInfo>>,
    pub(super) round_trips: Mutex<RoundTrips>,
    pub(super) history: Mutex<LinkHistory>,
    /// Its last response to this node as leader.
    response: Mutex<Option<LastResponse>>,
    /// When the newest heartbeat that it has acknowledged was sent.
    heartbeat: Mutex<Option<Instant>>,
    /// Flushes the newest replication session.
    wakeup: Mutex<Arc<Wakeup>>,
    /// The last entry of the last snapshot for it, until it has caught up, and the call that sends
    /// it.
    pub(super) transfer: Mutex<Option<(u64, Weak<Sending>)>>,
}

/// A channel, and the address that it was created with.
pub(super) struct Dialled {
    address: String,
    channel: Channel,
}

/// A peer that cannot be called.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoChannel {
    #[error("no address of node {0} is known")]
    NoAddress(u64),
    #[error(transparent)]
    InvalidAddress(#[from] InvalidAddress),
    #[error("this node is stopping")]
    Stopping,
}

impl Peer {
    pub(super) fn new(links: Weak<PeerLinks>, node: u64) -> Self {
        Self { links, node, ..Self::default() }
    }

    /// Returns a client over the channel for `purpose`, and the request header.
    pub(crate) fn client(
        &self,
        purpose: Purpose,
    ) -> Result<(PeerServiceClient<Channel>, pb::Header), NoChannel> {
        let links = self.links.upgrade().ok_or(NoChannel::Stopping)?;
        let address = links.address(self).ok_or(NoChannel::NoAddress(self.node))?;
        let channel = self.channel(&links, purpose, address)?;
        let client = PeerServiceClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Ok((client, links.me.header(self.node)))
    }

    /// Sends pending updates to the peer at once.
    pub(super) fn flush(&self) {
        self.wakeup.lock().flush();
    }

    /// Returns the [`Wakeup`] for a new replication session, which replaces the previous session's.
    pub(super) fn begin_session(&self) -> Arc<Wakeup> {
        let wakeup = Arc::default();
        *self.wakeup.lock() = Arc::clone(&wakeup);
        wakeup
    }

    /// Records that a snapshot is being sent, until the result is dropped.
    pub(super) fn begin_snapshot(&self, snapshot: Arc<Snapshot>) -> Arc<Sending> {
        let (index, sending) = (snapshot.manifest().index(), Arc::new(Sending::new(snapshot)));
        *self.transfer.lock() = Some((index, Arc::downgrade(&sending)));
        sending
    }

    /// Tells whether a request needs entries that must be purged now.
    pub(super) fn is_too_far_behind(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let Some((first, links)) = request.entries.first().zip(self.links.upgrade()) else {
            return false;
        };
        first.log_id.index < links.first_sent.load(Ordering::Relaxed)
    }

    /// Returns the peer's id.
    pub(crate) fn node(&self) -> u64 {
        self.node
    }

    /// Returns whether the peer is recorded as a learner.
    pub(super) fn is_learner(&self) -> bool {
        self.links.upgrade().is_some_and(|links| links.roster.is_learner(self.node))
    }

    /// Returns whether the peer must get the next heartbeat. A voter gets all of them, and so does
    /// a learner that does not respond.
    pub(super) fn needs_heartbeat(&self) -> bool {
        let acked = *self.heartbeat.lock();
        !self.is_learner() || acked.is_none_or(|sent| sent.elapsed() >= LEARNER_HEARTBEAT)
    }

    /// Returns whether either end is a learner. No election or transfer waits for such channels.
    pub(super) fn has_learner_at_an_end(&self) -> bool {
        let Some(links) = self.links.upgrade() else { return false };
        [self.node, links.me.node.get()].into_iter().any(|node| links.roster.is_learner(node))
    }

    /// Returns the header for a Raft message, which includes the starts that this node knows.
    pub(super) fn raft_header(&self) -> Result<pb::Header, NoChannel> {
        let links = self.links.upgrade().ok_or(NoChannel::Stopping)?;
        let starts = links.boot.ledger.encoded_starts();
        Ok(pb::Header { starts, ..links.me.header(self.node) })
    }

    /// Returns the acknowledgements under the leadership `vote`, to send with a heartbeat.
    pub(super) fn acknowledged(&self, vote: &Vote) -> Vec<pb::Acknowledged> {
        let Some(links) = self.links.upgrade() else { return Vec::new() };
        let counted = links.boot.acknowledged_under(vote);
        counted.iter().map(|(node, known)| wire::acknowledged_out(*node, known)).collect()
    }

    /// Raises a request's commit index to the last entry that this node knows to be committed.
    ///
    /// openraft starts each leadership without a commit index, until an entry of its own term
    /// commits. A peer must apply a membership's approval before it accepts that membership, so
    /// it would be stuck. If the quorum needed that peer, nothing would ever commit again.
    pub(super) fn raise_leader_commit(&self, request: &mut AppendEntriesRequest<TypeConfig>) {
        let known =
            self.links.upgrade().and_then(|links| links.boot.committed_under(&request.vote));
        request.leader_commit = request.leader_commit.max(known);
    }

    /// Returns the nodes without a freshness lease, to send with a transfer of the leadership
    /// `vote`.
    pub(super) fn hand_over_returned_leases(&self, vote: &Vote) -> Vec<u64> {
        let Some(links) = self.links.upgrade() else { return Vec::new() };
        // Until this leader has committed an entry, another node can win the same term and grant
        // leases.
        match links.boot.committed_under(vote) {
            Some(committed) if committed.leader_id == vote.leader_id => {
                links.returned_leases.hand_over(vote.leader_id.term)
            }
            _ => Vec::new(),
        }
    }

    /// Returns whether the leadership `vote` has resigned, or is silent for lack of a majority.
    pub(super) fn is_silent(&self, vote: &Vote) -> bool {
        self.links.upgrade().is_some_and(|links| links.resignation.is_silent(vote.leader_id.term))
    }

    /// Fails during the silent phases of a halted leadership.
    pub(super) fn check_may_send(&self, vote: &Vote) -> Result<(), RejectedResponse> {
        self.links.upgrade().map_or(Ok(()), |links| links.boot.ledger.check_may_send(vote))
    }

    /// Validates and records a response in the ledger. It must come from the peer's known start.
    pub(super) fn count(
        &self,
        start: u64,
        vote: &Vote,
        held: Option<Option<LogId>>,
    ) -> Result<(), RejectedResponse> {
        let Some(links) = self.links.upgrade() else { return Ok(()) };
        links.boot.ledger.count(self.node, start, vote, held)
    }

    /// Merges the starts that the peer returned when it refused a message.
    pub(super) fn merge_starts(&self, reported: &[u8]) -> Result<(), Malformed> {
        let Some(links) = self.links.upgrade() else { return Ok(()) };
        links.boot.note_starts(&wire::starts_in(reported)?);
        Ok(())
    }

    /// Records that the peer responded to a Raft message, with its clock reading.
    pub(super) fn note_response(&self, clock_ms: u64) {
        let response = LastResponse { clock: Duration::from_millis(clock_ms), at: Instant::now() };
        *self.response.lock() = Some(response);
    }

    /// Records that the peer acknowledged a heartbeat as a follower, and when that heartbeat was
    /// sent.
    pub(super) fn note_heartbeat(&self, sent: Instant) {
        *self.heartbeat.lock() = Some(sent);
    }

    /// Encodes entries or a heartbeat, with the sync lease and the watermark.
    pub(super) fn append_message(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<pb::AppendEntriesRequest, NoChannel> {
        let links = self.links.upgrade().ok_or(NoChannel::Stopping)?;
        let response = *self.response.lock();
        let lease = links.grants.get().zip(response).and_then(|(grant, r)| grant(self.node, &r));
        Ok(wire::append_out(self.raft_header()?, request, lease, links.watermark()))
    }

    /// Returns the padding for a heartbeat or a pre-vote.
    pub(super) fn padding(&self) -> Bytes {
        self.links.upgrade().map(|links| links.padding()).unwrap_or_default()
    }

    /// Returns whether the peer refuses this node's certificate.
    pub(crate) async fn is_refused_in_handshake(&self) -> bool {
        let Some(links) = self.links.upgrade() else { return false };
        match NodeId::new(self.node).ok().zip(links.address(self)) {
            Some((node, address)) => links.wire.is_refused(node, &address).await,
            None => false,
        }
    }

    fn channel(
        &self,
        links: &PeerLinks,
        purpose: Purpose,
        address: String,
    ) -> Result<Channel, NoChannel> {
        let mut channels = self.channels.lock();
        let slot = &mut channels[purpose as usize];
        if let Some(dialled) = slot
            && dialled.address == address
        {
            return Ok(dialled.channel.clone());
        }
        let node = NodeId::new(self.node).map_err(|_| NoChannel::NoAddress(self.node))?;
        let channel = links.wire.channel(node, &address)?;
        *slot = Some(Dialled { address, channel: channel.clone() });
        Ok(channel)
    }
}
