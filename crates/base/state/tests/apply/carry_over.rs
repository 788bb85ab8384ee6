//! A restore to an earlier point: what it applies again, and what it only lists.

use twinkeep_core::access_key::{AccessKey, AccessKeyChange, AccessKeyId};
use twinkeep_core::access_point::{AccessPointEdit, ClientKey, ClientKeyId, NetworkRule};
use twinkeep_core::audit::{Bucket, Destination, Policy};
use twinkeep_core::credential::{
    Credential, CredentialChange, CredentialId, Details, JwtIssuers, Offboarding, Serial,
};
use twinkeep_core::id::{DestinationId, InstanceId, TokenId};
use twinkeep_core::instance::{InstanceChange, InstanceEdit};
use twinkeep_core::lifecycle::{DAY_MS, LifecycleEdit};
use twinkeep_core::policy::Target;
use twinkeep_core::record::InstanceRecord;
use twinkeep_core::secret::{SecretEdit, Stage};
use twinkeep_core::state::{Table, Write as _};
use twinkeep_state::legacy;
use twinkeep_state::recovery::{
    CarriedOver, Item, add_admin, carry_over, fresh_node_id, trust_changes,
};

use super::compromise::{add_credentials, details, start_ca_rotation, valid_credentials};
use super::root::record_keys;
use super::secrets::{advance, edit_key, raised, succeeds};
use super::*;

pub(super) const TOKEN: CredentialId = CredentialId::Token(TokenId::from_bytes([1; 16]));
const NO_ITEMS: [&str; 0] = [];

pub(super) fn certificate(serial: u8) -> CredentialId {
    CredentialId::Certificate(Serial([serial; 16]))
}

pub(super) fn add(node: &mut Node, id: CredentialId, caller: &str) {
    succeeds(node, CredentialChange::Add(id, details(caller)).into());
}

pub(super) fn revoke(node: &mut Node, id: CredentialId) {
    succeeds(node, CredentialChange::Revoke { id, details: None, whole_chain: false }.into());
}

fn raise(node: &mut Node) {
    let expected = root::cluster(node).revision;
    applied(node, Command::RaiseVersion { to: ClusterVersion::NEWEST, expected });
}

pub(super) fn copy(node: &Node) -> Node {
    Node { state: node.state.clone(), index: node.index, key: pair(1), wall_ms: node.wall_ms }
}

/// Makes changes to a copy of the node, and carries them over to the node.
pub(super) fn go_back(point: &mut Node, later: impl FnOnce(&mut Node)) -> CarriedOver {
    let mut newest = copy(point);
    later(&mut newest);
    migrate_and_carry_over(point, &[&newest])
}

/// Migrates a node's state, and returns the version that it had.
pub(super) fn migrate(node: &mut Node) -> ClusterVersion {
    let version = root::cluster(node).version;
    legacy::migrate(&mut node.state, node.index, &RingVerifier).unwrap();
    version
}

/// Takes the steps of a restore.
pub(super) fn migrate_and_carry_over(point: &mut Node, others: &[&Node]) -> CarriedOver {
    let mut others: Vec<_> = others.iter().map(|other| copy(other)).collect();
    let versions: Vec<_> = others.iter_mut().map(migrate).collect();
    let others: Vec<_> = others.iter().map(|other| &other.state as _).zip(versions).collect();
    let version = migrate(point);
    carry_over((&mut point.state, version), &others, point.index, START_MS, &RingVerifier).unwrap()
}

/// As [`go_back`], and asserts that nothing is written. Returns the list for review.
fn listed(point: &mut Node, later: impl FnOnce(&mut Node)) -> Vec<String> {
    let mut before = copy(point);
    migrate(&mut before);
    let carried = go_back(point, later);
    assert_eq!(shown(&carried.applied), NO_ITEMS);
    assert!(point.state == before.state && !carried.needs_admin, "{carried:?}");
    shown(&carried.review)
}

pub(super) fn shown(items: &[Item]) -> Vec<String> {
    items.iter().map(|item| format!("{}: {}", item.kind, item.detail)).collect()
}

