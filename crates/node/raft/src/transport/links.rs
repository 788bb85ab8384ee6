//! The links to every peer. Those that are needed without delay are opened early and kept warm.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use twinkeep_core::clock::Clock;
use twinkeep_core::health::LinkFault;
use twinkeep_peer_proto::v1 as pb;

use super::hello::keep_warm;
use super::snapshot_out::{Sending, Transfer};
use super::{NodeIdentity, Peer, PeerInfo, Transport, probe, wire};
use crate::boot::Boot;
use crate::lease::{Grant, LastResponse};
use crate::replication::Replication;
use crate::resignation::Resignation;
use crate::returned_leases::ReturnedLeases;
use crate::roster::Roster;
use crate::timing::Timing;
use crate::types::Contact;

/// More than one TCP segment of a peer connection.
const PADDING_BYTES: usize = 1_400;

/// The links to all peers of this node.
pub(crate) struct PeerLinks {
    pub(super) me: NodeIdentity,
    pub(super) wire: Arc<dyn Transport>,
    pub(super) roster: Arc<Roster>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) boot: Arc<Boot>,
    replication: Arc<Replication>,
    pub(super) timing: Timing,
    is_padding: AtomicBool,
    /// Entries before this one are not sent any more.
    pub(super) first_sent: AtomicU64,
    peers: Mutex<BTreeMap<u64, Arc<Peer>>>,
    /// Computes the sync lease for a peer's next message. Unset until the node is assembled.
    pub(super) grants: OnceLock<Grants>,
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
        replication: Arc<Replication>,
        timing: Timing,
    ) -> Arc<Self> {
        let (peers, grants) = (Mutex::default(), OnceLock::new());
        Arc::new(Self {
            me,
            wire,
            roster,
            clock,
            boot,
            replication,
            timing,
            is_padding: AtomicBool::new(false),
            first_sent: AtomicU64::new(0),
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

    /// Returns the watermark for an outgoing message.
    pub(crate) fn watermark(&self) -> Option<pb::Watermark> {
        self.replication.watermark().map(wire::watermark_out)
    }

    /// Accepts the watermark in a peer's message. The witness does not know what is durable.
    pub(crate) fn take_watermark(&self, from: u64, watermark: Option<pb::Watermark>) {
        if let Some(watermark) = watermark.filter(|_| self.roster.is_data(from)) {
            self.replication.change_usable(|usable| usable.announce(wire::watermark_in(watermark)));
        }
    }

    /// Sets whether heartbeats and pre-votes are padded. A link that drops large packets then fails
    /// for elections as it does for entries.
    pub(crate) fn set_padding(&self, is_on: bool) {
        self.is_padding.store(is_on, Ordering::Relaxed);
    }

    pub(super) fn padding(&self) -> Bytes {
        let len = if self.is_padding.load(Ordering::Relaxed) { PADDING_BYTES } else { 0 };
        Bytes::from_static(&probe::PADDING[..len])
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
            let peer = Arc::new(Peer::new(Arc::downgrade(self), node));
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

    /// Returns the call that sends a node a snapshot, if there is one.
    pub(crate) fn sending(&self, node: u64) -> Option<Arc<Sending>> {
        self.peers.lock().get(&node)?.transfer.lock().as_ref()?.1.upgrade()
    }

    /// Returns the last transfer to each node that may still be catching up.
    pub(crate) fn transfers(&self) -> BTreeMap<u64, Transfer> {
        let of = |peer: &Arc<Peer>| {
            let (index, call) = peer.transfer.lock().clone()?;
            Some((peer.node, Transfer { index, running: call.upgrade() }))
        };
        self.peers.lock().values().filter_map(of).collect()
    }

    /// Forgets a transfer that has ended.
    pub(crate) fn forget_transfer(&self, node: u64) {
        if let Some(peer) = self.peers.lock().get(&node) {
            peer.transfer.lock().take_if(|(_, call)| call.strong_count() == 0);
        }
    }

    /// Ends the running transfers. They resume with the newest snapshot.
    pub(crate) fn cancel_transfers(&self) {
        let running = self.transfers().into_values().filter_map(|transfer| transfer.running);
        running.for_each(|call| call.cancelled.cancel());
    }

    /// Ends each replication stream that needs an entry up to `index`, which is about to be purged.
    pub(crate) fn stop_sending(&self, index: u64) {
        self.first_sent.fetch_max(index + 1, Ordering::Relaxed);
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

    pub(super) fn address(&self, peer: &Peer) -> Option<String> {
        self.roster
            .seen_at(peer.node)
            .or_else(|| Some(self.roster.active(peer.node)?.placement.peer_address))
            .map(|address| address.to_string())
            .or_else(|| peer.contact.lock().as_ref().map(|contact| contact.address.clone()))
    }
}
