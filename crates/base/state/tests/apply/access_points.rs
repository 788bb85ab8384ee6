//! Access points: versions, replays, quotas and release.

use twinkeep_core::access_point::{
    AccessPoint, AccessPointChange, AccessPointEdit, Catalog, ClientKey, ClientKeyId, NamedPolicy,
    Template,
};
use twinkeep_core::instance::Release;
use twinkeep_core::policy::Usage;
use twinkeep_core::record::{Binding, InstanceRecord};

use super::secrets::{raised, refusal, succeeds};
use super::*;

pub(super) fn command(node: &Node, edit: AccessPointEdit) -> Command {
    let version = ClusterRecord::load(&node.state, &()).unwrap().unwrap().version;
    let as_of = (version >= version::SCALING).then_some(node.index);
    let expected = Catalog::stored(&node.state).unwrap().revision;
    AccessPointChange { edit, expected, as_of }.into()
}

pub(super) fn apply(node: &mut Node, edits: impl IntoIterator<Item = AccessPointEdit>) {
    for edit in edits {
        succeeds(node, command(node, edit));
    }
}

fn policy(resource: &str) -> AccessPointEdit {
    let policy = NamedPolicy {
        description: Default::default(),
        instance: INSTANCE,
        permissions: [Template::KeyUser].into(),
        resources: vec![resource.parse().unwrap()],
        network_rules: [].into(),
    };
    AccessPointEdit::Policy("p".parse().unwrap(), Some(policy))
}

fn point(name: &str) -> AccessPointEdit {
    let policies = ["p".parse().unwrap()].into();
    AccessPointEdit::AccessPoint(
        caller(name),
        Some(AccessPoint { description: Default::default(), policies }),
    )
}

#[test]
fn replay_does_not_restore_a_deleted_client_key() {
    let node = &mut raised(version::ACCESS_POINTS);
    apply(node, [policy("*"), point("a")]);
    let id = ClientKeyId::from_random([1; 16]);
    let key = ClientKey {
        id,
        access_point: caller("a"),
        public_key: vec![1],
        created_by: caller("admin"),
        created_ms: 0,
        not_before_ms: 0,
        not_after_ms: 1,
    };
    let add = command(node, AccessPointEdit::AddClientKey(key));
    succeeds(node, add.clone());
    apply(node, [AccessPointEdit::DeleteClientKey(id)]);
    assert!(matches!(refusal(node, add), Refusal::RevisionMismatch { .. }));
    assert_eq!(ClientKey::stored(&node.state, None).unwrap(), []);
}

#[test]
fn policy_that_fits_only_some_of_its_access_points_changes_none() {
    let node = &mut raised(version::ACCESS_POINTS);
    apply(node, [policy("alias/a"), point("a"), point("b")]);
    let (usage, before) =
        (Usage::of(&node.state, INSTANCE).unwrap(), Binding::all(&node.state).unwrap());
    Usage { policy_bytes: Usage::POLICY_BYTES_MAX - 1, ..usage }.store(&mut node.state);
    assert!(matches!(
        refusal(node, command(node, policy("alias/ab"))),
        Refusal::LimitReached { .. }
    ));
    assert_eq!(Binding::all(&node.state).unwrap(), before);

    usage.store(&mut node.state);
    apply(
        node,
        [
            policy("alias/ab"),
            AccessPointEdit::AccessPoint(caller("a"), None),
            AccessPointEdit::AccessPoint(caller("b"), None),
        ],
    );
    let left = Usage::of(&node.state, INSTANCE).unwrap();
    assert_eq!((usage.policies, left.policies, left.policy_bytes), (2, 0, 0));
}

#[test]
fn released_instance_gets_no_new_caller_policies() {
    let node = &mut raised(version::ACCESS_POINTS);
    apply(node, [policy("*")]);
    let mut instance = InstanceRecord::load(&node.state, &INSTANCE).unwrap().unwrap();
    instance.settings.release = Some(Release::Done(1));
    instance.store(&mut node.state);
    apply(node, [point("a"), policy("key/*")]);
    assert_eq!(Usage::of(&node.state, INSTANCE).unwrap().policies, 0);
    apply(
        node,
        [
            AccessPointEdit::AccessPoint(caller("a"), None),
            AccessPointEdit::Policy("p".parse().unwrap(), None),
        ],
    );
}

/// Every node must compile the same bytes, whatever its release.
#[test]
fn compiled_policy_is_frozen() {
    let node = &mut raised(version::ACCESS_POINTS);
    apply(node, [policy("key/*"), point("a")]);
    let binding = Binding::load(&node.state, &caller("a")).unwrap().unwrap();
    let [statement] = binding.attached.policies[0].policy.statements() else {
        panic!("{binding:?}")
    };
    let actions: Vec<_> = statement.actions.iter().map(|action| action.as_str()).collect();
    assert_eq!(
        format!("{} {}", statement.sid, actions.join(" ")),
        "AccessPointPolicy Encrypt Decrypt Sign Verify GetPublicKey GenerateDataKey \
         GenerateDataKeyWithoutPlaintext GenerateDataKeyPair GenerateDataKeyPairWithoutPlaintext"
    );
}