#[test]
fn equal_states_have_no_differences() {
    let node = &mut raised(ClusterVersion::NEWEST);
    add_credentials(node);
    succeeds(node, secrets::create());
    assert_eq!(listed(node, |_| ()), NO_ITEMS);
}

#[test]
fn every_kind_of_credential_is_revoked_again() {
    for version in [version::ACCESS_POINTS, ClusterVersion::NEWEST] {
        let node = &mut raised(version);
        add_credentials(node);
        let carried = go_back(node, |node| {
            revoke(node, certificate(1));
            revoke(node, TOKEN);
            succeeds(node, AccessKeyChange::Revoke(AccessKeyId::from_random([1; 22])).into());
            let client_key = ClientKeyId::from_random([1; 16]);
            access_points::apply(node, [AccessPointEdit::DeleteClientKey(client_key)]);
            let issuer = "k8s".parse().unwrap();
            succeeds(node, CredentialChange::SetIssuer(issuer, None, Some(Revision::FIRST)).into());
        });
        let kinds: Vec<_> = carried.applied.iter().map(|item| item.kind).collect();
        assert_eq!(kinds, ["certificate", "token", "AccessKey", "client key", "JWT issuer"]);
        assert_eq!(shown(&carried.review), NO_ITEMS);
        assert!(valid_credentials(node).is_empty());
        assert!(AccessKey::stored(&node.state).unwrap()[0].revoked_ms.is_some());
        assert!(record_keys(node, RecordKind::CallerSecret).is_empty());
        assert!(ClientKey::stored(&node.state, Some(&caller("app"))).unwrap().is_empty());
        assert!(JwtIssuers::load(&node.state, &()).unwrap().unwrap().issuers.is_empty());
    }
}

#[test]
fn token_and_access_key_whose_records_were_pruned_are_revoked() {
    let node = &mut raised(ClusterVersion::NEWEST);
    add_credentials(node);
    let carried = go_back(node, |node| {
        node.state.delete(Table::Cluster, &Credential::row(&TOKEN));
        node.state.delete(Table::Cluster, &AccessKey::row(&AccessKeyId::from_random([1; 22])));
    });
    assert_eq!(
        shown(&carried.applied),
        ["token: revoked (caller app)", "AccessKey: revoked (caller app)"]
    );
    assert_eq!(valid_credentials(node), [certificate(1)]);
}

#[test]
fn revocations_beyond_the_first_page_are_applied() {
    let node = &mut raised(ClusterVersion::NEWEST);
    let store_all = |node: &mut Node, revoked_ms| {
        for number in 0..2100_u128 {
            let id = CredentialId::Token(TokenId::from_bytes(number.to_be_bytes()));
            Credential { id, details: Some(details("app")), revoked_ms }.store(&mut node.state);
        }
    };
    store_all(node, None);
    assert_eq!(go_back(node, |node| store_all(node, Some(1))).applied.len(), 2100);
    assert!(valid_credentials(node).is_empty());
}

/// A certificate without a record is valid, so the point needs a record of each later one.
#[test]
fn later_certificates_get_records_and_later_tokens_are_lost() {
    let node = &mut raised(ClusterVersion::NEWEST);
    let carried = go_back(node, |node| {
        for id in [certificate(1), certificate(2), TOKEN] {
            add(node, id, "app");
        }
        revoke(node, certificate(1));
        let untrusted = Details { generation: Some(1), ..details("app") };
        succeeds(node, CredentialChange::Add(certificate(3), untrusted).into());
    });
    assert_eq!(shown(&carried.applied), ["certificate: revoked (caller app)"]);
    assert_eq!(
        shown(&carried.review),
        [
            "certificate: issued after the point, and valid (caller app)",
            "certificate: lost: absent at the point (caller app)",
            "token: lost: absent at the point (caller app)",
        ]
    );
    let stored = Credential::of_caller(&node.state, &caller("app"), 0, 9).unwrap();
    let stored: Vec<_> = stored.iter().map(|one| (one.id, one.revoked_ms.is_some())).collect();
    assert_eq!(stored, [(certificate(1), true), (certificate(2), false)]);
}

