//! Forced recovery: the signed order, and the first state of the next incarnation.

use twinkeep_core::id::InstanceId;
use twinkeep_core::leadership::Leadership;
use twinkeep_core::lifecycle::FullErasure;
use twinkeep_core::record::{
    Admission, LeadershipRecord, RecordKind, RecoveryRecord, ReplicationRecord, RestoreRecord,
    SealId, SealKind, SealRecord, SealedBlob, SealedRecord,
};
use twinkeep_core::recovery::{InvalidOrder, LastEntry, RecoveryOrder, Survivor, first_index};
use twinkeep_core::replication::{Mode, usable_up_to};
use twinkeep_core::timing::TimingProfile;
use twinkeep_state::recovery::{FirstNode, RestoreError, RestorePoint, recover, restore};

use super::*;

const NOW_MS: u64 = START_MS + 3_600_000;

fn id(node: u64) -> NodeId {
    NodeId::new(node).unwrap()
}

/// Two data nodes in each of two zones and a witness: 1 and 2 in a, 3 and 4 in b, 5 outside.
pub(super) fn five() -> Node {
    let mut cluster = Node::initialized();
    cluster
        .apply_one(Command::RaiseVersion { to: ClusterVersion::NEWEST, expected: Revision::FIRST });
    for (node, role, zone, host) in [
        (2, NodeRole::Data, "a", 2),
        (3, NodeRole::Data, "b", 1),
        (4, NodeRole::Data, "b", 2),
        (5, NodeRole::Witness, "w", 1),
    ] {
        admitted_and_joined(&mut cluster, &record(node, role, zone, host, Standing::Learner));
    }
    let promoted = cluster.apply_one(promote(&[2, 3, 4, 5], 1));
    assert!(matches!(promoted, Outcome::Applied(_)), "{promoted:?}");
    assert!(matches!(cluster.apply_one(create_key(1)), Outcome::Applied(_)));
    cluster
}

fn survivor(former: u64, node: u64) -> Survivor {
    let spki_sha256 = [u8::try_from(former).unwrap(); 32];
    Survivor { former: id(former), node: id(node), spki_sha256 }
}

/// Zone b goes on; zone a and the witness are lost.
pub(super) fn order(cluster: &Node) -> RecoveryOrder {
    RecoveryOrder {
        cluster: CLUSTER,
        ends: Incarnation::FIRST,
        last: LastEntry { term: 3, leader: 1, index: cluster.index },
        complete_until_ms: NOW_MS - 1000,
        expires_ms: NOW_MS + 60_000,
        survivors: vec![survivor(3, 101), survivor(4, 102)],
        lost: vec![id(1), id(2), id(5)],
    }
}

fn signed(order: &RecoveryOrder, who: &[usize]) -> Vec<Approval> {
    let sign = |at: &usize| {
        let (name, seed) = OPERATORS[*at];
        let signature = pair(seed).sign(&order.message());
        Approval { operator: caller(name), signature: signature.as_ref().try_into().unwrap() }
    };
    who.iter().map(sign).collect()
}

pub(super) fn recovered(cluster: &mut Node, order: &RecoveryOrder) -> NodeRecord {
    let (approvals, index) = (signed(order, &[0, 1]), cluster.index + 1);
    recover(&mut cluster.state, order, &approvals, index, NOW_MS, &RingVerifier).unwrap().unwrap()
}

/// Tries what has to change nothing, and returns why it did.
fn refused(order: &RecoveryOrder, approvals: &[Approval], now_ms: u64) -> InvalidOrder {
    let mut cluster = five();
    let (before, index) = (cluster.state.clone(), cluster.index + 1);
    let tried = recover(&mut cluster.state, order, approvals, index, now_ms, &RingVerifier);
    assert_eq!(cluster.state, before, "a refusal changed the state");
    tried.unwrap().unwrap_err()
}

