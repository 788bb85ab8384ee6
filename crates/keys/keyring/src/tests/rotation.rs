//! Only the new shares and bundle give a new root key, and it decrypts all existing records.

use ring::digest::{SHA256, digest};
use twinkeep_core::id::{DestinationId, Epoch, KeyId, KeyVersionNumber};
use twinkeep_core::record::{Digest, SealKind};
use twinkeep_core::root::{Files, Group, Handout, RootOrder, Staged, Starter};
use twinkeep_envelope::{OpenKey, SecretBytes};

use super::*;
use crate::auto_unseal::Holder;
use crate::seal::passphrase;
use crate::{
    Bundle, CommandVerifier, EPOCHS_MAX, Package, RecordError, RotationError, UnsealError,
};

const NAMES: [&str; 3] = ["ann", "ben", "cho"];

/// A packaged rotation, in which the operators get new keys and also hold the shares.
struct Ceremony {
    next: Keyring,
    package: Package,
    identities: Vec<Identity>,
}

impl Ceremony {
    fn new(current: &Keyring) -> Self {
        Self::with(current, |_| (), None)
    }

    fn with(current: &Keyring, change: fn(&mut RootOrder), secret: Option<&SecretBytes>) -> Self {
        let (members, identities) = operators();
        let mut order = order(current, Group { threshold: 2, members });
        change(&mut order);
        let next = current.successor(arena()).unwrap();
        let package = current.package(&next, &order, secret).unwrap();
        Self { next, package, identities }
    }

    fn handout(&self) -> &Handout {
        &self.package.handout
    }

    fn bundle(&self) -> Bundle {
        Bundle::parse(&self.handout().files.bundle).unwrap()
    }

    /// Changes the state as the switch does.
    fn switch(&self, cluster: &mut Cluster) {
        cluster.delete(RecordKind::RootKey);
        self.package.sealed.iter().for_each(|record| record.store(&mut cluster.state));
        cluster.change(|record| {
            record.epoch = self.next.epoch();
            record.command_keys = vec![self.next.command_key()];
        });
    }
}

fn order(current: &Keyring, group: Group) -> RootOrder {
    RootOrder {
        cluster: CLUSTER,
        incarnation: Incarnation::FIRST,
        number: 1,
        from: current.command_key(),
        approvers: group.clone(),
        operators: group.clone(),
        holders: Some(group),
        hsm_seal: false,
        members: Vec::new(),
        expires_ms: 1,
        compromised: None,
    }
}

fn secret() -> SecretBytes {
    SecretBytes::copy_of(b"correct horse")
}

fn material(keyring: &Keyring, state: &Memory, of: InstanceId) -> SealedRecord {
    let version = (&KeyId::from_bytes([0xa0; 16]), KeyVersionNumber::FIRST);
    keyring.seal_material(state, &instance(of), version, Revision::FIRST, &secret()).unwrap()
}

#[test]
fn only_the_new_shares_and_bundle_unseal_after_the_switch() {
    let mut cluster = Cluster::new();
    let ceremony = Ceremony::new(cluster.keyring());
    ceremony.switch(&mut cluster);
    let mut progress = UnsealProgress::new(ceremony.package.seals[0].clone()).unwrap();
    let mut offer = |at: usize| {
        let received = ceremony.identities[at].receive(&caller(NAMES[at]), ceremony.handout());
        progress.offer(received.unwrap().share.unwrap().danger_expose()).unwrap()
    };
    offer(2);
    let Step::Open(key) = offer(0) else { panic!("two shares must unseal") };
    let opened = Keyring::open(&cluster.state, &key, arena()).unwrap();
    assert_eq!(opened.command_key(), ceremony.handout().keys.command_key);
    let root = ceremony.bundle().recover(&ceremony.identities[1..]).unwrap();
    Keyring::open_with_root(&cluster.state, root, arena()).unwrap();

    let refused = Keyring::open(&cluster.state, &cluster.seal_key(), arena()).unwrap_err();
    assert!(matches!(refused, UnsealError::NoRootKey), "{refused}");
    let refused = cluster.keyring().reopen(&cluster.state, arena()).unwrap_err();
    assert!(matches!(refused, UnsealError::OtherRootKey), "{refused}");
    assert!(ceremony.bundle().recover(&cluster.identities).is_err());
}