#[test]
fn revocation_is_applied_to_a_point_whose_version_had_no_credential_records() {
    let node = &mut raised(version::EXTERNAL);
    let carried = go_back(node, |node| {
        raise(node);
        succeeds(node, create_key(2));
        add(node, certificate(1), "app");
        revoke(node, certificate(2));
    });
    assert_eq!(shown(&carried.applied), ["certificate: revoked"]);
    assert!(Credential::load(&node.state, &certificate(2)).unwrap().unwrap().revoked_ms.is_some());
}

#[test]
fn revoking_the_last_admin_needs_a_new_one() {
    let needs_admin = |valid: &[(CredentialId, &str)], revoked: CredentialId| {
        let node = &mut raised(ClusterVersion::NEWEST);
        valid.iter().for_each(|(id, caller)| add(node, *id, caller));
        go_back(node, |node| revoke(node, revoked)).needs_admin
    };
    assert!(needs_admin(&[(TOKEN, "admin"), (certificate(1), "app")], TOKEN));
    assert!(needs_admin(&[], certificate(1)), "an unrecorded certificate may be an admin's");
    assert!(!needs_admin(&[(TOKEN, "admin"), (certificate(1), "admin")], TOKEN));
    assert!(!needs_admin(&[(TOKEN, "app")], TOKEN));

    let node = &mut raised(ClusterVersion::NEWEST);
    let expired = Details { expires_ms: START_MS - 1, ..details("admin") };
    succeeds(node, CredentialChange::Add(TOKEN, expired).into());
    assert!(go_back(node, |node| revoke(node, certificate(1))).needs_admin);
}

#[test]
fn new_admin_gets_the_role_and_a_record_of_its_certificate() {
    let node = &mut raised(version::EXTERNAL);
    migrate(node);
    add_admin(&mut node.state, Serial([1; 16]), details("new"), node.index, &RingVerifier).unwrap();
    let binding = Binding::load(&node.state, &caller("new")).unwrap().unwrap();
    assert!(binding.can_manage_access(None));
    assert_eq!(valid_credentials(node), [certificate(1)]);
}

#[test]
fn later_disable_is_applied_again_and_a_later_deletion_is_not() {
    let node = &mut raised(ClusterVersion::NEWEST);
    let carried = go_back(node, |node| {
        succeeds(node, move_key(1, KeyEvent::Disable, 1));
        succeeds(node, edit_key(node, LifecycleEdit::ScheduleDeletion(7)));
        (0..8).for_each(|_| advance(node, DAY_MS));
        succeeds(node, edit_key(node, LifecycleEdit::Destroy));
    });
    assert_eq!(shown(&carried.applied), ["key: disabled"]);
    assert_eq!(shown(&carried.review), ["key: deletion not repeated"]);
    assert_eq!((node.key(1).state, node.key(1).revision.get()), (KeyState::Disabled, 2));
    assert_eq!(record_keys(node, RecordKind::KeyMaterial).len(), 1);
}

#[test]
fn key_that_is_pending_deletion_at_the_point_stays_disabled_when_that_is_cancelled() {
    let node = &mut raised(ClusterVersion::NEWEST);
    succeeds(node, edit_key(node, LifecycleEdit::ScheduleDeletion(7)));
    let carried = go_back(node, |node| {
        succeeds(node, edit_key(node, LifecycleEdit::CancelDeletion));
        succeeds(node, move_key(1, KeyEvent::Disable, 3));
    });
    assert_eq!(shown(&carried.review), ["key: its deletion is not cancelled"]);
    assert_eq!(node.key(1).state, KeyState::PendingDeletion);
    succeeds(node, edit_key(node, LifecycleEdit::CancelDeletion));
    assert_eq!(node.key(1).state, KeyState::Disabled);
}

