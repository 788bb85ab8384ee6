//! The channels to every peer. Those that are needed without delay are opened early and kept warm.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::future::join_all;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tonic::Extensions;
use tonic::body::Body;
use tower::BoxError;
use tower::util::BoxCloneService;
use twinkeep_core::clock::Clock;
use twinkeep_core::health::{LinkFault, Report};
use twinkeep_core::id::NodeId;
use twinkeep_core::machine::Machine;
use twinkeep_core::record::ClusterVersion;
use twinkeep_core::timing::TimingProfile;
use twinkeep_peer_proto::v1 as pb;
use twinkeep_peer_proto::v1::peer_service_client::PeerServiceClient;

use super::coalesce::Wakeup;
use super::probe::{self, LinkHistory};
use super::round_trips::RoundTrips;
use super::{NodeIdentity, wire};
use crate::boot::{Boot, RejectedResponse};
use crate::codec::Malformed;
use crate::config::MESSAGE_BYTES_MAX;
use crate::lease::{Grant, LastResponse};
use crate::resignation::Resignation;
use crate::returned_leases::ReturnedLeases;
use crate::roster::Roster;
use crate::timing::{LEARNER_HEARTBEAT, Timing};
use crate::types::{Contact, LogId, TypeConfig, Vote};

/// The pauses between `Hello` calls on the channels that are kept warm. They vary, so that a peer
/// that is paused periodically is not always called while it runs.
const HELLO_INTERVALS_MS: [u64; 5] = [1000, 860, 940, 790, 900];
/// How soon a channel that failed is tried again.
const HELLO_RETRY: Duration = Duration::from_millis(200);

/// An address that cannot be dialled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid peer address")]
pub struct InvalidAddress(pub String);

/// A channel to a peer, as the generated client calls it.
pub type Channel = BoxCloneService<http::Request<Body>, http::Response<Body>, CallError>;

/// A call did not reach its peer, or the response did not come back.
#[derive(Debug, thiserror::Error)]
#[error("the connection to the peer failed")]
pub struct CallError(#[source] pub BoxError);

/// Creates and authenticates connections between nodes.
///
/// An implementation must authenticate both ends: a channel connects only to `node`, and `peer`
/// returns the owner of the connection's certificate. While a call is in flight, it must detect a
/// dead connection within [`Timing::dead_connection`].
pub trait Transport: Send + Sync + 'static {
    /// Returns a channel to a node. It connects on first use and reconnects after a failure.
    ///
    /// # Errors
    /// [`InvalidAddress`] when the address is malformed.
    fn channel(&self, node: NodeId, address: &str) -> Result<Channel, InvalidAddress>;

    /// Returns the node at the other end of an incoming connection; `None` if it is not
    /// authenticated.
    fn peer(&self, connection: &Extensions) -> Option<NodeId>;
}

/// What a channel is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Heartbeats, votes and transfers: small messages whose delay can cause an election.
    Votes = 0,
    /// Log entries and proposals.
    Entries = 1,
    /// Snapshots.
    Snapshots = 2,
    /// Padded calls that test the link.
    Probes = 3,
}

impl Purpose {
    /// The channels that are opened before they are needed. A snapshot can wait for its connection.
    const KEPT_WARM: [Self; 2] = [Self::Votes, Self::Entries];
}