#[test]
fn passphrase_seal_is_replaced_and_a_single_operator_recovers_a_development_cluster() {
    let mut cluster = Cluster::new();
    let development = |order: &mut RootOrder| {
        order.holders = None;
        order.operators.threshold = 1;
    };
    let ceremony = Ceremony::with(cluster.keyring(), development, Some(&secret()));
    let refused = cluster.keyring().package(&ceremony.next, &ceremony.handout().order, None);
    assert!(matches!(refused, Err(RotationError::NoPassphrase)));
    ceremony.switch(&mut cluster);
    let seal = &ceremony.package.seals[0];
    assert!(matches!(seal.kind, SealKind::Passphrase { .. }));
    Keyring::open(&cluster.state, &passphrase::open(seal, &secret()).unwrap(), arena()).unwrap();
    let received = ceremony.identities[2].receive(&caller("cho"), ceremony.handout()).unwrap();
    assert!(received.has_part && received.share.is_none());
    ceremony.bundle().verify(&ceremony.identities[2..]).unwrap();
}

#[test]
fn rewrapped_records_outlive_the_old_keys() {
    let mut cluster = Cluster::new();
    let (old, bucket) = (cluster.keyring(), DestinationId::from_bytes([1; 16]));
    let revised = InstanceRecord { revision: Revision::new(7).unwrap(), ..instance(INSTANCE) };
    let records = [
        material(old, &cluster.state, INSTANCE),
        old.seal_credential(&cluster.state, &revised, &secret()).unwrap(),
        old.seal_bucket_secret(bucket, &secret()).unwrap(),
    ];
    let ceremony = Ceremony::new(old);
    ceremony.switch(&mut cluster);
    for record in &records {
        let new = ceremony.next.rewrap(&cluster.state, record).unwrap();
        assert_eq!((record.blob.epoch(), new.blob.epoch()), (Some(1), Some(2)));
        assert_eq!(SealedRecord { blob: record.blob.clone(), ..new.clone() }, *record);
        let refused = cluster.keyring().rewrap(&cluster.state, &new).unwrap_err();
        assert!(matches!(refused, RecordError::NoEpochKey(_)), "{refused}");
        new.store(&mut cluster.state);
    }
    let damaged = SealedRecord { blob: flipped(&records[0].blob), ..records[0].clone() };
    assert!(matches!(ceremony.next.rewrap(&cluster.state, &damaged), Err(RecordError::Damaged(_))));

    cluster.delete(RecordKind::EpochKey);
    cluster.delete(RecordKind::InstanceKey);
    let (state, retired) = (&cluster.state, ceremony.next.reopen(&cluster.state, arena()).unwrap());
    assert!(ceremony.next.has_older_epochs() && !retired.has_older_epochs());
    for opened in [
        retired.open_material(state, &cluster.sealed(RecordKind::KeyMaterial)).unwrap(),
        retired.open_credential(state, INSTANCE).unwrap().unwrap(),
        retired.open_bucket_secret(state, bucket).unwrap().unwrap(),
    ] {
        assert!(opened.same_as(&secret()));
    }
    assert!(retired.open_material(state, &records[0]).is_err());
}

#[test]
fn derived_instance_key_needs_no_record_and_is_stable() {
    let cluster = Cluster::new();
    let next = cluster.keyring().successor(arena()).unwrap();
    let other = InstanceId::from_bytes([0x21; 16]);
    let record = material(&next, &cluster.state, other);
    let key =
        twinkeep_envelope::kdf::derive(next.current_key(), "twinkeep-instance-v1", &[0x21; 16]);
    let wrap = twinkeep_envelope::record::Wrap::parse(&record.blob).unwrap();
    assert_eq!((wrap.key, wrap.version), ([0x21; 16], 2));
    let opened = crate::records::open_record(&key, &wrap, CLUSTER, &record).unwrap();
    assert!(opened.same_as(&secret()));
}

#[test]
fn staged_keyring_opens_only_with_its_root_and_command_key() {
    let cluster = Cluster::new();
    let ceremony = Ceremony::new(cluster.keyring());
    let mut staged = Staged {
        handout: ceremony.handout().clone(),
        approvals: Vec::new(),
        starter: Starter { name: caller("admin"), key: None },
        seals: ceremony.package.seals.clone(),
        sealed: ceremony.package.sealed.clone(),
        reset: None,
    };
    let open = |staged: &Staged, root: OpenKey| Keyring::open_staged(staged, root, arena());
    let opened = open(&staged, ceremony.next.root().danger_copy()).unwrap();
    assert_eq!(opened.audit_key(), staged.handout.keys.audit_key);
    assert_eq!(cluster.keyring().sign_audit(b"").0, staged.handout.keys.former_audit_key);
    let refused = open(&staged, cluster.keyring().root().danger_copy()).unwrap_err();
    assert!(matches!(refused, UnsealError::OtherRootKey), "{refused}");
    staged.handout.keys.command_key.public[0] ^= 1;
    let refused = open(&staged, ceremony.next.root().danger_copy()).unwrap_err();
    assert!(matches!(refused, UnsealError::OtherCommandKey(_)), "{refused}");
}