#[test]
fn next_incarnation_has_one_voter_and_marks_former_nodes_removed() {
    let mut cluster = five();
    let order = order(&cluster);
    let first = recovered(&mut cluster, &order);
    let next = Incarnation::new(2).unwrap();
    assert_eq!((first.id, first.incarnation, first.standing), (id(101), next, Standing::Voter));
    let nodes = NodeRecord::all(&cluster.state).unwrap();
    let living: Vec<_> = nodes.iter().filter(|n| n.standing != Standing::Removed).collect();
    assert_eq!(living, [&first]);
    assert_eq!(nodes.len(), 6);
    for former in &nodes[..5] {
        assert_eq!(former.incarnation, Incarnation::FIRST);
        let has_ended = order.survivors.iter().any(|survivor| survivor.former == former.id);
        let why = "the replicated clock stood still since the loss, and survivors were stopped";
        assert_eq!(former.removed_ms, (!has_ended).then_some(NOW_MS), "{why}");
    }
    let open = Admission::all(&cluster.state).unwrap();
    assert_eq!(open.len(), 1);
    assert_eq!((open[0].node, open[0].spki_sha256), (id(102), [4; 32]));
    assert_eq!(usable_up_to(&cluster.state).unwrap(), cluster.index + 1);
    let history = RecoveryRecord::history(&cluster.state).unwrap();
    assert_eq!(history.len(), 1);
    assert_eq!((history[0].begins, history[0].order.as_ref()), (next, Some(&order)));
    assert!(cluster.key(1).state == KeyState::Enabled);
}

#[test]
fn batches_of_the_former_incarnation_are_not_trusted() {
    let mut cluster = five();
    // Signed before the recovery by a node that survives, and by one that is lost.
    let late = [1, 3].map(|signer| cluster.signed_by(signer, &cluster.key, vec![create_key(2)]));
    let order = order(&cluster);
    recovered(&mut cluster, &order);
    for signed in late {
        assert_eq!(cluster.refused(&signed), Refusal::Unsigned);
    }
}

#[test]
fn recovery_resets_replication_mode_and_leadership() {
    let mut cluster = five();
    let to = Mode::Degraded { zone: "a".parse().unwrap() };
    cluster.apply_one(Command::SetReplicationMode { to, expected: None });
    let wish = Leadership { preferred: Some("a".parse().unwrap()), drained: None };
    cluster.apply_one(Command::SetLeadership { to: wish, expected: None });
    let order = order(&cluster);
    recovered(&mut cluster, &order);
    let mode = ReplicationRecord::load(&cluster.state, &()).unwrap().unwrap();
    assert_eq!((mode.mode, mode.revision.get()), (Mode::Sync, 2));
    let wish = LeadershipRecord::load(&cluster.state, &()).unwrap().unwrap();
    assert_eq!(wish.leadership, Leadership::default());
}

#[test]
fn recovery_keeps_the_timing_profile() {
    let mut cluster = five();
    let stored = |node: &Node| ClusterRecord::load(&node.state, &()).unwrap().unwrap();
    let (to, expected) = (TimingProfile::WideArea, stored(&cluster).revision);
    applied(&mut cluster, Command::SetTimingProfile { to, expected });
    let order = order(&cluster);
    recovered(&mut cluster, &order);
    assert_eq!(stored(&cluster).timing_profile(), to);
}

/// The clock of the next life, signed as its first node signs.
fn in_next_incarnation(cluster: &mut Node, command: Command) -> Outcome {
    let commands = vec![Proposal::new(None, command)];
    let batch = Batch { not_after_ms: START_MS + Batch::TTL_MS, commands }.to_bytes();
    let (incarnation, node) = (Incarnation::new(2).unwrap(), id(101));
    let signer = Signer { cluster: CLUSTER, incarnation, epoch: Epoch::FIRST, node };
    let signature = cluster.key.sign(&signer.message(Purpose::Command, &batch));
    let signature = signature.as_ref().try_into().unwrap();
    let signed = SignedBatch { incarnation, epoch: Epoch::FIRST, signer: node, batch, signature };
    cluster.apply_signed(&signed).pop().unwrap()
}

fn next_record(node: u64, zone: &str, host: u8, key: u8) -> NodeRecord {
    let incarnation = Incarnation::new(2).unwrap();
    let like = record(1, NodeRole::Data, zone, host, Standing::Learner);
    NodeRecord { id: id(node), spki_sha256: [key; 32], incarnation, ..like }
}

fn majority_zone(cluster: &Node) -> Option<String> {
    let record = ClusterRecord::load(&cluster.state, &()).unwrap().unwrap();
    record.preferred_zone.map(|zone| zone.to_string())
}

