//! The input of the verdict. A node's status and its diagnosis each have all of it.

use std::collections::BTreeSet;

use twinkeep_core::health::{NodeReadiness, Survey, Voter};

use crate::mode::Mode;

/// A cluster, as the nodes that responded describe it.
#[derive(Debug, Clone)]
pub struct Observed<'a> {
    /// All members.
    pub members: Vec<Member>,
    /// What the nodes' probes and progress show.
    pub survey: &'a Survey,
    /// Whether a node that responded knows a leader.
    pub has_leader: bool,
    /// Whether all members are in one zone by design.
    pub is_single_zone: bool,
    /// The zone that has a majority of the voters by design, because there is no third site.
    pub majority_zone: Option<&'a str>,
    /// The replication mode.
    pub mode: Mode,
    /// When the mode began; `None` before the first change.
    pub mode_since: Option<&'a str>,
}

/// A member.
#[derive(Debug, Clone)]
pub struct Member {
    /// The node id.
    pub id: u64,
    /// The id and the name, for messages.
    pub label: String,
    /// The zone that the node is located in.
    pub zone: String,
    /// Whether the node is a witness.
    pub is_witness: bool,
    /// Whether quorums count its vote.
    pub is_voter: bool,
    /// Whether it was promoted, but does not vote yet.
    pub is_promotion_pending: bool,
    /// Whether callers or its peers can reach the node; `None` if unknown.
    pub is_up: Option<bool>,
    /// `None` for a witness, and for a node that did not respond.
    pub own: Option<OwnState>,
}

/// What a data node reports about itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct OwnState {
    /// What decides the node's `/readyz`.
    pub readiness: NodeReadiness,
    /// Whether it has been stale for longer than every grace period. It then uses no key, but stays
    /// ready, so that a lost quorum does not remove every node from a load balancer.
    pub has_grace_ended: bool,
}

impl OwnState {
    /// Whether the node completes calls that use keys.
    #[must_use]
    pub fn uses_keys(self) -> bool {
        self.readiness.is_ready() && !self.has_grace_ended
    }
}

impl Member {
    pub(super) fn uses_keys(&self) -> bool {
        self.own.is_some_and(OwnState::uses_keys)
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.reports(|own| own.is_sealed)
    }

    /// Whether the node responded, and reported this.
    pub(super) fn reports(&self, what: fn(NodeReadiness) -> bool) -> bool {
        self.own.is_some_and(|own| what(own.readiness))
    }
}

impl Observed<'_> {
    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|node| node.is_voter)
    }

    /// Returns the zones of the chosen members, by name.
    pub(super) fn zones_of(&self, chosen: impl Fn(&Member) -> bool) -> Vec<&str> {
        let zones = self.members.iter().filter(|node| chosen(node)).map(|node| &*node.zone);
        Vec::from_iter(BTreeSet::from_iter(zones))
    }

    /// Whether the voters outside a zone are a majority with working disks and links.
    pub(super) fn has_majority_without(&self, zone: &str) -> bool {
        // A witness that nobody knows about counts as up. The summary lists it as unknown.
        let is_left = |node: &&Member| node.zone != zone && node.is_up.unwrap_or(node.is_witness);
        let voter = |node: &Member| Voter { id: node.id, can_lead: !node.is_witness };
        let left: Vec<_> = self.voters().filter(is_left).map(voter).collect();
        self.survey.slack(&left, self.voters().count()).is_some()
    }

    pub(super) fn zone_not_serving(&self) -> Option<&str> {
        // A node that only its peers reach may serve other callers.
        let may_serve =
            |node: &Member| node.own.map_or(node.is_up == Some(true), OwnState::uses_keys);
        let serving = self.zones_of(|node| !node.is_witness && may_serve(node));
        self.zones_of(|node| !node.is_witness).into_iter().find(|zone| !serving.contains(zone))
    }
}