#[test]
fn confirmations_and_handover_verify() {
    let cluster = Cluster::new();
    let ceremony = Ceremony::new(cluster.keyring());
    let Handout { order, keys, .. } = ceremony.handout();
    let confirm =
        |at: usize| ceremony.identities[at].confirm(caller(NAMES[at]), ceremony.handout());
    order.check_confirmations(keys, &[confirm(0), confirm(2)], &CommandVerifier).unwrap();
    let approval = ceremony.identities[1].approve_root(caller("ben"), order);
    assert!(order.check_confirmations(keys, &[confirm(0), approval], &CommandVerifier).is_err());

    let handover = cluster.keyring().hand_over(&keys.command_key);
    assert!(handover.is_signed_by(&order.from.public, CLUSTER, &CommandVerifier));
    assert!(!handover.is_signed_by(&keys.command_key.public, CLUSTER, &CommandVerifier));
}

#[test]
fn handout_is_received_only_by_its_people_and_only_intact() {
    let cluster = Cluster::new();
    let (ceremony, other) = (Ceremony::new(cluster.keyring()), Ceremony::new(cluster.keyring()));
    let (ann, handout) = (&ceremony.identities[0], ceremony.handout());
    assert!(matches!(ann.receive(&caller("eve"), handout), Err(RotationError::NotInOrder(_))));
    assert!(matches!(ann.receive(&caller("ben"), handout), Err(RotationError::OtherKey(_))));

    let with_files = |change: &dyn Fn(&mut Files)| {
        let mut changed = handout.clone();
        change(&mut changed.files);
        let digest = digest(&SHA256, &changed.files.to_bytes());
        changed.keys.files_sha256 = Digest(digest.as_ref().try_into().unwrap());
        changed
    };
    let with_bundle = |change: fn(&mut Bundle)| {
        let mut bundle = ceremony.bundle();
        change(&mut bundle);
        with_files(&|files| files.bundle = bundle.to_text())
    };
    let forged = [
        Handout { files: other.handout().files.clone(), ..handout.clone() },
        with_files(&|files| files.bundle.clone_from(&other.handout().files.bundle)),
        with_files(&|files| files.shares.truncate(2)),
        with_files(&|files| files.shares[0].age = files.shares[1].age.clone()),
        with_bundle(|bundle| bundle.threshold = 3),
        with_bundle(|bundle| bundle.shares[2].recipient = Identity::generate().recipient()),
        with_bundle(|bundle| bundle.set.0[0] ^= 1),
    ];
    for (at, forged) in forged.iter().enumerate() {
        let refused = ann.receive(&caller("ann"), forged);
        assert!(matches!(refused, Err(RotationError::Handout(_))), "{at}: {refused:?}");
    }
}

#[test]
fn order_for_another_root_key_is_not_packaged() {
    let cluster = Cluster::new();
    let next = cluster.keyring().successor(arena()).unwrap();
    let order = order(&next, Group { threshold: 2, members: operators().0 });
    let refused = cluster.keyring().package(&next, &order, None);
    assert!(matches!(refused, Err(RotationError::OtherOrder)));
}

#[test]
fn epochs_that_are_not_retired_are_limited() {
    let mut keyring = Keyring::generate(CLUSTER, arena()).unwrap();
    for _ in 1..EPOCHS_MAX {
        keyring = keyring.successor(arena()).unwrap();
    }
    assert_eq!(keyring.epoch(), Epoch::new(16).unwrap());
    assert!(matches!(keyring.successor(arena()), Err(RotationError::TooManyEpochs)));
}

#[test]
fn proof_of_being_unsealed_is_bound_to_node_connection_and_root_key() {
    let keyring = Keyring::generate(CLUSTER, arena()).unwrap();
    let holder =
        |node| Holder { cluster: CLUSTER, incarnation: Incarnation::FIRST, node: node_id(node) };
    let proof = keyring.prove_unsealed(holder(1), &[1; 32]);
    assert!(keyring.verify_unsealed(holder(1), &[1; 32], &proof));
    assert!(!keyring.verify_unsealed(holder(2), &[1; 32], &proof));
    assert!(!keyring.verify_unsealed(holder(1), &[2; 32], &proof));
    assert!(!keyring.successor(arena()).unwrap().verify_unsealed(holder(1), &[1; 32], &proof));
    for reflected in [keyring.prove_possession(&[1; 32]), keyring.ticket(holder(1)).prove(&[1; 32])]
    {
        assert!(!keyring.verify_unsealed(holder(1), &[1; 32], &reflected));
    }
}