/// A peer's last `Hello` response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// When the response arrived.
    pub at: Instant,
    /// The shortest round-trip time of the latest calls; zero until there are enough.
    pub round_trip: Duration,
    /// How far the peer's wall clock is ahead of ours, in milliseconds; half the round trip is
    /// taken off.
    pub clock_ahead_ms: i64,
    /// Our wall clock when the response arrived.
    pub own_unix_ms: u64,
    /// The last entry that it has applied.
    pub applied_index: Option<u64>,
    /// The newest snapshot that it can serve.
    pub snapshot: Option<LogId>,
    /// Version of its software.
    pub version: String,
    /// Whether it is sealed.
    pub is_sealed: bool,
    /// Whether it resigned as leader and has not proven itself since.
    pub is_on_probation: bool,
    /// The newest cluster version that its software understands.
    pub cluster_version_max: ClusterVersion,
    /// The timing profile that it started with.
    pub timing_profile: TimingProfile,
    /// Its disk and certificate status, if it reports one.
    pub machine: Option<Machine>,
    /// What it has [published](crate::Node::publish).
    pub report: bytes::Bytes,
    /// The results of its probes.
    pub health: Report,
}

impl PeerInfo {
    /// Accounts for a step of our wall clock since the reading. Otherwise a clock that has just
    /// jumped would seem confirmed by its peers until they are read again.
    fn adjusted(mut self, now_ms: u64) -> Self {
        const STEP_MS_MIN: u64 = 1_000;
        let elapsed_ms = u64::try_from(self.at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let step_ms =
            now_ms.wrapping_sub(self.own_unix_ms.saturating_add(elapsed_ms)).cast_signed();
        if step_ms.unsigned_abs() >= STEP_MS_MIN {
            self.clock_ahead_ms = self.clock_ahead_ms.saturating_sub(step_ms);
        }
        self
    }
}

/// The links to all peers of this node.
pub(crate) struct PeerLinks {
    pub(super) me: NodeIdentity,
    wire: Arc<dyn Transport>,
    roster: Arc<Roster>,
    clock: Arc<dyn Clock>,
    boot: Arc<Boot>,
    timing: Timing,
    peers: Mutex<BTreeMap<u64, Arc<Peer>>>,
    /// Computes the sync lease for a peer's next message. Unset until the node is assembled.
    grants: OnceLock<Grants>,
    /// Kept here because a leadership transfer carries them.
    pub(crate) returned_leases: ReturnedLeases,
    /// Kept here because it stops the leader's messages.
    pub(crate) resignation: Resignation,
}

/// Returns the sync lease for a peer, given its last response.
type Grants = Box<dyn Fn(u64, &LastResponse) -> Option<Grant> + Send + Sync>;

impl PeerLinks {
    pub(crate) fn new(
        me: NodeIdentity,
        wire: Arc<dyn Transport>,
        roster: Arc<Roster>,
        clock: Arc<dyn Clock>,
        boot: Arc<Boot>,
        timing: Timing,
    ) -> Arc<Self> {
        let (peers, grants) = (Mutex::default(), OnceLock::new());
        Arc::new(Self {
            me,
            wire,
            roster,
            clock,
            boot,
            timing,
            peers,
            grants,
            returned_leases: ReturnedLeases::new(),
            resignation: Resignation::default(),
        })
    }

    /// Sets the function that grants sync leases. Called once.
    pub(crate) fn grant_by(
        &self,
        grants: impl Fn(u64, &LastResponse) -> Option<Grant> + Send + Sync + 'static,
    ) {
        let is_first = self.grants.set(Box::new(grants)).is_ok();
        assert!(is_first, "a node is assembled once");
    }

    /// Sends further messages over new connections, which present this node's newest certificate.
    /// Peers check the certificate that a connection was opened with, and refuse its messages once
    /// that certificate has expired.
    pub(crate) fn redial(&self) {
        for peer in self.peers.lock().values() {
            *peer.channels.lock() = Default::default();
        }
    }

