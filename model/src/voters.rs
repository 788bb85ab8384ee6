//! Voter changes on the given log: what the leader appends next, and what a follower accepts.
//!
//! All five nodes are members throughout. Those that do not vote are learners.

use std::collections::BTreeMap;

use twinkeep_core::id::Revision;
use twinkeep_core::membership::{MembershipApproval, MembershipRecord, Target};
use twinkeep_core::record::NodeRecord;
use twinkeep_core::topology::Standing;
use twinkeep_raft::decisions::{Rule, next_step, target_of, toward};
use twinkeep_raft::types::{Contact, Membership};
use twinkeep_testkit::records::node_record;

use crate::log::{Entry, Leader, Log, Voters};
use crate::nodes::{Node, Nodes};
use crate::require;

/// Returns the leader's next entry toward the recorded voters, as `node::reconcile` does.
pub(crate) fn next_entry(log: &Log) -> Option<Entry> {
    let (applied, latest) = (log.applied(), log.latest());
    let is_settled = (applied.voters, applied.approval) == (latest.voters, latest.approval);
    require(is_settled && log.has_applied_own_term())?;
    let current = membership(applied.voters);
    if let Some((leader, approved)) = applied.approval
        && leader == log.leader
        && applied.voters != Voters::only(approved)
    {
        let next = toward(&current, &target(approved))?;
        let sets = next.get_joint_config();
        let (old, new) = (Nodes::from_ids(sets.first()?), Nodes::from_ids(sets.last()?));
        return Some(Entry::Membership(leader, Voters { old, new }));
    }
    let records = Node::ALL.map(|node| {
        let standing = if applied.recorded.has(node) { Standing::Voter } else { Standing::Learner };
        (node.id(), NodeRecord { standing, ..node_record(node.id()) })
    });
    let matched = |id| Nodes::ALL.iter().find(|n| n.id() == id).map(|n| log.held(n).into());
    let step = next_step(&records.into(), &current, matched, log.last().into())?;
    Some(Entry::ApproveMembership(log.leader, Nodes::from_ids(&step.target(&current)?.voters)))
}

/// Returns whether a follower accepts a membership as its next entry. It first applies the
/// committed entries that it holds.
pub(crate) fn accepts(log: &Log, follower: Node, author: Leader, proposed: Voters) -> bool {
    let applied = log.state_at(log.held(follower).min(log.committed));
    let record = applied.approval.map(|(Leader { term, node }, voters)| {
        let approval =
            MembershipApproval { term: term.into(), leader: node.id(), target: target(voters) };
        MembershipRecord { approval: Some(approval), revision: Revision::FIRST }
    });
    Rule::Signed(record).approves(author.id(), &membership(applied.voters), &membership(proposed))
}

fn membership(voters: Voters) -> Membership {
    let mut sets = vec![voters.old.ids(), voters.new.ids()];
    sets.dedup();
    let nodes = BTreeMap::from(Node::ALL.map(|node| (node.id(), Contact::default())));
    Membership::new(sets, nodes).expect("every voter is a member")
}

fn target(voters: Nodes) -> Target {
    target_of(&membership(Voters::only(voters)))
}
