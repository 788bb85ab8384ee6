//! Root key rotation: orders, staging, cancellation, the switch, re-wrapping and retirement.

use twinkeep_core::access::Permission;
use twinkeep_core::admin_recovery::{AdminOrder, AdminOrderError};
use twinkeep_core::hsm::HsmChange;
use twinkeep_core::id::{InstanceId, KeyVersionId};
use twinkeep_core::lifecycle::{Erasure, Fingerprint, FullErasure, OpenImport};
use twinkeep_core::record::{Admission, SealId, SealKind, SealRecord, SealedBlob};
use twinkeep_core::root::{
    Canceller, Cursor, Files, Group, Handout, Handover, Member, NewKeys, Progress, RootChange,
    RootOrder, RootRefusal, RootRotationRecord, RootState, Staged, Starter, Wrapped,
};
use twinkeep_core::state::{Table, Write as _};
use twinkeep_state::recovery::restore;
use twinkeep_testkit::records::sealed;

use super::secrets::{raised, succeeds};
use super::*;

type Person = (&'static str, u8);

const ANN: Person = OPERATORS[0];
const BOB: Person = OPERATORS[1];
const CHO: Person = OPERATORS[2];
const DAN: Person = ("dan", 104);
const EVA: Person = ("eva", 105);
const HOUR_MS: u64 = 3_600_000;

/// A cluster with a Shamir seal, an instance and key 1.
pub(super) fn ready() -> Node {
    let mut node = raised(version::ROOT_ROTATION);
    seal(0).store(&mut node.state);
    cluster_record(RecordKind::RootKey, &[0; 8]).store(&mut node.state);
    cluster_record(RecordKind::EpochKey, &1_u32.to_be_bytes()).store(&mut node.state);
    node
}

fn seal(id: u8) -> SealRecord {
    let kind = SealKind::Shamir { threshold: 2, shares: 3 };
    SealRecord { id: SealId([id; 8]), kind, kcv: [0; 8] }
}

fn cluster_record(kind: RecordKind, key: &[u8]) -> SealedRecord {
    sealed(kind, InstanceId::CLUSTER, key.to_vec())
}

/// Returns the record with a header that names an epoch.
pub(super) fn under(epoch: u32, record: SealedRecord) -> SealedRecord {
    let mut envelope = record.blob.as_bytes().to_vec();
    envelope[20..24].copy_from_slice(&epoch.to_be_bytes());
    SealedRecord { blob: SealedBlob::from_envelope(envelope), ..record }
}

fn create_key_under(epoch: u32, id: u8) -> Command {
    let Command::CreateKey(mut new) = create_key(id) else { unreachable!() };
    new.sealed = under(epoch, new.sealed.clone());
    Command::CreateKey(new)
}

pub(super) fn cluster(node: &Node) -> ClusterRecord {
    ClusterRecord::load(&node.state, &()).unwrap().unwrap()
}

pub(super) fn record_keys(node: &Node, kind: RecordKind) -> Vec<Vec<u8>> {
    let prefix = SealedRecord::kind_prefix(kind);
    let records = SealedRecord::list(&node.state, &prefix, &[], usize::MAX).unwrap();
    records.into_iter().map(|record| record.record_key).collect()
}

fn group(people: [Person; 3]) -> Group {
    Group { threshold: 2, members: people.map(operator).to_vec() }
}

/// Returns the next order. Afterwards, Dan is an operator in place of Cho.
pub(super) fn next_order(node: &Node) -> RootOrder {
    let cluster = cluster(node);
    RootOrder {
        cluster: CLUSTER,
        incarnation: cluster.incarnation,
        number: RootState::current(&node.state).unwrap().last_order + 1,
        from: cluster.command_keys[0].clone(),
        approvers: Group::operators_of(&cluster),
        operators: group([ANN, BOB, DAN]),
        holders: Some(group([ANN, BOB, DAN])),
        hsm_seal: false,
        members: Member::all(&node.state).unwrap(),
        expires_ms: now_ms(&node.state).unwrap() + HOUR_MS,
        compromised: None,
    }
}

fn signatures(people: &[Person], message: &[u8]) -> Vec<Approval> {
    let sign = |(name, seed): &Person| Approval {
        operator: caller(name),
        signature: pair(*seed).sign(message).as_ref().try_into().unwrap(),
    };
    people.iter().map(sign).collect()
}

/// Returns a ceremony that Ann and Bob approved. `seed` gives its command key and its seal's id.
pub(super) fn ceremony(order: RootOrder, seed: u8) -> Staged {
    let epoch = order.from.epoch.next().unwrap();
    let keys = NewKeys {
        command_key: CommandKey { epoch, public: public(&pair(seed)) },
        audit_key: [2; 32],
        former_audit_key: [1; 32],
        files_sha256: Digest([0; 32]),
    };
    let epochs = (1..=epoch.get()).map(|n| cluster_record(RecordKind::EpochKey, &n.to_be_bytes()));
    Staged {
        approvals: signatures(&[ANN, BOB], &order.message()),
        handout: Handout { order, keys, files: Files { bundle: String::new(), shares: vec![] } },
        starter: Starter { name: caller("admin"), key: Some(Digest([7; 32])) },
        seals: vec![seal(seed)],
        sealed: epochs.chain([cluster_record(RecordKind::RootKey, &[seed; 8])]).collect(),
        reset: None,
    }
}

pub(super) fn stage(staged: &Staged) -> Command {
    RootChange::Stage { staged: Box::new(staged.clone()), replaces: None }.into()
}

fn switch_by(node: &Node, staged: &Staged, people: &[Person]) -> Command {
    let Handout { order, keys, .. } = &staged.handout;
    let to = keys.command_key.clone();
    let signature = node.key.sign(&Handover::message(CLUSTER, &to)).as_ref().try_into().unwrap();
    let confirmations = signatures(people, &order.confirmation(keys));
    RootChange::Switch { handover: Handover { to, signature }, confirmations }.into()
}

/// Switches to a staged ceremony, after which the node signs with the new key.
pub(super) fn switch(node: &mut Node, staged: &Staged) {
    let command = switch_by(node, staged, &[ANN, DAN]);
    applied(node, command);
    node.key = pair(staged.seals[0].id.0[0]);
}

fn staged(node: &mut Node, seed: u8) -> Staged {
    let staged = ceremony(next_order(node), seed);
    applied(node, stage(&staged));
    staged
}

fn rotate(node: &mut Node, seed: u8) {
    let staged = staged(node, seed);
    switch(node, &staged);
}

fn cancel(staged: &Staged, by: Canceller) -> Command {
    RootChange::Cancel { number: staged.handout.order.number, by }.into()
}

fn outdated(node: &Node, limit: usize) -> Vec<Wrapped> {
    let (mut found, mut next) = (Vec::new(), Some(Cursor::default()));
    while let Some(cursor) = next {
        let page = Wrapped::outdated(&node.state, cluster(node).epoch, &cursor, limit).unwrap();
        found.extend(page.0);
        next = page.1;
    }
    found
}

fn rewrap(epoch: u32, rows: &[Wrapped]) -> Command {
    let again = |row: &Wrapped| row.clone().with(under(epoch, row.sealed().clone()));
    RootChange::Rewrap { records: rows.iter().map(again).collect(), left: 0 }.into()
}

/// Stores a fingerprint and an open import, the sealed records outside their table.
pub(super) fn store_imports(node: &mut Node) {
    let material = |id| sealed(RecordKind::KeyMaterial, INSTANCE, vec![id]);
    Fingerprint { key: KeyId::from_bytes([1; 16]), sealed: material(1) }.store(&mut node.state);
    let id = KeyVersionId::from_random([2; 16]);
    OpenImport {
        id,
        wrapping_key: material(2),
        expires_ms: START_MS + HOUR_MS,
        spec: None,
        key: None,
        reserved_for: None,
    }
    .store(&mut node.state);
}

#[test]
fn order_must_describe_the_cluster() {
    use RootRefusal::{Expired, InvalidGroups, MembersChanged, Outdated};
    let node = &mut ready();
    let mut assert_refused = |change: fn(&mut RootOrder), expected: RootRefusal| {
        let mut order = next_order(node);
        change(&mut order);
        let command = stage(&ceremony(order.clone(), 2));
        assert_eq!(refusal(node, command), Refusal::Root(expected), "{order:?}");
    };
    assert_refused(|order| order.cluster = ClusterId::from_bytes([0x11; 16]), Outdated);
    assert_refused(|order| order.incarnation = Incarnation::new(2).unwrap(), Outdated);
    assert_refused(|order| order.number += 1, Outdated);
    assert_refused(|order| order.from.public[0] ^= 1, Outdated);
    assert_refused(|order| order.approvers.threshold = 1, Outdated);
    assert_refused(|order| order.approvers = group([ANN, BOB, DAN]), Outdated);
    assert_refused(|order| order.expires_ms = START_MS, Expired);
    assert_refused(|order| order.expires_ms = START_MS + RootOrder::TTL_MAX_MS + 1, Expired);
    assert_refused(|order| order.members.truncate(2), MembersChanged);
    assert_refused(|order| order.members[1].spki_sha256[0] ^= 1, MembersChanged);
    assert_refused(|order| order.operators.threshold = 0, InvalidGroups);
    assert_refused(|order| order.operators.threshold = 4, InvalidGroups);
    assert_refused(|order| order.operators = group([ANN, BOB, ("eva", BOB.1)]), InvalidGroups);
    assert_refused(|order| order.holders = Some(group([ANN, BOB, ("dan", 9)])), InvalidGroups);
    assert_refused(|order| order.holders = Some(group([ANN, BOB, ("eva", DAN.1)])), InvalidGroups);
    assert_refused(|order| order.holders.as_mut().unwrap().threshold = 1, InvalidGroups);
    assert_refused(|order| order.holders = None, InvalidGroups);

    let mut alone = next_order(node);
    alone.operators.threshold = 1;
    assert!(alone.has_valid_groups(true) && !alone.has_valid_groups(false));
}

#[test]
fn ceremony_without_all_keys_or_approvals_is_not_staged() {
    let node = &mut ready();
    let changes: [fn(&mut Staged); 6] = [
        |staged| drop(staged.sealed.remove(0)),
        |staged| drop(staged.sealed.remove(1)),
        |staged| drop(staged.sealed.remove(2)),
        |staged| staged.sealed.push(cluster_record(RecordKind::AuthorityKey, b"nodes")),
        |staged| staged.seals[0].kind = SealKind::Shamir { threshold: 3, shares: 3 },
        |staged| staged.handout.keys.command_key.epoch = Epoch::FIRST,
    ];
    for (at, change) in changes.into_iter().enumerate() {
        let mut staged = ceremony(next_order(node), 2);
        change(&mut staged);
        assert_eq!(refusal(node, stage(&staged)), Refusal::SealedElsewhere, "change {at}");
    }
    let current_seal = ceremony(next_order(node), 0);
    assert_eq!(refusal(node, stage(&current_seal)), Refusal::SealedElsewhere);
    let no_hsm_seal = ceremony(RootOrder { hsm_seal: true, ..next_order(node) }, 2);
    assert_eq!(refusal(node, stage(&no_hsm_seal)), Refusal::SealedElsewhere);
    let mut one = ceremony(next_order(node), 2);
    one.approvals.truncate(1);
    assert_eq!(refusal(node, stage(&one)), Refusal::TooFewApprovals { given: 1, needed: 2 });
}

#[test]
fn staged_ceremony_blocks_admissions_and_seals_until_it_expires() {
    let node = &mut ready();
    let joiner = record(4, NodeRole::Data, "b", 2, Standing::Learner);
    succeeds(node, admit(&joiner));
    staged(node, 2);
    assert!(Admission::all(&node.state).unwrap().is_empty());
    let set_seal = HsmChange::SetSeal { seal: None, expected: cluster(node).revision };
    let next = stage(&ceremony(next_order(node), 3));
    for command in [admit(&joiner), set_seal.clone().into(), next] {
        assert_eq!(refusal(node, command), Refusal::Root(RootRefusal::InProgress));
    }
    node.wall_ms += HOUR_MS;
    applied(node, Command::Clock { unix_ms: START_MS + HOUR_MS });
    applied(node, set_seal.into());
    staged(node, 3);
}

#[test]
fn only_the_starter_replaces_the_staged_key() {
    let node = &mut ready();
    let first = staged(node, 2);
    let second = ceremony(first.handout.order.clone(), 3);
    let restage = |staged: Staged| -> Command {
        let replaces = Some(first.handout.keys.command_key.clone());
        RootChange::Stage { staged: Box::new(staged), replaces }.into()
    };
    let starter = Starter { name: caller("admin"), key: None };
    let other = restage(Staged { starter, ..second.clone() });
    assert_eq!(refusal(node, other), Refusal::Root(RootRefusal::NotYours));
    applied(node, restage(second.clone()));
    assert_eq!(refusal(node, restage(second.clone())), Refusal::Root(RootRefusal::InProgress));
    let stale = switch_by(node, &first, &[ANN, DAN]);
    assert_eq!(refusal(node, stale), Refusal::Root(RootRefusal::NotStaged));
    switch(node, &second);
}

#[test]
fn only_starter_or_approver_cancels() {
    let node = &mut ready();
    let first = staged(node, 2);
    let order = &first.handout.order;
    let signed =
        |person, message: Vec<u8>| Canceller::Approver(signatures(&[person], &message).remove(0));
    for by in [
        Canceller::Starter(Starter { name: caller("eve"), ..first.starter.clone() }),
        Canceller::Starter(Starter { key: None, ..first.starter.clone() }),
        // Cho is an operator but did not approve, and an approval is no cancellation.
        signed(CHO, order.cancellation()),
        signed(ANN, order.message()),
    ] {
        assert_eq!(refusal(node, cancel(&first, by)), Refusal::Root(RootRefusal::NotYours));
    }
    let by_bob = cancel(&first, signed(BOB, order.cancellation()));
    applied(node, by_bob.clone());
    assert_eq!(Erasure::load(&node.state, &()).unwrap(), Some(Erasure { index: node.index }));

    let second = staged(node, 3);
    assert_eq!(refusal(node, by_bob), Refusal::Root(RootRefusal::NotStaged));
    applied(node, cancel(&second, Canceller::Starter(second.starter.clone())));
    assert_eq!(Staged::load(&node.state, &()).unwrap(), None);
}

#[test]
fn cancelled_order_cannot_be_staged_again() {
    let node = &mut ready();
    let first = staged(node, 2);
    applied(node, cancel(&first, Canceller::Starter(first.starter.clone())));
    assert_eq!(refusal(node, stage(&first)), Refusal::Root(RootRefusal::Outdated));
    let late = switch_by(node, &first, &[ANN, DAN]);
    assert_eq!(refusal(node, late), Refusal::Root(RootRefusal::NotStaged));
}

#[test]
fn switch_needs_both_thresholds() {
    let node = &mut ready();
    let order = RootOrder { holders: Some(group([ANN, CHO, EVA])), ..next_order(node) };
    let staged = ceremony(order, 2);
    applied(node, stage(&staged));
    let missing =
        |holders, operators| Refusal::Root(RootRefusal::TooFewConfirmations { holders, operators });
    for (people, expected) in [
        (vec![], missing(2, 2)),
        (vec![ANN, DAN], missing(1, 0)),
        (vec![CHO, EVA], missing(0, 2)),
        (vec![ANN, ANN], Refusal::ApprovedTwice(caller("ann"))),
        (vec![ANN, DAN, ("eva", 9)], Refusal::WrongApproval(caller("eva"))),
        (vec![ANN, DAN, ("eve", 9)], Refusal::NoOperator(caller("eve"))),
    ] {
        let command = switch_by(node, &staged, &people);
        assert_eq!(refusal(node, command), expected, "{people:?}");
    }
    let mut other_files = staged.clone();
    other_files.handout.keys.files_sha256 = Digest([1; 32]);
    let command = switch_by(node, &other_files, &[ANN, DAN, EVA]);
    assert_eq!(refusal(node, command), Refusal::WrongApproval(caller("ann")));
    let command = switch_by(node, &staged, &[ANN, DAN, EVA]);
    applied(node, command);
}

#[test]
fn switch_needs_the_handover_and_the_same_members() {
    let node = &mut ready();
    admitted_and_joined(node, &record(4, NodeRole::Data, "b", 2, Standing::Learner));
    let staged = staged(node, 2);
    let Command::Root(mut forged) = switch_by(node, &staged, &[ANN, DAN]) else { unreachable!() };
    let RootChange::Switch { handover, .. } = &mut *forged else { unreachable!() };
    handover.signature[0] ^= 1;
    assert_eq!(refusal(node, Command::Root(forged)), Refusal::Unsigned);

    let (removed, expected) = (NodeId::new(4).unwrap(), Revision::FIRST);
    let changes = vec![StandingChange { node: removed, to: Standing::Removed, expected }];
    succeeds(node, Command::SetStandings { changes });
    let command = switch_by(node, &staged, &[ANN, DAN]);
    assert_eq!(refusal(node, command), Refusal::Root(RootRefusal::MembersChanged));
}

#[test]
fn switch_replaces_seals_operators_and_command_key() {
    let node = &mut ready();
    let staged = staged(node, 2);
    let old_batch = node.signed_by(1, &node.key, vec![move_key(1, KeyEvent::Disable, 1)]);
    let again = switch_by(node, &staged, &[ANN, DAN]);
    switch(node, &staged);
    let (index, after) = (node.index, cluster(node));
    assert_eq!(after.epoch.get(), 2);
    assert_eq!(after.command_keys, vec![staged.handout.keys.command_key.clone()]);
    assert_eq!(Group::operators_of(&after), group([ANN, BOB, DAN]));
    assert_eq!(SealRecord::all(&node.state).unwrap(), staged.seals);
    assert_eq!(record_keys(node, RecordKind::RootKey), [[2; 8]]);
    assert_eq!(record_keys(node, RecordKind::EpochKey), [[0, 0, 0, 1], [0, 0, 0, 2]]);
    assert_eq!(Staged::load(&node.state, &()).unwrap(), None);
    assert_eq!(FullErasure::load(&node.state, &()).unwrap().unwrap().index, index);
    let root = RootState::current(&node.state).unwrap();
    assert_eq!((root.switch, root.exposed_before), (Some((index, START_MS)), None));
    let history = RootRotationRecord::history(&node.state).unwrap();
    assert_eq!((history.len(), &history[0].approvals), (1, &staged.approvals));

    assert_eq!(node.refused(&old_batch), Refusal::Unsigned);
    let before = node.state.clone();
    applied(node, again);
    assert_eq!(node.state, before, "a repeated switch changed the state");
}

#[test]
fn nothing_is_stored_under_an_old_key_after_the_switch() {
    let node = &mut ready();
    let staged = staged(node, 2);
    let switch = switch_by(node, &staged, &[ANN, DAN]);
    let outcomes = node.apply(vec![switch, move_key(1, KeyEvent::Disable, 1)]);
    let expected = [Outcome::Applied(Applied::Cluster), Outcome::Refused(Refusal::EpochChanged)];
    assert_eq!(outcomes, expected);
    node.key = pair(2);
    assert_eq!(refusal(node, create_key_under(1, 2)), Refusal::EpochChanged);
    succeeds(node, create_key_under(2, 2));

    let instance = create_instance("second", InstanceId::from_bytes([0x21; 16]));
    let Command::CreateInstance(mut new) = instance else { unreachable!() };
    new.sealed = under(2, new.sealed.clone());
    succeeds(node, Command::CreateInstance(new));
    assert_eq!(record_keys(node, RecordKind::InstanceKey).len(), 1, "its key is derived");
}

#[test]
fn removed_operator_approves_nothing() {
    let node = &mut ready();
    rotate(node, 2);
    let removed = Refusal::NoOperator(caller("cho"));
    let approve = |message: Vec<u8>| signatures(&[ANN, CHO], &message);

    let admission = order(&record(4, NodeRole::Data, "b", 2, Standing::Learner));
    assert_eq!(refusal(node, admit_with(&admission, approve(admission.message()))), removed);
    succeeds(node, admit_with(&admission, signatures(&[ANN, DAN], &admission.message())));

    let mut rotation = ceremony(next_order(node), 3);
    rotation.approvals = approve(rotation.handout.order.message());
    assert_eq!(refusal(node, stage(&rotation)), removed);

    let (after, expires_ms) = (cluster(node), START_MS + 60_000);
    let admin = AdminOrder {
        cluster: CLUSTER,
        incarnation: Incarnation::FIRST,
        caller: caller("eve"),
        spki_sha256: [9; 32],
        expires_ms,
    };
    let refused = admin.check(&approve(admin.message()), &after, START_MS, &RingVerifier);
    assert_eq!(refused, Err(AdminOrderError::Approvals(removed.clone())));

    let recovery = super::recovery::order(node);
    let refused = recovery.check_signed(&approve(recovery.message()), &after, &RingVerifier);
    assert_eq!(refused.unwrap_err().to_string(), removed.to_string());
}

#[test]
fn rewrap_reaches_all_three_kinds_of_rows_and_retirement_deletes_the_old_keys() {
    let node = &mut ready();
    store_imports(node);
    succeeds(node, create_key(2));
    assert_eq!(refusal(node, RootChange::Retire.into()), Refusal::Root(RootRefusal::NotRewrapping));
    rotate(node, 2);
    let rows = outdated(node, 100);
    assert!(
        matches!(
            rows.as_slice(),
            [Wrapped::Record(_), Wrapped::Record(_), Wrapped::Fingerprint(_), Wrapped::Import(_)]
        ),
        "{rows:?}"
    );
    for limit in 1..9 {
        assert_eq!(outdated(node, limit), rows, "pages of {limit}");
    }
    assert_eq!(refusal(node, rewrap(1, &rows)), Refusal::EpochChanged);
    for _ in 0..2 {
        applied(node, rewrap(2, &rows));
        let progress = RootState::current(&node.state).unwrap().rewrap;
        assert_eq!(progress, Some(Progress { done: 4, left: Some(0) }));
    }
    assert!(outdated(node, 100).is_empty());

    applied(node, RootChange::Retire.into());
    assert_eq!(FullErasure::load(&node.state, &()).unwrap().unwrap().index, node.index);
    assert_eq!(record_keys(node, RecordKind::EpochKey), [[0, 0, 0, 2]]);
    assert!(record_keys(node, RecordKind::InstanceKey).is_empty());
    assert_eq!(record_keys(node, RecordKind::KeyMaterial).len(), 2);
    assert_eq!(refusal(node, rewrap(2, &rows)), Refusal::Root(RootRefusal::NotRewrapping));
}

#[test]
fn rewrap_does_not_bring_back_a_deleted_record() {
    let node = &mut ready();
    store_imports(node);
    succeeds(node, create_key(2));
    succeeds(node, create_key(3));
    rotate(node, 2);
    let rows = outdated(node, 100);
    let [
        Wrapped::Record(deleted),
        Wrapped::Record(replaced),
        Wrapped::Record(revised),
        Wrapped::Fingerprint(fingerprint),
        Wrapped::Import(import),
    ] = rows.as_slice()
    else {
        panic!("{rows:?}")
    };
    node.state.delete(Table::Sealed, &deleted.own_row());
    node.state.delete(Table::Cluster, &fingerprint.own_row());
    node.state.delete(Table::Cluster, &import.own_row());
    let blob = SealedBlob::from_envelope(vec![1; 132]);
    under(2, SealedRecord { blob, ..replaced.clone() }).store(&mut node.state);
    SealedRecord { revision: Revision::new(2).unwrap(), ..revised.clone() }.store(&mut node.state);

    let mut expected = node.state.clone();
    let rewrap_progress = Some(Progress { done: 0, left: Some(0) });
    RootState { rewrap: rewrap_progress, ..RootState::current(&expected).unwrap() }
        .store(&mut expected);
    applied(node, rewrap(2, &rows));
    assert_eq!(node.state, expected);
}

#[test]
fn unfinished_rewrap_blocks_no_ceremony_and_retired_epochs_stay_deleted() {
    let node = &mut ready();
    rotate(node, 2);
    rotate(node, 3);
    assert_eq!(record_keys(node, RecordKind::EpochKey).len(), 3);
    let staged = staged(node, 4);
    let rows = outdated(node, 100);
    applied(node, rewrap(3, &rows));
    applied(node, RootChange::Retire.into());
    switch(node, &staged);
    assert_eq!(record_keys(node, RecordKind::EpochKey), [[0, 0, 0, 3], [0, 0, 0, 4]]);
    assert_eq!(outdated(node, 100).len(), 1);
}

/// Applies a command with a token that is the same for each `operation`.
fn with_token(node: &mut Node, operation: Permission, digest: u8, command: Command) -> Outcome {
    let token = Some(Token { token: [5; 16], operation, digest: Digest([digest; 32]) });
    let proposal = Proposal { token, ..Proposal::new(Some(caller("admin")), command) };
    let signed = node.sign(1, &node.key, vec![proposal]);
    node.apply_signed(&signed).remove(0)
}

#[test]
fn token_from_before_the_switch_matches_without_its_digest() {
    let node = &mut ready();
    let reused = Outcome::Refused(Refusal::TokenReused);
    let first = with_token(node, Permission::CreateKey, 1, create_key(2));
    rotate(node, 2);
    assert_eq!(with_token(node, Permission::CreateKey, 2, create_key_under(2, 3)), first);
    assert_eq!(with_token(node, Permission::RotateKey, 1, create_key_under(2, 3)), reused);

    let record = TokenRecord::all(&node.state).unwrap().remove(0);
    let other = Token { digest: Digest([2; 32]), ..record.token.clone() };
    assert!(!record.matches(&other, Some(START_MS - 1)), "the record is newer than the switch");
}

#[test]
fn join_token_keeps_its_digest_across_a_switch() {
    let node = &mut ready();
    let joiner = record(4, NodeRole::Data, "b", 2, Standing::Learner);
    let join = || Command::JoinNode { node: Box::new(joiner.clone()) };
    succeeds(node, admit(&joiner));
    let first = with_token(node, Permission::AdmitNode, 1, join());
    assert!(matches!(first, Outcome::Applied(_)), "{first:?}");
    rotate(node, 2);
    let other_key = with_token(node, Permission::AdmitNode, 2, join());
    assert_eq!(other_key, Outcome::Refused(Refusal::TokenReused));
    assert_eq!(with_token(node, Permission::AdmitNode, 1, join()), first);
}

#[test]
fn setting_the_clock_back_dates_the_switch_no_later() {
    let node = &mut ready();
    rotate(node, 2);
    let index = node.index;
    applied(node, Command::SetClock { unix_ms: START_MS - HOUR_MS, expected_ms: START_MS });
    assert_eq!(RootState::current(&node.state).unwrap().switch, Some((index, START_MS - HOUR_MS)));
}

#[test]
fn restore_drops_a_staged_ceremony_and_keeps_a_rewrap() {
    let node = &mut ready();
    rotate(node, 2);
    staged(node, 3);
    let first = super::recovery::first_node();
    let (begins, index) = (Incarnation::new(2).unwrap(), node.index + 1);
    restore(&mut node.state, first, begins, index, START_MS).unwrap().unwrap();
    assert_eq!(Staged::load(&node.state, &()).unwrap(), None);
    assert!(RootState::current(&node.state).unwrap().rewrap.is_some());
}