#[test]
fn key_that_was_enabled_again_stays_enabled() {
    let carried = go_back(&mut raised(ClusterVersion::NEWEST), |node| {
        succeeds(node, move_key(1, KeyEvent::Disable, 1));
        succeeds(node, edit_key(node, LifecycleEdit::ScheduleDeletion(7)));
        succeeds(node, edit_key(node, LifecycleEdit::CancelDeletion));
        succeeds(node, move_key(1, KeyEvent::Enable, 4));
    });
    assert_eq!(carried, CarriedOver::default());
}

#[test]
fn later_resources_are_listed_as_lost() {
    let review = listed(&mut raised(ClusterVersion::NEWEST), |node| {
        succeeds(node, create_key(2));
        succeeds(node, secrets::create());
        succeeds(node, create_instance("later", InstanceId::from_bytes([0x21; 16])));
        let first = KeyVersionRecord::load(&node.state, &(node.key(1).id, KeyVersionNumber::FIRST))
            .unwrap()
            .unwrap();
        KeyVersionRecord { number: KeyVersionNumber::new(3).unwrap(), ..first }
            .store(&mut node.state);
    });
    assert_eq!(
        review,
        [
            "instance: lost: absent at the point",
            "key: lost: version 3",
            "key: lost: absent at the point",
            "secret: lost: absent at the point",
        ]
    );
}

#[test]
fn later_deletions_are_only_listed() {
    let node = &mut raised(ClusterVersion::NEWEST);
    succeeds(node, secrets::create());
    let review = listed(node, |node| {
        succeeds(node, secrets::edit(node, SecretEdit::ForceDelete));
        succeeds(node, edit_key(node, LifecycleEdit::ScheduleDeletion(7)));
        let expected = InstanceRecord::load(&node.state, &INSTANCE).unwrap().unwrap().revision;
        let edit = InstanceEdit::ScheduleRelease(7);
        succeeds(node, InstanceChange::Edit { instance: INSTANCE, edit, expected }.into());
    });
    assert_eq!(
        review,
        ["instance", "key", "secret"].map(|kind| format!("{kind}: deletion not repeated"))
    );
}

#[test]
fn later_roles_policies_and_secret_versions_are_only_listed() {
    let node = &mut raised(version::ACCESS_POINTS);
    let bind = |role, expected| {
        let grants = vec![Grant { role, scope: Scope::Cluster }];
        Command::SetBinding { caller: caller("app"), grants, expected }
    };
    let rule = |source: &str| {
        let rule =
            NetworkRule { description: Default::default(), sources: vec![source.parse().unwrap()] };
        AccessPointEdit::NetworkRule("lan".parse().unwrap(), Some(rule))
    };
    succeeds(node, secrets::create());
    succeeds(node, bind(Role::KeyAdmin, None));
    access_points::apply(node, [rule("10.0.0.0/8")]);
    let review = listed(node, |node| {
        succeeds(node, bind(Role::Auditor, Some(Revision::FIRST)));
        let target = Target::Caller(caller("guest"), "p".parse().unwrap());
        succeeds(node, secrets::attach(target, None));
        for target in [Target::Key(node.key(1).id), Target::Secret("db".parse().unwrap())] {
            succeeds(node, secrets::attach(target, Some(Revision::FIRST)));
        }
        let put = SecretEdit::Put(secrets::version(2), vec![Stage::current()]);
        succeeds(node, secrets::edit(node, put));
        // This moves the network rule to a row of its own.
        raise(node);
        access_points::apply(node, [rule("10.1.0.0/16")]);
        let bucket =
            Bucket { url: "file:///a".into(), access_key_id: String::new(), ca_pem: String::new() };
        let id = DestinationId::from_bytes([1; 16]);
        Destination {
            id,
            scope: INSTANCE,
            bucket,
            policy: Policy::DEFAULT,
            enabled_ms: 0,
            disabled: None,
        }
        .store(&mut node.state);
    });
    assert_eq!(
        review,
        [
            "caller: roles: has again key-admin on the cluster",
            "caller: its policies changed",
            "key: its policy changed",
            "network rule: its sources changed",
            "secret: its policy changed",
            "audit destination: lost: absent at the point (file:///a)",
            "caller: roles: lacks auditor on the cluster",
            "secret: versions: lacks v2",
            "caller: its default instances changed",
            "secret: its stages changed",
        ]
    );
}

