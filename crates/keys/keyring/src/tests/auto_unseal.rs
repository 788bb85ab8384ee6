//! Tickets, and the root key under a host's credential.

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use twinkeep_core::id::{ClusterId, Incarnation};
use twinkeep_envelope::kdf::derive;

use super::{CLUSTER, Cluster, arena, node_id};
use crate::auto_unseal::{Holder, HostCredential, Ticket};
use crate::{Keyring, UnsealError};

fn holder() -> Holder {
    Holder { cluster: CLUSTER, incarnation: Incarnation::FIRST, node: node_id(2) }
}

fn other_holders() -> [Holder; 3] {
    [
        Holder { node: node_id(3), ..holder() },
        Holder { incarnation: Incarnation::new(2).unwrap(), ..holder() },
        Holder { cluster: ClusterId::from_bytes([9; 16]), ..holder() },
    ]
}

fn credential(byte: u8) -> HostCredential {
    HostCredential::parse(&hex::encode([byte; 32])).unwrap()
}

#[test]
fn ticket_is_valid_for_one_holder_root_key_and_connection() {
    let cluster = Cluster::new();
    let ticket = cluster.keyring().ticket(holder());
    let proof = Ticket::from_bytes(&ticket.danger_to_bytes()).unwrap().prove(&[1; 32]);
    assert!(ticket.verify(&[1; 32], &proof));
    assert!(!ticket.verify(&[2; 32], &proof));
    assert!(!ticket.verify(&[1; 32], &[]));
    assert!(!Cluster::new().keyring().ticket(holder()).verify(&[1; 32], &proof));
    for other in other_holders() {
        assert!(!cluster.keyring().ticket(other).verify(&[1; 32], &proof), "{other:?}");
    }
}

#[test]
fn wrapped_root_key_needs_its_credential_its_holder_and_every_byte() {
    let cluster = Cluster::new();
    let wrapped = cluster.keyring().wrap_root(holder(), &credential(7)).unwrap();
    assert_ne!(wrapped, cluster.keyring().wrap_root(holder(), &credential(7)).unwrap());
    let root = || credential(7).unwrap_root(holder(), &wrapped).unwrap();
    Keyring::open_with_root(&cluster.state, root(), arena()).unwrap();
    let outdated = Keyring::open_with_root(&Cluster::new().state, root(), arena());
    assert!(matches!(outdated, Err(UnsealError::OtherRootKey)));

    assert!(credential(8).unwrap_root(holder(), &wrapped).is_none());
    for other in other_holders() {
        assert!(credential(7).unwrap_root(other, &wrapped).is_none(), "{other:?}");
    }
    for at in 0..wrapped.len() {
        let mut damaged = wrapped.clone();
        damaged[at] ^= 1;
        assert!(credential(7).unwrap_root(holder(), &damaged).is_none(), "{at}");
        assert!(credential(7).unwrap_root(holder(), &wrapped[..at]).is_none(), "{at}");
    }
}

/// The constants were computed with Python's `hmac` and `cryptography`.
#[test]
fn format_1_is_stable() {
    const WRAPPED: &str = "010303030303030303030303030303030303030303030303030303030303030303\
        5f3a970e10242c5a3f15d3ce5f4466ee01bf31995bf867facc1aee68afac4a593ea8053\
        dacfda92d18749b39f9caa9d8";
    const PROOF: &str = "7034aa3bf4fdee73d1726a489f04a16ffe231ce3ebd4fedf8d6fe26ee0f34cb8";
    let root = credential(7).unwrap_root(holder(), &hex::decode(WRAPPED).unwrap()).unwrap();
    assert_eq!(root.danger_expose(), &[5; 32]);
    assert_eq!(hex::encode(Ticket::from_bytes(&[1; 33]).unwrap().prove(&[2; 32])), PROOF);

    let cluster = Cluster::new();
    let context = [&[0x10; 16][..], &1_u64.to_be_bytes(), &2_u64.to_be_bytes()].concat();
    let expected = derive(cluster.keyring().root(), "twinkeep-ticket-v1", &context);
    let stored = cluster.keyring().ticket(holder()).danger_to_bytes();
    assert_eq!(&stored[1..], expected.danger_expose());
}

#[test]
fn credential_is_exactly_64_hexadecimal_digits() {
    let inputs = ("[0-9a-fA-F]{62,66}", "[g-zé]?", "[ \r\n]{0,2}");
    let checked = TestRunner::deterministic().run(&inputs, |(digits, other, space)| {
        let parsed = HostCredential::parse(&format!("{space}{digits}{other}{space}"));
        prop_assert_eq!(parsed.is_ok(), digits.len() == 64 && other.is_empty());
        Ok(())
    });
    checked.unwrap();
}
