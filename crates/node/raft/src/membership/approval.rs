//! Decides which membership entries a signed approval covers (ADR 95).

use std::collections::BTreeMap;

use twinkeep_core::id::Revision;
use twinkeep_core::membership::{MembershipRecord, Target};
use twinkeep_core::record::{Record, rules};
use twinkeep_core::state::{Fault, Read};

use crate::types::{Contact, LeaderId, Membership};

/// What a state requires of the next membership entry.
pub enum Rule {
    /// The state is not initialized, or has not been migrated.
    Unsigned,
    /// The leader must commit an approval first. Holds the latest record.
    Signed(Option<MembershipRecord>),
}

impl Rule {
    /// Reads the rule from a point-in-time view.
    pub(crate) fn read(state: &(impl Read + ?Sized)) -> Result<Self, Fault> {
        if !rules(state)?.signs_membership() {
            return Ok(Self::Unsigned);
        }
        MembershipRecord::load(state, &()).map(Self::Signed)
    }

    /// Returns whether the cluster version was raised, and no leader has approved anything since.
    pub(crate) fn awaits_first_approval(&self) -> bool {
        matches!(self, Self::Signed(Some(MembershipRecord { approval: None, .. })))
    }

    /// Returns whether followers refuse a membership without an approval.
    pub(crate) fn is_enforced(&self) -> bool {
        matches!(self, Self::Signed(_)) && !self.awaits_first_approval()
    }

    /// Returns the revision that the next approval must expect.
    pub(crate) fn revision(&self) -> Option<Revision> {
        self.record().map(|record| record.revision)
    }

    /// Returns whether `proposed`, in an entry of `leader`, is the approved step after `applied`.
    pub fn approves(&self, leader: LeaderId, applied: &Membership, proposed: &Membership) -> bool {
        self.record().and_then(|record| record.approval.as_ref()).is_some_and(|approval| {
            (approval.term, approval.leader) == (leader.term, leader.node_id)
                && toward(applied, &approval.target).as_ref() == Some(proposed)
        })
    }

    fn record(&self) -> Option<&MembershipRecord> {
        match self {
            Self::Unsigned => None,
            Self::Signed(record) => record.as_ref(),
        }
    }
}

/// Returns the target of a membership: its nodes and its newest voter set.
pub fn target_of(membership: &Membership) -> Target {
    let nodes = membership.nodes().map(|(node, contact)| (*node, contact.address.clone()));
    let voters = membership.get_joint_config().last().cloned().unwrap_or_default();
    Target { voters, nodes: nodes.collect() }
}

/// Returns the next membership on the way to a target, or `None` if there is no valid one.
///
/// Consecutive memberships share a voter set, so their quorums intersect. New voters therefore take
/// two steps, the first of which is a joint membership (Ongaro and Ousterhout, section 6).
pub fn toward(current: &Membership, target: &Target) -> Option<Membership> {
    let (sets, voters) = (current.get_joint_config(), target.voters.clone());
    let sets =
        if sets.contains(&voters) { vec![voters] } else { vec![sets.last()?.clone(), voters] };
    let nodes = target.nodes.iter().map(|(node, address)| (*node, Contact::new(address)));
    let membership = Membership::new(sets, nodes.collect::<BTreeMap<_, _>>()).ok();
    membership.filter(|_| !target.voters.is_empty())
}
