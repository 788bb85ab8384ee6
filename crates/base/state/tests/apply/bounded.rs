//! The size of idempotency records, and the cost of a token beside revoked ones.

use std::num::NonZeroU32;

use twinkeep_core::access::Permission;
use twinkeep_core::credential::{Credential, CredentialChange, CredentialId, Details};
use twinkeep_core::id::TokenId;
use twinkeep_core::lifecycle::DAY_MS;
use twinkeep_core::name::Description;
use twinkeep_core::secret::{
    NewVersion, Secret, SecretChange, SecretEdit, SecretName, Stage, VERSIONS_MAX, Version,
};
use twinkeep_core::state::{Read as _, Table};
use twinkeep_testkit::tier::sized;

use super::costs::cost;
use super::secrets::{create, raised, refusal, succeeds, version};
use super::*;

const OLD: ClusterVersion = version::SECRET_ROTATION;
const NEW: ClusterVersion = version::BOUNDED_STATE;

fn raise(node: &mut Node) {
    let expected = ClusterRecord::load(&node.state, &()).unwrap().unwrap().revision;
    succeeds(node, Command::RaiseVersion { to: NEW, expected });
}

fn long_text() -> Description {
    Description::parse(&"d".repeat(Description::LEN_MAX)).unwrap()
}

/// Stores a secret with the longest names and the most versions, and returns a write to it.
fn put_to_largest_secret(node: &mut Node) -> Command {
    succeeds(node, create());
    let mut secret =
        Secret::load(&node.state, &(INSTANCE, "db".parse().unwrap())).unwrap().unwrap();
    let id = |number: u64| format!("{number:064}").parse().unwrap();
    let old =
        |number| Version { id: id(number), number: Some(number), ..secret.versions[0].clone() };
    secret.versions = (1..=VERSIONS_MAX as u64).map(old).collect();
    secret.stages = [(Stage::current(), id(1))].into();
    secret.name = SecretName::last_with_prefix("").unwrap();
    secret.description = long_text();
    secret.metadata.custom = (0..64).map(|n| (format!("{n:0128}"), "v".repeat(512))).collect();
    secret.metadata.settings.max_versions = NonZeroU32::new(256);
    secret.metadata.settings.delete_after_seconds = NonZeroU32::new(3600);
    secret.versions_added = 1_000_000_000;
    secret.revision = Revision::new(1_000_000_000).unwrap();
    secret.store(&mut node.state);
    SecretChange::Edit {
        instance: INSTANCE,
        name: secret.name,
        expected: (secret.origin, secret.revision),
        precondition: Default::default(),
        edit: SecretEdit::Put(NewVersion { id: Some(id(0)), ..version(2) }, vec![Stage::current()]),
    }
    .into()
}

#[test]
fn idempotency_record_of_the_largest_secret_is_small_from_version_23() {
    let [old, new] = [OLD, NEW].map(|version| {
        let node = &mut raised(version);
        let token = Token {
            token: [1; 16],
            operation: Permission::PutSecretValue,
            digest: Digest([2; 32]),
        };
        let actor = Some(caller(&"c".repeat(CallerName::LEN_MAX)));
        let proposal =
            Proposal { token: Some(token), ..Proposal::new(actor, put_to_largest_secret(node)) };
        let signed = node.sign(1, &node.key, vec![proposal]);
        let first = node.apply_signed(&signed);
        if version == OLD {
            raise(node);
        }
        assert_eq!(node.apply_signed(&signed), first);
        node.state.scan(Table::Tokens, &[1; 16], &[], 1).unwrap()[0].1.len()
    });
    println!("{old} bytes, then {new}");
    assert!(old > 50_000 && new < 512);
}

fn token(number: usize) -> CredentialId {
    CredentialId::Token(TokenId::from_bytes((number as u128).to_be_bytes()))
}

fn details() -> Details {
    Details {
        caller: caller("app"),
        sha256: Digest([0; 32]),
        created_by: None,
        created_ms: START_MS,
        expires_ms: START_MS + DAY_MS / 2,
        description: Default::default(),
        renewal_of: None,
        generation: None,
        is_final: false,
    }
}

fn add(number: usize) -> Command {
    CredentialChange::Add(token(number), details()).into()
}

fn revoke(number: usize) -> Command {
    CredentialChange::Revoke { id: token(number), details: None, whole_chain: false }.into()
}

#[test]
fn cost_of_a_token_ignores_revoked_ones_from_version_23() {
    let cost_beside = |version, revoked: usize| {
        let node = &mut raised(version);
        for first in (0..revoked).step_by(20) {
            node.apply((first..first + 20).flat_map(|n| [add(n), revoke(n)]).collect());
        }
        cost(node, add(revoked)).1
    };
    assert!(cost_beside(OLD, 100) > 2 * cost_beside(OLD, 20));
    assert_eq!(cost_beside(NEW, sized(100, 10_000)), cost_beside(NEW, 20));
}

#[test]
fn limit_of_valid_credentials_follows_an_upgrade_revocations_and_the_clock() {
    let node = &mut raised(OLD);
    let max = Credential::PER_CALLER_MAX;
    let assert_full = |node: &mut Node| {
        assert!(matches!(refusal(node, add(2 * max)), Refusal::LimitReached { .. }));
    };
    let tick = |node: &mut Node, unix_ms| {
        node.wall_ms = unix_ms;
        succeeds(node, Command::Clock { unix_ms });
    };
    node.apply(vec![add(0), revoke(0), add(1), add(2)]);
    raise(node);
    for numbers in (3..max).collect::<Vec<_>>().chunks(100) {
        node.apply(numbers.iter().copied().map(add).collect());
    }
    succeeds(node, add(max));
    assert_full(node);
    node.apply(vec![revoke(0), revoke(1), revoke(1)]);
    succeeds(node, add(max + 1));
    assert_full(node);

    tick(node, START_MS + DAY_MS);
    succeeds(node, add(max + 2));
    succeeds(node, Command::SetClock { unix_ms: START_MS, expected_ms: START_MS + DAY_MS });
    assert_full(node);

    (1..30).for_each(|day| tick(node, START_MS + day * DAY_MS));
    let mut left = node.state.scan(Table::Cluster, b"credential", &[], usize::MAX).unwrap();
    left.retain(|(row, _)| row != b"credential-sweep");
    assert_eq!(left, []);
}
