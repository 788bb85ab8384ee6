use ring::signature::{Ed25519KeyPair, KeyPair};
use twinkeep_core::id::{ClusterId, Revision};
use twinkeep_core::record::{ClusterVersion, CommandKey, Roots};
use twinkeep_keyring::CommandVerifier;
use twinkeep_testkit::memory::Memory;

use super::*;
use twinkeep_testkit::records::node_record;

/// Signs as a node, in an epoch.
struct TestSigner(NodeIdentity, Epoch, u8);

impl CommandSigner for TestSigner {
    fn sign(&self, purpose: Purpose, payload: &[u8]) -> Option<(Epoch, [u8; 64])> {
        let Self(NodeIdentity { cluster, incarnation, node }, epoch, seed) = *self;
        let message = Signer { cluster, incarnation, epoch, node }.message(purpose, payload);
        let signature = key(seed).sign(&message);
        Some((epoch, signature.as_ref().try_into().unwrap()))
    }

    fn is_sealed(&self) -> bool {
        false
    }
}

struct SealedSigner;

impl CommandSigner for SealedSigner {
    fn sign(&self, _: Purpose, _: &[u8]) -> Option<(Epoch, [u8; 64])> {
        None
    }

    fn is_sealed(&self) -> bool {
        true
    }
}

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn public(seed: u8) -> [u8; 32] {
    key(seed).public_key().as_ref().try_into().unwrap()
}

fn me(node: u64) -> NodeIdentity {
    NodeIdentity {
        cluster: ClusterId::from_bytes([1; 16]),
        incarnation: Incarnation::FIRST,
        node: NodeId::new(node).unwrap(),
    }
}

fn node(id: u64, role: NodeRole) -> NodeRecord {
    NodeRecord { role, ..node_record(id) }
}

/// A state with data node 1 and witness 5, and the command key of seed 7 in epoch 1.
fn state() -> Memory {
    let mut state = Memory::default();
    let cluster = ClusterRecord {
        id: me(1).cluster,
        incarnation: Incarnation::FIRST,
        version: ClusterVersion::NEWEST,
        epoch: Epoch::FIRST,
        command_keys: vec![CommandKey { epoch: Epoch::FIRST, public: public(7) }],
        roots: Roots { node: vec![1], caller: vec![2], endpoint: vec![3] },
        operators: Vec::new(),
        dev: true,
        preferred_zone: None,
        domain: "example".to_owned(),
        revision: Revision::FIRST,
        approvals_min: 1,
        freshness_lease_ms: None,
        timing: None,
    };
    cluster.store(&mut state);
    node(1, NodeRole::Data).store(&mut state);
    node(5, NodeRole::Witness).store(&mut state);
    state
}

fn verified(signature: &[u8], by: u64, state: &Memory) -> Result<(), SignatureError> {
    let genesis_key = public(7);
    let context =
        VerifyContext { me: me(3), genesis_key: &genesis_key, state, verifier: &CommandVerifier };
    let by = NodeId::new(by).unwrap();
    SnapshotSignature::verify(signature, by, b"manifest", &context)
}

fn signed(signer: &TestSigner) -> Vec<u8> {
    signed_after(signer, &[])
}

fn signed_after(signer: &TestSigner, handovers: &[Handover]) -> Vec<u8> {
    let lineage = Lineage { epoch: signer.1, handovers: handovers.to_vec() };
    SnapshotSignature::sign(signer.0, signer, lineage, b"manifest").unwrap()
}

fn first_epoch() -> Lineage {
    Lineage::of(&state()).unwrap()
}

fn command_key(epoch: u32, seed: u8) -> CommandKey {
    CommandKey { epoch: Epoch::new(epoch).unwrap(), public: public(seed) }
}

fn handover(from_seed: u8, to: CommandKey) -> Handover {
    let signature = key(from_seed).sign(&Handover::message(me(1).cluster, &to));
    Handover { to, signature: signature.as_ref().try_into().unwrap() }
}

fn state_with(key: CommandKey) -> Memory {
    let mut state = state();
    let cluster = ClusterRecord::load(&state, &()).unwrap().unwrap();
    ClusterRecord { epoch: key.epoch, command_keys: vec![key], ..cluster }.store(&mut state);
    state
}

