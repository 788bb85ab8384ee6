//! Clusters in one zone, and the names of nodes.

use twinkeep_core::topology::{NodeNames, is_single_zone};

use super::*;

fn raise(cluster: &mut Node) {
    applied(cluster, Command::RaiseVersion { to: version::SIZES, expected: Revision::FIRST });
}

#[test]
fn one_zone_may_have_all_voters_but_not_most_of_them() {
    let mut cluster = Node::initialized();
    for (id, zone, host) in [(2, "a", 2), (3, "a", 3), (4, "b", 1)] {
        admitted_and_joined(
            &mut cluster,
            &record(id, NodeRole::Data, zone, host, Standing::Learner),
        );
    }
    assert!(matches!(refusal(&mut cluster, promote(&[2, 3], 1)), Refusal::Misplaced(_)));
    raise(&mut cluster);
    assert!(matches!(cluster.apply_one(promote(&[2, 3], 1)), Outcome::Applied(_)));
    assert!(matches!(refusal(&mut cluster, promote(&[4], 1)), Refusal::Misplaced(_)));
}

#[test]
fn restored_cluster_is_small_only_if_it_was_before() {
    let incarnation = Incarnation::new(2).unwrap();
    let old = |id, zone| record(id, NodeRole::Data, zone, 1, Standing::Removed);
    let restored = || NodeRecord { incarnation, standing: Standing::Voter, ..old(3, "b") };
    assert!(is_single_zone(&[old(1, "a"), old(2, "a"), restored()], incarnation));
    assert!(!is_single_zone(&[old(1, "a"), old(2, "b"), restored()], incarnation));

    let removed = |id, zone, ms| NodeRecord { removed_ms: Some(ms), ..old(id, zone) };
    let shrunk = [removed(1, "a", 9), removed(2, "b", 5), restored()];
    assert!(is_single_zone(&shrunk, incarnation), "zone b had left before the restore");
    let mut lost = vec![removed(1, "a", 9), removed(2, "b", 9), restored()];
    assert!(!is_single_zone(&lost, incarnation));
    lost.push(NodeRecord { incarnation, ..removed(4, "a", 12) });
    assert!(is_single_zone(&lost, incarnation), "it was rebuilt, and then shrunk");
}

#[test]
fn name_belongs_to_one_member_and_a_replay_does_not_take_it_back() {
    let mut cluster = Node::initialized();
    admitted_and_joined(&mut cluster, &record(2, NodeRole::Data, "a", 2, Standing::Learner));
    let rename = |node, revision| Command::RenameNode {
        node: NodeId::new(node).unwrap(),
        name: "a1".parse().unwrap(),
        expected: Revision::new(revision).ok(),
    };
    raise(&mut cluster);
    assert!(matches!(refusal(&mut cluster, rename(9, 0)), Refusal::NoNode(_)));
    applied(&mut cluster, rename(1, 0));
    applied(&mut cluster, rename(2, 1));
    assert!(matches!(refusal(&mut cluster, rename(1, 0)), Refusal::RevisionMismatch { .. }));
    let names = NodeNames::load(&cluster.state, &()).unwrap().unwrap().names;
    assert_eq!(names.keys().map(|id| id.get()).collect::<Vec<_>>(), [2]);
}
