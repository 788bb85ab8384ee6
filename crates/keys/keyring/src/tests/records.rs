//! A record decrypts only under its own id and with its own keyring.

use twinkeep_core::id::{InstanceId, InstanceKeyVersion, KeyId, KeyVersionNumber, Revision};
use twinkeep_core::instance::Release;
use twinkeep_core::record::{Record as _, RecordKind, SealedRecord};
use twinkeep_envelope::SecretBytes;
use twinkeep_envelope::record::{Wrap, WrapLevel};

use super::{CLUSTER, Cluster, INSTANCE, arena, flipped, instance};
use crate::{CaName, Keyring, RecordError};

const KEY: KeyId = KeyId::from_bytes([0xa0; 16]);

fn material() -> SecretBytes {
    SecretBytes::copy_of(&[0x5a; 48])
}

fn seal(cluster: &Cluster) -> SealedRecord {
    let version = (&KEY, KeyVersionNumber::FIRST);
    cluster
        .keyring()
        .seal_material(&cluster.state, &instance(INSTANCE), version, Revision::FIRST, &material())
        .unwrap()
}

fn open(cluster: &Cluster, record: &SealedRecord) -> Result<SecretBytes, RecordError> {
    cluster.keyring().open_material(&cluster.state, record)
}

#[test]
fn material_decrypts_on_another_node() {
    let cluster = Cluster::new();
    let record = seal(&cluster);
    let other = Keyring::open(&cluster.state, &cluster.seal_key(), arena()).unwrap();
    let opened = other.open_material(&cluster.state, &record).unwrap();
    assert!(opened.same_as(&material()));
}

#[test]
fn record_names_its_id_and_wrapping_key() {
    let cluster = Cluster::new();
    let record = seal(&cluster);
    assert_eq!(record.kind, RecordKind::KeyMaterial);
    assert_eq!(record.instance, INSTANCE);
    assert_eq!(record.record_key, [&[0xa0; 16][..], &[0, 0, 0, 1]].concat());
    let levels = [
        (record, WrapLevel::Instance, *INSTANCE.as_bytes()),
        (cluster.sealed(RecordKind::InstanceKey), WrapLevel::Epoch, *CLUSTER.as_bytes()),
    ];
    for (record, level, key) in levels {
        assert_eq!(Wrap::parse(&record.blob), Ok(Wrap { level, key, version: 1 }));
    }
    let level = |kind| Wrap::parse(&cluster.sealed(kind).blob).unwrap().level;
    assert_eq!(level(RecordKind::EpochKey), WrapLevel::Root);
    assert_eq!(level(RecordKind::RootKey), WrapLevel::Seal);
}

#[test]
fn moved_or_modified_record_does_not_decrypt() {
    let cluster = Cluster::new();
    let record = seal(&cluster);
    let mut other_key = record.clone();
    other_key.record_key[0] ^= 1;
    let mut other_version = record.clone();
    other_version.record_key[19] = 2;
    let rolled = SealedRecord { revision: Revision::new(2).unwrap(), ..record.clone() };
    let schema = SealedRecord { schema: 2, ..record.clone() };
    let damaged = SealedRecord { blob: flipped(&record.blob), ..record.clone() };
    let other_kind = SealedRecord { kind: RecordKind::SecretVersion, ..record.clone() };
    for moved in [other_key, other_version, rolled, schema, damaged, other_kind] {
        let refused = open(&cluster, &moved).unwrap_err();
        assert!(matches!(refused, RecordError::Damaged(_)), "{moved:?}");
    }
}

#[test]
fn material_of_one_instance_does_not_decrypt_in_another() {
    let mut cluster = Cluster::new();
    let other = InstanceId::from_bytes([0x21; 16]);
    cluster.keyring().new_instance_key(&other).unwrap().store(&mut cluster.state);
    let moved = SealedRecord { instance: other, ..seal(&cluster) };
    assert!(matches!(open(&cluster, &moved), Err(RecordError::Damaged(_))));
}

#[test]
fn missing_instance_key_is_reported() {
    let cluster = Cluster::new();
    let foreign = instance(InstanceId::from_bytes([0x22; 16]));
    let refused = cluster
        .keyring()
        .seal_material(
            &cluster.state,
            &foreign,
            (&KEY, KeyVersionNumber::FIRST),
            Revision::FIRST,
            &material(),
        )
        .unwrap_err();
    assert!(matches!(
        refused,
        RecordError::NoInstanceKey(id, InstanceKeyVersion::FIRST) if id == foreign.id
    ));
}

#[test]
fn evicted_instance_key_is_reloaded_from_its_record() {
    let mut cluster = Cluster::new();
    let record = seal(&cluster);
    cluster.delete(RecordKind::InstanceKey);
    open(&cluster, &record).expect("the key is still cached");
    *cluster.keyring().instance_cache() = Default::default();
    assert!(matches!(open(&cluster, &record), Err(RecordError::NoInstanceKey(..))));
}