    /// Returns the channels to a node; `contact` is where to find it while it has no record.
    pub(crate) fn peer(self: &Arc<Self>, node: u64, contact: Option<&Contact>) -> Arc<Peer> {
        let mut peers = self.peers.lock();
        let peer = peers.entry(node).or_insert_with(|| {
            let peer = Arc::new(Peer {
                links: Arc::downgrade(self),
                node,
                contact: Mutex::default(),
                channels: Mutex::default(),
                reading: Mutex::default(),
                round_trips: Mutex::default(),
                history: Mutex::default(),
                response: Mutex::default(),
                heartbeat: Mutex::default(),
                wakeup: Mutex::default(),
                snapshot_call: Mutex::default(),
            });
            tokio::spawn(keep_warm(Arc::downgrade(&peer)));
            tokio::spawn(probe::run(Arc::downgrade(&peer), self.timing));
            peer
        });
        if let Some(contact) = contact {
            *peer.contact.lock() = Some(contact.clone());
        }
        Arc::clone(peer)
    }

    /// Sends pending updates to a node at once, if this node has a link to it.
    pub(crate) fn flush(&self, node: u64) {
        if let Some(peer) = self.peers.lock().get(&node) {
            peer.flush();
        }
    }

    /// Sends pending updates to all peers at once.
    pub(crate) fn flush_all(&self) {
        self.peers.lock().values().for_each(|peer| peer.flush());
    }

    /// Returns each peer's last `Hello` response.
    pub(crate) fn peer_infos(&self) -> BTreeMap<u64, PeerInfo> {
        let (peers, now_ms) = (self.peers.lock(), self.clock.unix_ms());
        peers
            .iter()
            .filter_map(|(node, peer)| Some((*node, peer.reading.lock().clone()?.adjusted(now_ms))))
            .collect()
    }

    /// Returns the peers that this node has trouble reaching.
    pub(crate) fn faults(&self) -> BTreeMap<u64, LinkFault> {
        let (peers, now) = (self.peers.lock(), Instant::now());
        let fault = |peer: &Arc<Peer>| Some((peer.node, peer.history.lock().fault(now)?));
        peers.values().filter_map(fault).collect()
    }

    /// Returns for how long the call that sends a node a snapshot has run, if there is one.
    pub(crate) fn snapshot_call_age(&self, node: u64) -> Option<Duration> {
        Some(self.peers.lock().get(&node)?.snapshot_call.lock().upgrade()?.elapsed())
    }

    /// Closes the channels to nodes that were removed.
    pub(crate) fn close_removed(&self) {
        self.peers.lock().retain(|node, peer| {
            let is_removed = self.roster.is_removed(*node);
            if is_removed {
                // The node learns of its removal from the pending entries.
                peer.flush();
            }
            !is_removed
        });
    }

    fn address(&self, peer: &Peer) -> Option<String> {
        self.roster
            .seen_at(peer.node)
            .or_else(|| Some(self.roster.active(peer.node)?.placement.peer_address))
            .map(|address| address.to_string())
            .or_else(|| peer.contact.lock().as_ref().map(|contact| contact.address.clone()))
    }
}

/// The channels to one peer.
pub(crate) struct Peer {
    links: Weak<PeerLinks>,
    pub(super) node: u64,
    contact: Mutex<Option<Contact>>,
    channels: Mutex<[Option<Dialled>; 4]>,
    reading: Mutex<Option<PeerInfo>>,
    round_trips: Mutex<RoundTrips>,
    pub(super) history: Mutex<LinkHistory>,
    /// Its last response to this node as leader.
    response: Mutex<Option<LastResponse>>,
    /// When the newest heartbeat that it has acknowledged was sent.
    heartbeat: Mutex<Option<Instant>>,
    /// Flushes the newest replication session.
    wakeup: Mutex<Arc<Wakeup>>,
    /// The start of the call that sends it a snapshot, for as long as that call runs.
    snapshot_call: Mutex<Weak<Instant>>,
}

/// A channel, and the address that it was created with.
struct Dialled {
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
    fn flush(&self) {
        self.wakeup.lock().flush();
    }

    /// Returns the [`Wakeup`] for a new replication session, which replaces the previous session's.
    pub(super) fn begin_session(&self) -> Arc<Wakeup> {
        let wakeup = Arc::default();
        *self.wakeup.lock() = Arc::clone(&wakeup);
        wakeup
    }

