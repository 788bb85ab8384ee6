//! The cluster's nodes, according to the signed commands that this node has applied.
//!
//! TLS handshakes, peer messages and membership entries are all checked against the roster, so it
//! is kept in memory and reloaded whenever an applied entry changes a node record. A node that has
//! applied nothing yet knows only the *pinned* nodes: those that its join response named over a
//! trusted channel. A node learns from other data nodes which nodes joined while it was down or
//! unreachable ([`Roster::pin`]), because one of those may be the leader.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;
use twinkeep_core::id::{Incarnation, NodeId};
use twinkeep_core::record::{NodeRecord, Record};
use twinkeep_core::state::{Fault, Read};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_pki::PeerTrust;

use crate::address_book::AddressBook;
use crate::types::Membership;

/// A node that is trusted before its record is known here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    /// The node.
    pub node: NodeId,
    /// The incarnation that its certificate names.
    pub incarnation: Incarnation,
    /// SHA-256 of its certificate's public key (SPKI DER).
    pub spki_sha256: [u8; 32],
}

/// The nodes of the cluster.
#[derive(Debug)]
pub struct Roster {
    records: ArcSwap<BTreeMap<u64, NodeRecord>>,
    /// When this process first saw that a node was removed.
    removed: ArcSwap<BTreeMap<u64, Instant>>,
    pins: ArcSwap<Vec<Pin>>,
    genesis: NodeId,
    addresses: AddressBook,
}

impl Roster {
    /// Creates a roster that knows only `pins`. `genesis` is the node that initialized the cluster.
    #[must_use]
    pub fn new(genesis: NodeId, pins: Vec<Pin>) -> Arc<Self> {
        let (records, removed, addresses) = Default::default();
        Arc::new(Self { records, removed, pins: ArcSwap::from_pointee(pins), genesis, addresses })
    }

    /// Returns the addresses that nodes have announced.
    #[must_use]
    pub fn addresses(&self) -> &AddressBook {
        &self.addresses
    }

    /// Returns where to dial a node: the address in its vSwitch at which it was last seen, or else
    /// the recorded one.
    #[must_use]
    pub fn peer_address(&self, record: &NodeRecord) -> SocketAddr {
        let seen = self.addresses.peer_address(record.id.get());
        seen.filter(|address| record.placement.cidr.contains(&address.ip()))
            .unwrap_or(record.placement.peer_address)
    }

    /// Returns where a node was last seen, unless that is outside its recorded vSwitch.
    pub(crate) fn seen_at(&self, node: u64) -> Option<SocketAddr> {
        let (address, records) = (self.addresses.peer_address(node)?, self.records.load());
        records
            .get(&node)
            .is_none_or(|record| record.placement.cidr.contains(&address.ip()))
            .then_some(address)
    }

    /// Trusts the nodes that `sender` reports, each until its record is applied here. Only a
    /// recorded data node may report them, because the witness runs in a less trusted location.
    /// Existing records and pins are not changed.
    pub(crate) fn pin(&self, sender: u64, reported: &[Pin]) {
        if !self.is_data(sender) {
            return;
        }
        let records = self.records.load();
        self.pins.rcu(|pins| {
            let mut pins = pins.to_vec();
            for pin in reported.iter().filter(|pin| !records.contains_key(&pin.node.get())) {
                if !pins.iter().any(|known| known.node == pin.node) {
                    pins.push(pin.clone());
                }
            }
            pins
        });
    }

    /// Returns pins for all nodes that are not removed, for a peer that may lack their records.
    pub(crate) fn as_pins(&self) -> Vec<Pin> {
        let records = self.records.load();
        let active = records.values().filter(|record| record.standing != Standing::Removed);
        active
            .map(|record| Pin {
                node: record.id,
                incarnation: record.incarnation,
                spki_sha256: record.spki_sha256,
            })
            .collect()
    }

