//! Reconciles Raft's membership with the node records.
//!
//! Signed commands (`JoinNode`, `SetStandings`) decide which nodes belong to the cluster and which
//! vote; their `apply` checks zones and majorities. The leader, if it is a data node, then changes
//! Raft's membership to match the records, one step at a time: recorded nodes become learners,
//! learners recorded as voters are promoted once they have caught up, and removed nodes leave. So
//! any later leader finishes an interrupted change. Each step needs a signed [`approval`], so a
//! witness that leads cannot change the membership.

mod approval;

use std::collections::{BTreeMap, BTreeSet};

use twinkeep_core::membership::Target;
use twinkeep_core::record::NodeRecord;
use twinkeep_core::topology::Standing;

pub use self::approval::{Rule, target_of, toward};
use crate::types::{Contact, Membership};

/// Entries that a node may lack and still be promoted.
const PROMOTION_LAG_MAX: u64 = 1_000;

/// The next step from a membership toward the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Replicate to a node that has joined.
    AddLearner(u64, Contact),
    /// Let exactly these nodes vote. Additions and removals that the records ask for together are
    /// made together, through a joint membership.
    SetVoters(BTreeSet<u64>),
    /// Stop replicating to learners that were removed.
    RemoveLearners(BTreeSet<u64>),
    /// A node that is to be promoted has not caught up yet.
    AwaitCatchUp(u64),
}

impl Step {
    /// Returns the membership that the step leads to; `None` while a node has to catch up.
    pub fn target(self, current: &Membership) -> Option<Target> {
        let mut target = target_of(current);
        match self {
            Self::AddLearner(node, contact) => target.nodes.extend([(node, contact.address)]),
            // Removed voters stay as learners until the next step removes them.
            Self::SetVoters(voters) => target.voters = voters,
            Self::RemoveLearners(nodes) => target.nodes.retain(|node, _| !nodes.contains(node)),
            Self::AwaitCatchUp(_) => return None,
        }
        Some(target)
    }
}

/// Returns the next step, or `None` when the membership matches the records.
///
/// `matched` returns each node's match index, and `last_index` is the end of the leader's log.
pub fn next_step(
    records: &BTreeMap<u64, NodeRecord>,
    membership: &Membership,
    matched: impl Fn(u64) -> Option<u64>,
    last_index: u64,
) -> Option<Step> {
    let with = |standing: Standing| {
        records.values().filter(move |r| r.standing == standing).map(|r| r.id.get())
    };
    let members: BTreeSet<u64> = membership.nodes().map(|(node, _)| *node).collect();
    let new = records
        .values()
        .find(|record| record.standing != Standing::Removed && !members.contains(&record.id.get()));
    if let Some(record) = new {
        let contact = Contact::new(record.placement.peer_address.to_string());
        return Some(Step::AddLearner(record.id.get(), contact));
    }
    let wanted: BTreeSet<u64> = with(Standing::Voter).collect();
    // A joint membership that a failed leader left behind is resolved like any other difference.
    let is_wanted = membership.get_joint_config().as_slice() == [wanted.clone()];
    if !is_wanted && !wanted.is_empty() {
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let holds_log = |node: &u64| {
            matched(*node).is_some_and(|index| index + PROMOTION_LAG_MAX >= last_index)
        };
        let behind = wanted.difference(&voters).find(|node| !holds_log(node));
        return Some(behind.map_or(Step::SetVoters(wanted.clone()), |n| Step::AwaitCatchUp(*n)));
    }
    let gone: BTreeSet<u64> = with(Standing::Removed).filter(|n| members.contains(n)).collect();
    (!gone.is_empty()).then_some(Step::RemoveLearners(gone))
}

#[cfg(test)]
mod tests;