    /// Records that a snapshot is being sent, until the result is dropped.
    pub(super) fn begin_snapshot(&self) -> Arc<Instant> {
        let began = Arc::new(Instant::now());
        *self.snapshot_call.lock() = Arc::downgrade(&began);
        began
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

    /// Returns the lease that goes with the next message.
    pub(super) fn grant(&self) -> Option<Grant> {
        let response = (*self.response.lock())?;
        self.links.upgrade()?.grants.get()?(self.node, &response)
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

    /// Sends `Hello` over one channel and stores the response.
    pub(crate) async fn hello(
        &self,
        purpose: Purpose,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let (mut client, header) = self.client(purpose)?;
        let links = self.links.upgrade().ok_or(NoChannel::Stopping)?;
        let sent = Instant::now();
        let addresses = links.roster.addresses().announcement();
        let node_records = Some(links.roster.records().len() as u64);
        let (header, padding) = (Some(header), bytes::Bytes::new());
        let call = client.hello(pb::HelloRequest { header, addresses, node_records, padding });
        let response = timeout(links.timing.connect, call).await??.into_inner();
        let (at, now_ms) = (Instant::now(), links.clock.unix_ms());
        links.roster.pin(self.node, &wire::pins_in(response.pins)?);
        let travelled = u64::try_from((at - sent).as_millis() / 2).unwrap_or(u64::MAX);
        let theirs = response.unix_ms.saturating_add(travelled);
        let round_trip = self.round_trips.lock().add(at - sent);
        *self.reading.lock() = Some(PeerInfo {
            at,
            round_trip,
            clock_ahead_ms: theirs.cast_signed().saturating_sub(now_ms.cast_signed()),
            own_unix_ms: now_ms,
            applied_index: response.applied_index,
            snapshot: response.snapshot.map(wire::log_id_in).transpose()?,
            version: response.version,
            is_sealed: response.sealed,
            is_on_probation: response.on_probation,
            cluster_version_max: ClusterVersion(response.cluster_version_max),
            timing_profile: response.timing_profile.parse().unwrap_or_default(),
            machine: response.machine.map(wire::machine_in),
            report: response.report,
            health: response.health.map(wire::health_in).unwrap_or_default(),
        });
        Ok(())
    }
}

/// Opens a peer's warm channels, and keeps them open until the peer is dropped.
async fn keep_warm(peer: Weak<Peer>) {
    // Whether the last round succeeded on every channel; `None` before the first round.
    let mut reached = None;
    let (mut channels, mut intervals_ms) = (Purpose::KEPT_WARM, HELLO_INTERVALS_MS);
    while let Some(peer) = peer.upgrade() {
        // Every node sends `Hello` to every other, which is quadratic, so a learner's channels
        // alternate.
        channels.rotate_left(1);
        let alternate = reached == Some(true) && peer.has_learner_at_an_end();
        let due = if alternate { &channels[..1] } else { &channels[..] };
        let results = join_all(due.iter().map(|purpose| peer.hello(*purpose))).await;
        let failure = results.into_iter().find_map(Result::err);
        peer.history.lock().note_round(failure.is_none(), Instant::now());
        let node = peer.node;
        drop(peer);
        match &failure {
            Some(error) if reached != Some(false) => {
                tracing::warn!(peer = node, %error, "peer cannot be reached");
            }
            None if reached == Some(false) => {
                tracing::info!(peer = node, "peer is reachable again")
            }
            _ => {}
        }
        let pause = match failure {
            Some(_) => HELLO_RETRY,
            // This round included connection setup, so measure the round-trip time again at once.
            None if reached != Some(true) => Duration::ZERO,
            None => {
                intervals_ms.rotate_left(1);
                Duration::from_millis(intervals_ms[0])
            }
        };
        reached = Some(failure.is_none());
        sleep(pause).await;
    }
}