#[test]
fn second_survivor_joins_without_new_approvals_and_may_vote_at_once() {
    let mut cluster = five();
    let order = order(&cluster);
    recovered(&mut cluster, &order);
    assert_eq!(majority_zone(&cluster).as_deref(), Some("b"));
    let second = next_record(102, "b", 2, 4);
    // Another key than the order named, and another node id.
    for other in [next_record(102, "b", 2, 9), next_record(103, "b", 2, 4)] {
        let joined = in_next_incarnation(&mut cluster, Command::JoinNode { node: Box::new(other) });
        assert_eq!(joined, Outcome::Refused(Refusal::NotAdmitted));
    }
    let joined = in_next_incarnation(&mut cluster, Command::JoinNode { node: Box::new(second) });
    assert!(matches!(joined, Outcome::Applied(_)), "{joined:?}");
    let promoted = in_next_incarnation(&mut cluster, promote(&[102], 1));
    assert!(matches!(promoted, Outcome::Applied(_)), "{promoted:?}");
    assert_eq!(majority_zone(&cluster).as_deref(), Some("b"), "two of two voters stand there");
}

#[test]
fn majority_is_taken_back_once_no_zone_needs_it() {
    let mut cluster = five();
    let order = order(&cluster);
    recovered(&mut cluster, &order);
    for (node, zone, host, role) in [
        (102, "b", 2, NodeRole::Data),
        (103, "a", 1, NodeRole::Data),
        (104, "w", 1, NodeRole::Witness),
    ] {
        let record =
            NodeRecord { role, ..next_record(node, zone, host, u8::try_from(node).unwrap()) };
        record.store(&mut cluster.state);
    }
    in_next_incarnation(&mut cluster, promote(&[102], 1));
    assert_eq!(majority_zone(&cluster).as_deref(), Some("b"));
    in_next_incarnation(&mut cluster, promote(&[103, 104], 1));
    assert_eq!(majority_zone(&cluster), None, "2 of 4 are no majority");
    assert!(!RecoveryRecord::history(&cluster.state).unwrap()[0].lends_majority);
}

/// As in a cluster that `five` makes, but zone a is the preferred one: it may hold a majority.
fn five_with_a_preferred_zone() -> Node {
    let mut cluster = five();
    let record = ClusterRecord::load(&cluster.state, &()).unwrap().unwrap();
    let preferred_zone = Some("a".parse().unwrap());
    ClusterRecord { preferred_zone, ..record }.store(&mut cluster.state);
    cluster
}

#[test]
fn surviving_zone_holds_the_majority_until_the_preferred_zone_returns() {
    let mut cluster = five_with_a_preferred_zone();
    let order = order(&cluster);
    recovered(&mut cluster, &order);
    assert_eq!(majority_zone(&cluster).as_deref(), Some("b"));
    for (node, zone, host) in [(102, "b", 2), (103, "a", 1), (104, "a", 2), (105, "a", 3)] {
        next_record(node, zone, host, u8::try_from(node).unwrap()).store(&mut cluster.state);
    }
    for (node, majority) in [(102, "b"), (103, "b"), (104, "a"), (105, "a")] {
        let promoted = in_next_incarnation(&mut cluster, promote(&[node], 1));
        assert!(matches!(promoted, Outcome::Applied(_)), "node {node}: {promoted:?}");
        assert_eq!(majority_zone(&cluster).as_deref(), Some(majority), "after node {node}");
    }
}

#[test]
fn preferred_zone_can_have_its_majority_back_in_one_step() {
    let mut cluster = five_with_a_preferred_zone();
    let order = order(&cluster);
    recovered(&mut cluster, &order);
    for (node, host) in [(103, 1), (104, 2)] {
        next_record(node, "a", host, u8::try_from(node).unwrap()).store(&mut cluster.state);
    }
    let promoted = in_next_incarnation(&mut cluster, promote(&[103, 104], 1));
    assert!(matches!(promoted, Outcome::Applied(_)), "{promoted:?}");
    assert_eq!(majority_zone(&cluster).as_deref(), Some("a"), "2 of 3 voters stand there");
}