#[test]
fn differences_that_widen_access_come_first() {
    let node = &mut raised(ClusterVersion::NEWEST);
    let tags = [("share".parse().unwrap(), "partner".parse().unwrap())];
    succeeds(node, edit_key(node, LifecycleEdit::Tag(tags.into())));
    let review = listed(node, |node| {
        let KeyRecord { id: key, revision: expected, .. } = node.key(1);
        succeeds(
            node,
            Command::DescribeKey {
                key,
                description: twinkeep_core::name::Description::parse("new").unwrap(),
                expected,
            },
        );
        add(node, TOKEN, "app");
        succeeds(node, edit_key(node, LifecycleEdit::Untag(["share".parse().unwrap()].into())));
        succeeds(node, edit_key(node, LifecycleEdit::Protect(true)));
        node.state.put(Table::Cluster, b"undeclared/\n", vec![1]);
    });
    assert_eq!(
        review,
        [
            "key: its deletion protection changed",
            "key: tags: has again share=partner",
            "record: changed",
            "token: lost: absent at the point (caller app)",
            "key: its description changed"
        ]
    );
}

#[test]
fn id_of_a_later_node_is_not_used_again() {
    let node = &mut raised(ClusterVersion::NEWEST);
    go_back(node, |node| {
        admitted_and_joined(node, &record(4, NodeRole::Data, "a", 2, Standing::Learner))
    });
    assert_eq!(fresh_node_id(&node.state).unwrap().get(), 5);
}

#[test]
fn changes_of_the_root_key_the_operators_and_the_cas_are_named() {
    let node = &mut raised(ClusterVersion::NEWEST);
    let point = node.state.clone();
    let changes = |node: &Node| trust_changes(&point, &node.state).unwrap();
    assert_eq!(changes(node), NO_ITEMS);
    applied(node, start_ca_rotation(node, 1));
    assert_eq!(changes(node), ["CAs"]);
    ClusterRecord { approvals_min: 3, ..root::cluster(node) }.store(&mut node.state);
    assert_eq!(changes(node), ["operators", "CAs"]);
    // Another incarnation can have another root key under the same number.
    let command_keys = vec![CommandKey { epoch: Epoch::FIRST, public: [7; 32] }];
    ClusterRecord { command_keys, ..root::cluster(node) }.store(&mut node.state);
    assert_eq!(changes(node), ["root key", "operators", "CAs"]);
}

#[test]
fn offboarding_is_applied_again_and_a_reinstatement_is_only_listed() {
    let node = &mut raised(ClusterVersion::NEWEST);
    let stored = |node: &Node| Offboarding::load(&node.state, &caller("eve")).unwrap().unwrap();
    let carried = go_back(node, |node| {
        succeeds(node, CredentialChange::Offboard(caller("eve"), None, Vec::new()).into());
    });
    assert_eq!(shown(&carried.applied), ["offboarding: offboarded"]);
    assert_eq!(shown(&carried.review), NO_ITEMS);
    assert_eq!(stored(node).reinstated_ms, None);
    let review = listed(node, |node| {
        succeeds(node, CredentialChange::Reinstate(caller("eve"), stored(node).at_ms).into());
    });
    assert_eq!(review, ["offboarding: reinstated after the point, and still offboarded"]);
}

#[test]
fn offboarding_of_a_subject_is_applied_again_with_its_callers() {
    let node = &mut raised(ClusterVersion::NEWEST);
    let carried = go_back(node, |node| {
        let subject = Some(("sso".parse().unwrap(), "eve".to_owned()));
        let change = CredentialChange::Offboard(caller("subject.1"), subject, vec![caller("eve")]);
        succeeds(node, change.into());
    });
    assert_eq!(carried.applied.len(), 2, "{carried:?}");
    assert!(Offboarding::blocks(&node.state, &caller("eve")).unwrap());
}