    /// Reads all node records again.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn refresh(&self, state: &(impl Read + ?Sized)) -> Result<(), Fault> {
        let records = NodeRecord::all(state)?;
        let (known, now) = (self.removed.load(), Instant::now());
        let removed = records.iter().filter(|record| record.standing == Standing::Removed);
        let removed = removed.map(|record| record.id.get());
        let removed = removed.map(|node| (node, known.get(&node).copied().unwrap_or(now)));
        self.removed.store(Arc::new(removed.collect()));
        let records = records.into_iter().map(|record| (record.id.get(), record)).collect();
        self.records.store(Arc::new(records));
        Ok(())
    }

    /// Returns for how long this process has known that a node was removed; `None` if it was not.
    #[must_use]
    pub fn removed_for(&self, node: u64) -> Option<Duration> {
        self.removed.load().get(&node).map(Instant::elapsed)
    }

    /// Returns when this process first saw that a node was removed; `None` if it was not.
    pub(crate) fn removed_at(&self, node: u64) -> Option<Instant> {
        self.removed.load().get(&node).copied()
    }

    /// Returns all records, removed nodes included.
    #[must_use]
    pub fn records(&self) -> Arc<BTreeMap<u64, NodeRecord>> {
        self.records.load_full()
    }

    /// Returns the record of a node that is not removed.
    #[must_use]
    pub fn active(&self, node: u64) -> Option<NodeRecord> {
        self.records.load().get(&node).filter(|r| r.standing != Standing::Removed).cloned()
    }

    /// Returns whether a node was removed.
    #[must_use]
    pub fn is_removed(&self, node: u64) -> bool {
        self.records.load().get(&node).is_some_and(|r| r.standing == Standing::Removed)
    }

    /// Returns whether a node is recorded as a learner.
    #[must_use]
    pub fn is_learner(&self, node: u64) -> bool {
        self.records.load().get(&node).is_some_and(|r| r.standing == Standing::Learner)
    }

    /// Returns whether a node is recorded as a voter.
    pub(crate) fn is_voter(&self, node: u64) -> bool {
        self.records.load().get(&node).is_some_and(|r| r.standing == Standing::Voter)
    }

    /// Returns whether messages from a node are accepted: it is recorded and not removed, or pinned
    /// and not yet recorded here.
    #[must_use]
    pub fn knows(&self, node: u64) -> bool {
        match self.records.load().get(&node) {
            Some(record) => record.standing != Standing::Removed,
            None => self.pins.load().iter().any(|pin| pin.node.get() == node),
        }
    }

    /// Returns whether a node is recorded as a data node and not removed.
    #[must_use]
    pub fn is_data(&self, node: u64) -> bool {
        self.active(node).is_some_and(|record| record.role == NodeRole::Data)
    }

    /// Returns the first node of a membership that no signed command has recorded, or that was
    /// removed. Nodes of the `present` memberships may stay until a change removes them.
    ///
    /// The cluster's first membership (`index` 0) is written before any command, so it may name the
    /// genesis node and no other.
    #[must_use]
    pub fn unrecorded(
        &self,
        index: u64,
        members: &Membership,
        present: &[Membership],
    ) -> Option<u64> {
        let records = self.records.load();
        let known = |node: u64| match records.get(&node) {
            Some(record) if record.standing != Standing::Removed => true,
            None if index == 0 => node == self.genesis.get(),
            _ => present.iter().any(|members| members.get_node(&node).is_some()),
        };
        members.nodes().map(|(node, _)| *node).find(|node| !known(*node))
    }
}

impl PeerTrust for Roster {
    fn trusts(&self, node: NodeId, incarnation: Incarnation, spki_sha256: &[u8; 32]) -> bool {
        match self.records.load().get(&node.get()) {
            Some(record) => {
                record.standing != Standing::Removed
                    && record.incarnation == incarnation
                    && record.spki_sha256 == *spki_sha256
            }
            None => {
                let pin = Pin { node, incarnation, spki_sha256: *spki_sha256 };
                self.pins.load().contains(&pin)
            }
        }
    }

    fn pins(&self, node: NodeId, incarnation: Incarnation, spki_sha256: &[u8; 32]) -> bool {
        self.trusts(node, incarnation, spki_sha256)
    }
}

#[cfg(test)]
mod tests;