#[test]
fn snapshot_is_trusted_only_along_handovers() {
    let signer = |epoch, seed| TestSigner(me(1), Epoch::new(epoch).unwrap(), seed);
    let chain = [handover(7, command_key(2, 20)), handover(20, command_key(3, 30))];
    let (second, third) = (state_with(command_key(2, 20)), state_with(command_key(3, 30)));
    let newest = signed_after(&signer(3, 30), &chain);
    for state in [&Memory::default(), &state(), &second, &third] {
        verified(&newest, 1, state).unwrap();
    }
    // A node that joined in the last epoch pins its key.
    let (genesis_key, empty) = (&public(30), &Memory::default());
    let joiner = VerifyContext { me: me(3), genesis_key, state: empty, verifier: &CommandVerifier };
    SnapshotSignature::verify(&newest, NodeId::FIRST, b"manifest", &joiner).unwrap();

    let refused = |signer: TestSigner, handovers: &[Handover], state: &Memory| {
        verified(&signed_after(&signer, handovers), 1, state).unwrap_err();
    };
    // A link is missing, or signed by a stranger.
    refused(signer(3, 30), &chain[1..], &state());
    refused(signer(2, 66), &[handover(8, command_key(2, 66))], &state());
    // The signer is not at the end of the chain, or names another epoch.
    refused(signer(2, 20), &chain, &state());
    refused(signer(4, 30), &chain, &state());
    // After the switch, the old key signs neither a snapshot nor a handover.
    refused(signer(1, 7), &[], &second);
    refused(signer(2, 66), &[handover(7, command_key(2, 66))], &second);
    let old = signed(&signer(1, 7));
    SnapshotSignature::verify(&old, NodeId::FIRST, b"manifest", &joiner).unwrap_err();
    refused(signer(2, 20), &vec![chain[0].clone(); HANDOVERS_MAX + 1], &state());
}

#[test]
fn signature_has_a_fourth_field_only_after_a_rotation() {
    let first = signed(&TestSigner(me(1), Epoch::FIRST, 7));
    assert_eq!((&first[..5], first.len()), (&[0x83, 0x01, 0x01, 0x58, 0x40][..], 69));
    let handovers = [handover(7, command_key(2, 20))];
    let second = signed_after(&TestSigner(me(1), Epoch::new(2).unwrap(), 20), &handovers);
    assert_eq!(second[..5], [0x84, 0x01, 0x02, 0x58, 0x40]);
    assert_eq!(second[69..75], [0x81, 0x82, 0x82, 0x02, 0x58, 0x20]);
}

#[test]
fn state_is_not_signed_with_the_key_of_another_epoch() {
    let signer = TestSigner(me(1), Epoch::new(2).unwrap(), 20);
    SnapshotSignature::sign(me(1), &signer, first_epoch(), b"manifest").unwrap_err();
}

#[test]
fn a_snapshot_signed_by_a_data_node_is_accepted() {
    let by_1 = signed(&TestSigner(me(1), Epoch::FIRST, 7));
    verified(&by_1, 1, &state()).unwrap();
    // A node that joined after this node's applied index.
    let by_9 = signed(&TestSigner(me(9), Epoch::FIRST, 7));
    verified(&by_9, 9, &state()).unwrap();
    // A fresh node knows the genesis key and no cluster.
    verified(&by_1, 1, &Memory::default()).unwrap();
}

#[test]
fn a_snapshot_from_any_other_signer_is_rejected() {
    let state = state();
    let stranger = signed(&TestSigner(me(1), Epoch::FIRST, 8));
    verified(&stranger, 1, &state).unwrap_err();
    verified(&stranger, 1, &Memory::default()).unwrap_err();
    let witness = signed(&TestSigner(me(5), Epoch::FIRST, 7));
    verified(&witness, 5, &state).unwrap_err();
    let unknown_epoch = signed(&TestSigner(me(1), Epoch::new(2).unwrap(), 7));
    verified(&unknown_epoch, 1, &state).unwrap_err();
    let other_incarnation = NodeIdentity { incarnation: Incarnation::new(2).unwrap(), ..me(1) };
    verified(&signed(&TestSigner(other_incarnation, Epoch::FIRST, 7)), 1, &state).unwrap_err();
    let other_cluster = NodeIdentity { cluster: ClusterId::from_bytes([2; 16]), ..me(1) };
    verified(&signed(&TestSigner(other_cluster, Epoch::FIRST, 7)), 1, &state).unwrap_err();
}

#[test]
fn a_signature_covers_its_signer_and_its_purpose() {
    let by_1 = signed(&TestSigner(me(1), Epoch::FIRST, 7));
    verified(&by_1, 2, &state()).unwrap_err();
    let signer = TestSigner(me(1), Epoch::FIRST, 7);
    let (epoch, signature) = signer.sign(Purpose::Command, b"manifest").unwrap();
    let as_command =
        SnapshotSignature { incarnation: Incarnation::FIRST, epoch, signature, handovers: None };
    verified(&minicbor::to_vec(as_command).unwrap(), 1, &state()).unwrap_err();
}

#[test]
fn damaged_signatures_are_refused() {
    let good = signed(&TestSigner(me(1), Epoch::FIRST, 7));
    for len in 0..good.len() {
        verified(&good[..len], 1, &state()).unwrap_err();
    }
    for place in 0..good.len() {
        let mut bad = good.clone();
        bad[place] ^= 1;
        verified(&bad, 1, &state()).unwrap_err();
    }
}

#[test]
fn a_sealed_node_signs_nothing() {
    SnapshotSignature::sign(me(1), &SealedSigner, first_epoch(), b"manifest").unwrap_err();
    let batch = Batch { not_after_ms: 1, commands: Vec::new() };
    assert!(sign_batch(me(1), &SealedSigner, &batch).is_none());
}