#[test]
fn permanently_lost_preferred_zone_does_not_regain_the_majority() {
    let mut cluster = five_with_a_preferred_zone();
    let order = order(&cluster);
    recovered(&mut cluster, &order);
    next_record(102, "b", 2, 102).store(&mut cluster.state);
    next_record(103, "w", 3, 103).store(&mut cluster.state);
    for node in [103, 102] {
        let promoted = in_next_incarnation(&mut cluster, promote(&[node], 1));
        assert!(matches!(promoted, Outcome::Applied(_)), "node {node}: {promoted:?}");
        assert_eq!(majority_zone(&cluster).as_deref(), Some("b"), "after node {node}");
    }
}

#[test]
fn majority_that_is_lent_is_still_only_lent_after_the_next_recovery() {
    for preferred in [None, Some("a")] {
        let mut cluster = if preferred.is_some() { five_with_a_preferred_zone() } else { five() };
        let first = order(&cluster);
        recovered(&mut cluster, &first);
        let begins = life(3);
        let index = cluster.index + 2;
        restore(&mut cluster.state, first_node(), begins, index, NOW_MS).unwrap().unwrap();
        assert_eq!(majority_zone(&cluster).as_deref(), Some("b"));
        let record = ClusterRecord::load(&cluster.state, &()).unwrap().unwrap();
        let permanent = RecoveryRecord::permanent_preferred_zone(&cluster.state, &record).unwrap();
        assert_eq!(permanent.map(|zone| zone.to_string()).as_deref(), preferred);
    }
}

#[test]
fn order_needs_the_operators_signatures_over_exactly_it() {
    let good = order(&five());
    let approvals = |who: &[usize]| signed(&good, who);
    let few = refused(&good, &approvals(&[2]), NOW_MS);
    assert!(matches!(
        few,
        InvalidOrder::Approvals(Refusal::TooFewApprovals { given: 1, needed: 2 })
    ));
    let changes: [fn(&mut RecoveryOrder); 6] = [
        |order| order.last.index -= 1,
        |order| order.complete_until_ms += 1,
        |order| order.expires_ms += 1,
        |order| order.survivors.swap(0, 1),
        |order| order.survivors[0].node = id(201),
        |order| order.lost.swap(0, 1),
    ];
    for change in changes {
        let mut other = good.clone();
        change(&mut other);
        let error = refused(&other, &approvals(&[0, 1]), NOW_MS);
        assert!(matches!(error, InvalidOrder::Approvals(Refusal::WrongApproval(_))), "{other:?}");
    }
}

#[test]
fn order_that_does_not_fit_the_cluster_is_refused_by_its_node() {
    let good = order(&five());
    let tried = |change: fn(&mut RecoveryOrder)| {
        let mut order = good.clone();
        change(&mut order);
        refused(&order, &signed(&order, &[0, 2]), NOW_MS)
    };
    assert_eq!(tried(|o| o.lost.truncate(2)), InvalidOrder::NotNamed(id(5)));
    assert_eq!(tried(|o| o.lost.push(id(9))), InvalidOrder::Unknown(id(9)));
    assert_eq!(tried(|o| o.lost.push(id(4))), InvalidOrder::NamedTwice(id(4)));
    assert_eq!(tried(|o| o.survivors[1].node = id(101)), InvalidOrder::NamedTwice(id(101)));
    assert_eq!(tried(|o| o.survivors.clear()), InvalidOrder::NoSurvivor);
    assert_eq!(
        tried(|o| o.survivors[1].spki_sha256 = [9; 32]),
        InvalidOrder::InvalidSurvivor(id(4))
    );
    // It cannot even be signed.
    let mut many = good.clone();
    many.lost = (1..=256).map(id).collect();
    assert_eq!(refused(&many, &[], NOW_MS), InvalidOrder::TooManyNodes);
    // A witness has the log, and cannot bring a state.
    let witness = tried(|o| {
        o.lost = vec![id(1), id(2)];
        o.survivors.push(survivor(5, 103));
    });
    assert_eq!(witness, InvalidOrder::InvalidSurvivor(id(5)));
    let other = tried(|o| o.cluster = ClusterId::from_bytes([9; 16]));
    assert!(matches!(other, InvalidOrder::OtherIncarnation { .. }));
    let later = tried(|o| o.ends = Incarnation::new(2).unwrap());
    assert!(matches!(later, InvalidOrder::OtherIncarnation { .. }));
}

