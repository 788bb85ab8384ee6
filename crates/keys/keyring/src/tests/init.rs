//! Validation of the parameters of a new cluster.

use twinkeep_core::record::{Operator, RecordKind};
use twinkeep_envelope::SecretBytes;

use super::{CLUSTER, arena, caller, operators};
use crate::recovery::{BundleError, Identity};
use crate::{InitError, InitOptions, NewSeal, Quorum, initialize};

fn error_after(change: impl FnOnce(&mut InitOptions<'_>)) -> InitError {
    let (operators, _) = operators();
    let recovery = Quorum::new(2, 3).unwrap();
    let seals = [NewSeal::Shamir(recovery)];
    let mut options = InitOptions {
        cluster: CLUSTER,
        seals: &seals,
        operators: &operators,
        recovery,
        dev: false,
    };
    change(&mut options);
    initialize(&options, arena()).unwrap_err()
}

#[test]
fn cluster_without_a_seal_is_refused() {
    assert!(matches!(error_after(|options| options.seals = &[]), InitError::NoSeal));
}

#[test]
fn passphrase_is_refused_outside_development() {
    let secret = SecretBytes::copy_of(b"correct horse");
    let seals = [NewSeal::Passphrase(&secret)];
    let (operators, _) = operators();
    let recovery = Quorum::new(2, 3).unwrap();
    let options = InitOptions {
        cluster: CLUSTER,
        seals: &seals,
        operators: &operators,
        recovery,
        dev: false,
    };
    let refused = initialize(&options, arena()).unwrap_err();
    assert!(matches!(refused, InitError::PassphraseOutsideDev));
}

#[test]
fn single_operator_is_refused_outside_development() {
    let (operators, _) = operators();
    let recovery = Quorum::SINGLE;
    let seals = [NewSeal::Shamir(Quorum::new(2, 3).unwrap())];
    let mut options = InitOptions {
        cluster: CLUSTER,
        seals: &seals,
        operators: &operators[..1],
        recovery,
        dev: false,
    };
    let refused = initialize(&options, arena()).unwrap_err();
    assert!(matches!(refused, InitError::TooFewOperators));
    options.dev = true;
    initialize(&options, arena()).unwrap();
}

#[test]
fn each_operator_gets_one_share() {
    let refused = error_after(|options| options.operators = &options.operators[..2]);
    let InitError::Bundle(BundleError::OperatorCount { shares: 3, operators: 2 }) = refused else {
        panic!("{refused}")
    };
}

fn bundle_error(operators: &[Operator]) -> BundleError {
    let recovery = Quorum::new(2, u8::try_from(operators.len()).unwrap()).unwrap();
    let seals = [NewSeal::Shamir(recovery)];
    let options = InitOptions { cluster: CLUSTER, seals: &seals, operators, recovery, dev: false };
    match initialize(&options, arena()).unwrap_err() {
        InitError::Bundle(refused) => refused,
        other => panic!("{other}"),
    }
}

#[test]
fn operator_with_two_shares_is_refused() {
    let (mut operators, _) = operators();
    operators[2].recipient = operators[0].recipient.clone();
    let refused = bundle_error(&operators);
    assert!(matches!(refused, BundleError::Duplicate { operator } if operator == caller("cho")));

    operators[2].recipient = Identity::generate().recipient();
    operators[2].name = caller("ann");
    assert!(matches!(bundle_error(&operators), BundleError::Duplicate { .. }));

    operators[2].name = caller("cho");
    operators[2].signing_key = operators[0].signing_key;
    assert!(matches!(bundle_error(&operators), BundleError::Duplicate { .. }));
}

#[test]
fn invalid_age_recipient_is_refused() {
    let (mut operators, identities) = operators();
    for wrong in ["", "age1qqqq", "ssh-ed25519 AAAA", &identities[1].danger_to_text()] {
        operators[1].recipient = wrong.to_owned();
        let refused = bundle_error(&operators);
        assert!(
            matches!(refused, BundleError::Recipient { operator, .. } if operator == caller("ben"))
        );
    }
}

#[test]
fn every_seal_gets_a_record_of_the_root_key() {
    let secret = SecretBytes::copy_of(b"correct horse");
    let (operators, _) = operators();
    let recovery = Quorum::new(2, 3).unwrap();
    let seals = [NewSeal::Passphrase(&secret), NewSeal::Shamir(recovery)];
    let options =
        InitOptions { cluster: CLUSTER, seals: &seals, operators: &operators, recovery, dev: true };
    let output = initialize(&options, arena()).unwrap();
    let roots = output.sealed.iter().filter(|record| record.kind == RecordKind::RootKey);
    let names: Vec<_> = roots.map(|record| record.record_key.clone()).collect();
    let ids: Vec<_> = output.seals.iter().map(|seal| seal.id.0.to_vec()).collect();
    assert_eq!(names, ids);
    assert_eq!(output.shares.len(), 3);
}