#[test]
fn key_of_a_released_instance_leaves_the_cache() {
    let mut cluster = Cluster::new();
    seal(&cluster);
    for (release, cached) in
        [(None, 1), (Some(Release::Running(None)), 1), (Some(Release::Done(1)), 0)]
    {
        let mut record = instance(INSTANCE);
        record.settings.release = release;
        record.store(&mut cluster.state);
        cluster.keyring().forget_released(&cluster.state).unwrap();
        assert_eq!(cluster.keyring().instance_cache().names().len(), cached);
    }
}

#[test]
fn damaged_instance_key_is_distinguished_from_damaged_material() {
    let mut cluster = Cluster::new();
    let record = seal(&cluster);
    *cluster.keyring().instance_cache() = Default::default();
    cluster.damage(RecordKind::InstanceKey);
    let refused = open(&cluster, &record).unwrap_err();
    assert!(matches!(refused, RecordError::Damaged(RecordKind::InstanceKey)));
}

#[test]
fn keyring_of_another_cluster_decrypts_nothing() {
    let cluster = Cluster::new();
    let record = seal(&cluster);
    let other = Cluster::new();
    assert!(other.keyring().open_material(&cluster.state, &record).is_err());
    assert!(other.keyring().open_material(&other.state, &record).is_err());
}

#[test]
fn ca_keys_decrypt_by_name() {
    let mut cluster = Cluster::new();
    let secret = |byte| SecretBytes::copy_of(&[byte; 80]);
    for (name, byte) in CaName::ALL.into_iter().zip(1..) {
        let keyring = cluster.keyring();
        let record = keyring.seal_ca_key(name, 0, Revision::FIRST, &secret(byte)).unwrap();
        record.store(&mut cluster.state);
    }
    for (name, byte) in CaName::ALL.into_iter().zip(1..) {
        let opened = cluster.keyring().open_ca_key(&cluster.state, name, 0).unwrap();
        assert!(opened.unwrap().same_as(&secret(byte)), "{name:?}");
    }
}

#[test]
fn ca_keys_cannot_be_swapped() {
    let mut cluster = Cluster::new();
    let keyring = cluster.keyring();
    let secret = SecretBytes::copy_of(&[1; 80]);
    let mut moved = keyring.seal_ca_key(CaName::Callers, 0, Revision::FIRST, &secret).unwrap();
    moved.record_key = b"nodes".to_vec();
    moved.store(&mut cluster.state);
    let opened = cluster.keyring().open_ca_key(&cluster.state, CaName::Nodes, 0);
    assert!(matches!(opened, Err(RecordError::Damaged(RecordKind::AuthorityKey))));
    let absent = cluster.keyring().open_ca_key(&cluster.state, CaName::Endpoints, 0);
    assert!(absent.unwrap().is_none());
}

#[test]
fn ca_key_cannot_be_moved_to_another_generation() {
    let mut cluster = Cluster::new();
    let secret = SecretBytes::copy_of(&[1; 80]);
    let keyring = cluster.keyring();
    let mut record = keyring.seal_ca_key(CaName::Nodes, 1, Revision::FIRST, &secret).unwrap();
    record.store(&mut cluster.state);
    record.record_key = twinkeep_core::ca::key_id("nodes", 2).2;
    record.store(&mut cluster.state);
    let open =
        |generation| cluster.keyring().open_ca_key(&cluster.state, CaName::Nodes, generation);
    assert!(open(1).unwrap().unwrap().same_as(&secret));
    assert!(matches!(open(2), Err(RecordError::Damaged(RecordKind::AuthorityKey))));
}

#[test]
fn page_token_key_survives_a_restart_and_differs_between_keyrings() {
    let (cluster, other) = (Cluster::new(), Cluster::new());
    let reopened = Keyring::open(&cluster.state, &cluster.seal_key(), arena()).unwrap();
    assert!(cluster.keyring().page_token_key().same_as(&reopened.page_token_key()));
    assert!(!other.keyring().page_token_key().same_as(&reopened.page_token_key()));
}

#[test]
fn request_digests_depend_on_request_and_keyring() {
    let (cluster, other) = (Cluster::new(), Cluster::new());
    let digest = cluster.keyring().request_digest(b"create");
    assert_eq!(digest, cluster.keyring().request_digest(b"create"));
    assert_ne!(digest, cluster.keyring().request_digest(b"create "));
    assert_ne!(digest, other.keyring().request_digest(b"create"));
    let reopened = Keyring::open(&cluster.state, &cluster.seal_key(), arena()).unwrap();
    assert_eq!(digest, reopened.request_digest(b"create"), "the same on every node");
}