#[test]
fn order_with_an_id_that_was_given_is_refused() {
    let mut good = order(&five());
    good.survivors[1].node = id(5);
    good.lost = vec![id(1), id(2)];
    // Neither lost nor going on, its id would be given to another node.
    let error = refused(&good, &signed(&good, &[0, 1]), NOW_MS);
    assert_eq!(error, InvalidOrder::NotNamed(id(5)));
    let mut cluster = five();
    let first = order(&cluster);
    recovered(&mut cluster, &first);
    let mut second = RecoveryOrder {
        ends: Incarnation::new(2).unwrap(),
        survivors: vec![Survivor { former: id(101), ..survivor(3, 102) }],
        lost: Vec::new(),
        ..first
    };
    let index = cluster.index + 2;
    let mut again = |order: &RecoveryOrder| {
        let approvals = signed(order, &[0, 1]);
        recover(&mut cluster.state, order, &approvals, index, NOW_MS, &RingVerifier).unwrap()
    };
    assert_eq!(again(&second), Err(InvalidOrder::IdTaken(id(102))), "the admission has it");
    second.survivors[0].node = id(201);
    assert_eq!(again(&second).unwrap().incarnation.get(), 3);
}

#[test]
fn expired_or_overlong_recovery_order_is_refused() {
    let good = order(&five());
    let approvals = signed(&good, &[0, 1]);
    let late = refused(&good, &approvals, good.expires_ms + 1);
    assert!(matches!(late, InvalidOrder::Expired { .. }));
    let early = refused(&good, &approvals, good.expires_ms - RecoveryOrder::TTL_MAX_MS - 1);
    assert!(matches!(early, InvalidOrder::Expired { .. }));
}

/// A fresh node in zone b.
pub(super) fn first_node() -> FirstNode {
    let placement = record(9, NodeRole::Data, "b", 9, Standing::Learner).placement;
    let point = RestorePoint {
        id: [7; 16],
        index: 5,
        unix_ms: START_MS,
        previous: None,
        former_nodes: vec![id(1)],
    };
    FirstNode { spki_sha256: [99; 32], placement, seal: None, point }
}

fn life(number: u64) -> Incarnation {
    Incarnation::new(number).unwrap()
}

#[test]
fn restored_state_has_one_voter_and_every_key_and_lends_it_the_majority() {
    let mut cluster = five();
    let (begins, index) = (life(2), cluster.index + 1);
    let first = restore(&mut cluster.state, first_node(), begins, index, NOW_MS).unwrap().unwrap();
    assert_eq!((first.id, first.incarnation, first.standing), (id(6), begins, Standing::Voter));
    let nodes = NodeRecord::all(&cluster.state).unwrap();
    let (living, former): (Vec<_>, Vec<_>) =
        nodes.iter().partition(|n| n.standing != Standing::Removed);
    assert_eq!(living, [&first]);
    assert!(former.iter().all(|n| n.removed_ms == Some(NOW_MS)), "not when it was saved");
    assert_eq!(usable_up_to(&cluster.state).unwrap(), index);
    let record = ClusterRecord::load(&cluster.state, &()).unwrap().unwrap();
    assert_eq!((record.incarnation, record.preferred_zone), (begins, Some("b".parse().unwrap())));
    let history = RecoveryRecord::history(&cluster.state).unwrap();
    assert!(history[0].order.is_none() && history[0].lends_majority);
    assert!(cluster.key(1).state == KeyState::Enabled);
}

#[test]
fn restore_refuses_a_past_incarnation_and_a_wrong_placement() {
    for begins in [1, 2] {
        let mut cluster = five();
        let order = order(&cluster);
        recovered(&mut cluster, &order);
        let (before, index) = (cluster.state.clone(), cluster.index + 2);
        let tried = restore(&mut cluster.state, first_node(), life(begins), index, NOW_MS).unwrap();
        let refused = RestoreError::NotLater { begins: life(begins), saved: life(2) };
        assert_eq!(tried.unwrap_err(), refused);
        assert_eq!(cluster.state, before, "a refusal changed the state");
    }
    let mut cluster = five();
    let (before, index) = (cluster.state.clone(), cluster.index + 1);
    let mut first_node = first_node();
    first_node.placement.client_address = "127.0.9.1:7101".parse().unwrap();
    let tried = restore(&mut cluster.state, first_node, life(2), index, NOW_MS).unwrap();
    assert!(matches!(tried, Err(RestoreError::Misplaced(_))));
    assert_eq!(cluster.state, before, "a refusal changed the state");
}

