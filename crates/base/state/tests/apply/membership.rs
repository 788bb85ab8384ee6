//! Approvals of changes to the Raft membership.

use super::*;
use twinkeep_core::membership::{MembershipApproval, MembershipRecord, Target};

fn approve(voter: u64, expected: Option<Revision>) -> Command {
    let target = Target { voters: [voter].into(), nodes: [(voter, "host:1".into())].into() };
    let approval = Box::new(MembershipApproval { term: 1, leader: 1, target });
    Command::ApproveMembership { approval, expected }
}

fn raised() -> Node {
    let mut node = two_zones();
    let to = version::SIGNED_MEMBERSHIP;
    applied(&mut node, Command::RaiseVersion { to, expected: Revision::FIRST });
    node
}

#[test]
fn replayed_approval_does_not_replace_a_later_one() {
    let mut node = raised();
    let stored = |node: &Node| MembershipRecord::load(&node.state, &()).unwrap().unwrap().approval;
    assert_eq!(stored(&node), None);
    let first = approve(1, Some(Revision::FIRST));
    applied(&mut node, first.clone());
    applied(&mut node, approve(2, Revision::FIRST.next()));
    assert!(matches!(refusal(&mut node, first), Refusal::RevisionMismatch { .. }));
    assert_eq!(stored(&node).unwrap().target.voters, [2].into());
}

#[test]
fn approval_names_only_recorded_nodes() {
    let (mut node, expected) = (raised(), Some(Revision::FIRST));
    let unknown = Refusal::NoNode(NodeId::new(77).unwrap());
    assert_eq!(refusal(&mut node, approve(77, expected)), unknown);
    assert_eq!(refusal(&mut node, approve(0, expected)), Refusal::Malformed);
}
