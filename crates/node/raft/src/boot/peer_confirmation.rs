//! Peer confirmation: which peers a restarted node must hear from before it participates.
//!
//! After the loss of a zone and the witness, operators may have recovered the cluster from the
//! other zone as a new incarnation. If the lost side then restarts, it is a majority of the old
//! incarnation and would acknowledge writes alongside the recovered cluster (split brain). It
//! cannot detect the recovery, but it can detect that all of its nodes have restarted and so may
//! have missed one. A restarted node therefore participates only after it has heard from
//!
//! - data nodes in two zones, counting itself: then neither zone was abandoned; or
//! - a data node that already participates: by the same rule, that node has been running since all
//!   zones were last connected, or was confirmed by one that had.
//!
//! A witness counts as neither, because it returns together with the zone that it was lost with. If
//! only one zone has voting data nodes, no such split is possible. An operator who knows that the
//! cluster was not recovered can skip the check with a manual override.

use std::collections::BTreeSet;

use twinkeep_core::name::ZoneName;

/// The data nodes that this node has heard from since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PeerConfirmation {
    zones: BTreeSet<ZoneName>,
    has_participating_peer: bool,
}

impl PeerConfirmation {
    /// Starts with this node's own zone, if it is a data node.
    pub fn of(own_zone: Option<ZoneName>) -> Self {
        Self { zones: own_zone.into_iter().collect(), has_participating_peer: false }
    }

    /// Records a data node that has responded, and whether that node participates.
    pub fn record_peer(&mut self, zone: ZoneName, is_participating: bool) {
        self.zones.insert(zone);
        self.has_participating_peer |= is_participating;
    }

    /// Returns whether this node is confirmed. `zones` are the zones that have voting data nodes.
    pub fn is_satisfied(&self, zones: &BTreeSet<ZoneName>) -> bool {
        zones.len() < 2 || self.has_participating_peer || self.zones.len() > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone(name: &str) -> ZoneName {
        name.parse().unwrap()
    }

    fn two() -> BTreeSet<ZoneName> {
        [zone("a"), zone("b")].into()
    }

    #[test]
    fn restarted_peers_in_the_same_zone_do_not_confirm() {
        let mut confirmation = PeerConfirmation::of(Some(zone("a")));
        assert!(!confirmation.is_satisfied(&two()));
        confirmation.record_peer(zone("a"), false);
        assert!(!confirmation.is_satisfied(&two()));
        confirmation.record_peer(zone("b"), false);
        assert!(confirmation.is_satisfied(&two()));
    }

    #[test]
    fn witness_needs_both_zones_or_a_participating_data_node() {
        let mut confirmation = PeerConfirmation::of(None);
        confirmation.record_peer(zone("a"), false);
        assert!(!confirmation.is_satisfied(&two()), "the witness comes back with zone a");
        confirmation.record_peer(zone("a"), true);
        assert!(confirmation.is_satisfied(&two()));
        let mut confirmation = PeerConfirmation::of(None);
        confirmation.record_peer(zone("a"), false);
        confirmation.record_peer(zone("b"), false);
        assert!(confirmation.is_satisfied(&two()));
    }

    #[test]
    fn participating_peer_in_the_same_zone_confirms() {
        let mut confirmation = PeerConfirmation::of(Some(zone("a")));
        confirmation.record_peer(zone("a"), true);
        assert!(confirmation.is_satisfied(&two()));
    }

    #[test]
    fn cluster_with_data_in_one_zone_needs_no_peer_confirmation() {
        assert!(PeerConfirmation::of(Some(zone("a"))).is_satisfied(&[zone("a")].into()));
    }
}