#[test]
fn fresh_seal_takes_the_place_of_all_others() {
    let mut cluster = five();
    let seal = SealRecord {
        id: SealId([7; 8]),
        kind: SealKind::Shamir { threshold: 2, shares: 3 },
        kcv: [1; 8],
    };
    let root = SealedRecord {
        kind: RecordKind::RootKey,
        instance: InstanceId::CLUSTER,
        record_key: vec![7; 8],
        revision: Revision::FIRST,
        schema: 1,
        blob: SealedBlob::from_envelope(vec![5; 100]),
    };
    let first_node = FirstNode { seal: Some((seal.clone(), root.clone())), ..first_node() };
    let index = cluster.index + 1;
    restore(&mut cluster.state, first_node, life(2), index, NOW_MS).unwrap().unwrap();
    assert_eq!(FullErasure::load(&cluster.state, &()).unwrap(), Some(FullErasure { index }));
    assert_eq!(SealRecord::all(&cluster.state).unwrap(), [seal]);
    let prefix = SealedRecord::kind_prefix(RecordKind::RootKey);
    assert_eq!(SealedRecord::list(&cluster.state, &prefix, &[], 9).unwrap(), [root]);
}

#[test]
fn later_incarnation_has_higher_log_indexes() {
    assert_eq!(first_index(77, life(2)), 2_000_000_000_000);
    assert_eq!(first_index(2_000_000_000_077, life(3)), 3_000_000_000_000);
    // However long a life was.
    assert_eq!(first_index(5_000_000_000_000, life(3)), 5_000_000_000_001);
}

#[test]
fn state_of_newer_software_is_neither_restored_nor_recovered() {
    let mut cluster = five();
    let order = order(&cluster);
    let record = ClusterRecord::load(&cluster.state, &()).unwrap().unwrap();
    let version = ClusterVersion(ClusterVersion::NEWEST.0 + 1);
    ClusterRecord { version, ..record }.store(&mut cluster.state);
    let before = cluster.state.clone();
    let index = cluster.index + 1;
    let fault = restore(&mut cluster.state, first_node(), life(2), index, NOW_MS).unwrap_err();
    assert!(fault.to_string().contains("upgrade this node"), "{fault}");
    let fault = recover(&mut cluster.state, &order, &[], index, 1, &RingVerifier).unwrap_err();
    assert!(fault.to_string().contains("upgrade this node"), "{fault}");
    assert_eq!(cluster.state, before, "a refusal changed the state");
}

#[test]
fn each_restore_records_its_point_its_predecessor_and_the_former_data_nodes() {
    let mut cluster = five();
    for (number, previous, former_nodes) in
        [(2_u8, None, [1, 2, 3, 4].map(id).to_vec()), (3, Some([2; 16]), vec![id(6)])]
    {
        let (begins, restore_id) = (life(number.into()), [number; 16]);
        let point = RestorePoint::new(restore_id, 40, START_MS, &cluster.state).unwrap();
        let first = FirstNode { point, ..first_node() };
        restore(&mut cluster.state, first, begins, first_index(40, begins), NOW_MS)
            .unwrap()
            .unwrap();
        let expected = RestoreRecord {
            begins,
            id: restore_id,
            previous,
            at_ms: NOW_MS,
            point_index: 40,
            point_ms: START_MS,
            former_nodes,
            is_recorded: false,
        };
        assert_eq!(RestoreRecord::load(&cluster.state, &()).unwrap(), Some(expected));
    }
}

#[test]
fn restore_is_marked_as_recorded_only_for_its_own_incarnation() {
    let mut cluster = five();
    let recorded = |number| Command::RestoreRecorded { begins: life(number) };
    let stored = |cluster: &Node| RestoreRecord::load(&cluster.state, &()).unwrap();
    applied(&mut cluster, recorded(2));
    assert_eq!(stored(&cluster), None);
    super::numbering::restored(&mut cluster);
    for (number, is_recorded) in [(3, false), (2, true), (2, true)] {
        let outcome = super::numbering::apply_in_second_incarnation(&mut cluster, recorded(number));
        assert_eq!(outcome, Outcome::Applied(Applied::Cluster));
        assert_eq!(stored(&cluster).unwrap().is_recorded, is_recorded);
    }
}
