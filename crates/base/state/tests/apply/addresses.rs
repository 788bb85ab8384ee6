//! Moving nodes to other addresses.

use twinkeep_core::address::{Addresses, Move};

use super::*;

/// Nodes 1 and 4 at 127.0.1.1 and .2, node 2 at 127.0.2.1, and the witness 3.
fn cluster() -> Node {
    let mut cluster = two_zones();
    admitted_and_joined(&mut cluster, &record(4, NodeRole::Data, "a", 2, Standing::Learner));
    applied(
        &mut cluster,
        Command::RaiseVersion { to: version::ADDRESSES, expected: Revision::FIRST },
    );
    cluster
}

fn stored(cluster: &Node, node: u64) -> NodeRecord {
    NodeRecord::load(&cluster.state, &NodeId::new(node).unwrap()).unwrap().unwrap()
}

fn at(ip: &str) -> Addresses {
    Addresses {
        client: format!("{ip}:7100").parse().unwrap(),
        peer: format!("{ip}:7101").parse().unwrap(),
        peer_host: Some("kms.example".parse().unwrap()),
    }
}

fn move_nodes(cluster: &Node, moves: &[(u64, &str)]) -> Command {
    let moves = moves.iter().map(|(node, ip)| {
        let record = stored(cluster, *node);
        Move { node: record.id, to: at(ip), expected: record.revision }
    });
    Command::MoveNodes { moves: moves.collect() }
}

pub(super) fn refused(cluster: &mut Node, moves: &[(u64, &str)]) -> Refusal {
    let command = move_nodes(cluster, moves);
    refusal(cluster, command)
}

#[test]
fn nodes_exchange_addresses_and_a_replay_changes_nothing() {
    let mut cluster = cluster();
    let moves = [(1, "127.0.1.2"), (4, "127.0.1.1"), (3, "127.0.3.9")];
    let command = move_nodes(&cluster, &moves);
    assert!(matches!(cluster.apply_one(command.clone()), Outcome::Applied(_)));
    for (node, ip) in moves {
        assert_eq!(Addresses::of(&stored(&cluster, node)), at(ip));
    }
    assert!(matches!(refusal(&mut cluster, command), Refusal::RevisionMismatch { .. }));
}

#[test]
fn node_cannot_leave_its_vswitch_or_take_an_address() {
    let mut cluster = cluster();
    let outside = refused(&mut cluster, &[(1, "127.0.1.9"), (3, "127.0.2.9")]);
    assert!(matches!(outside, Refusal::Misplaced(Misplaced::OutsideCidr { .. })));
    for moves in [&[(4, "127.0.1.1")][..], &[(1, "127.0.1.9"), (4, "127.0.1.9")]] {
        let taken = refused(&mut cluster, moves);
        assert!(matches!(taken, Refusal::Misplaced(Misplaced::AddressTaken { .. })));
    }
}

#[test]
fn removed_node_cannot_move_and_its_address_is_free() {
    let mut cluster = cluster();
    NodeRecord { standing: Standing::Removed, ..stored(&cluster, 4) }.store(&mut cluster.state);
    assert!(matches!(refused(&mut cluster, &[(4, "127.0.1.9")]), Refusal::NoNode(_)));
    let command = move_nodes(&cluster, &[(1, "127.0.1.2")]);
    assert!(matches!(cluster.apply_one(command), Outcome::Applied(_)));
}

#[test]
fn pod_range_has_no_reservations_from_version_23() {
    use twinkeep_core::record::InstanceRecord;

    use super::costs::{edit_instance, enable, tenant};

    let mut cluster = cluster();
    let raise = |cluster: &mut Node, to| {
        let expected = ClusterRecord::load(&cluster.state, &()).unwrap().unwrap().revision;
        applied(cluster, Command::RaiseVersion { to, expected });
    };
    let move_pod = |cluster: &mut Node, ip| {
        let peer_host = Some("kms-a-0.kms-nodes.twinkeep.svc.cluster.local".parse().unwrap());
        let NodeRecord { id: node, revision: expected, .. } = stored(cluster, 4);
        let moves = vec![Move { node, to: Addresses { peer_host, ..at(ip) }, expected }];
        matches!(cluster.apply_one(Command::MoveNodes { moves }), Outcome::Applied(_))
    };
    let reserve = |cluster: &mut Node, number| {
        cluster.apply_one(create_instance(&format!("tenant-{number}"), tenant(number)));
        cluster.apply_one(edit_instance(cluster, number, enable()));
        let instance = InstanceRecord::load(&cluster.state, &tenant(number)).unwrap().unwrap();
        instance.addresses().map(|address| address.to_string()).collect::<Vec<_>>()
    };
    raise(&mut cluster, version::ACCESS_RULES);
    assert!(move_pod(&mut cluster, "127.0.1.9"));
    assert_eq!(reserve(&mut cluster, 1), ["127.0.1.254", "127.0.2.254"]);
    assert!(!move_pod(&mut cluster, "127.0.1.254"));

    raise(&mut cluster, version::POD_RANGES);
    assert!(move_pod(&mut cluster, "127.0.1.254"));
    assert_eq!(reserve(&mut cluster, 2), ["127.0.2.253"]);
    let host = refused(&mut cluster, &[(2, "127.0.2.254")]).to_string();
    assert!(host.contains("belongs to instance"), "{host}");
}
