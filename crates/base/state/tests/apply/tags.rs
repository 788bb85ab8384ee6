//! Tag changes that lift a Deny of the caller that makes them.

use twinkeep_core::id::InstanceId;
use twinkeep_core::lifecycle::{LifecycleChange, LifecycleEdit};
use twinkeep_core::policy::{
    Condition, Effect, Glob, Policy, PolicyRefusal, ResourcePattern, Statement, Test, Values,
};

use super::secrets::raised;
use super::*;

/// Tells whether a caller with a role on the instance, and a cluster-wide Deny of an action on keys
/// with the tag `env=prod`, may remove that tag.
fn may_untag(version: ClusterVersion, role: Role, action: &str) -> bool {
    let mut node = raised(version);
    let mut key = node.key(1);
    key.lifecycle.tags.insert("env".parse().unwrap(), "prod".parse().unwrap());
    key.store(&mut node.state);
    let test = Test::Tag("env".to_owned(), Values::Equals(vec!["prod".to_owned()]));
    let deny = Statement {
        sid: String::new(),
        effect: Effect::Deny,
        principals: Vec::new(),
        actions: vec![Glob::new(action)],
        resources: vec![ResourcePattern::ALL],
        conditions: vec![Condition { test, negated: false }],
    };
    let mut binding = Binding::empty(caller("eve"));
    binding.grants.push(Grant { role, scope: Scope::Instance(INSTANCE) });
    binding.set_policy(InstanceId::CLUSTER, &"p".parse().unwrap(), Some(Policy::new(vec![deny])));
    binding.store(&mut node.state);

    let edit = LifecycleEdit::Untag(vec!["env".parse().unwrap()]);
    let command = LifecycleChange::Edit { key: key.id, edit, expected: key.revision }.into();
    let proposal = Proposal::new(Some(caller("eve")), command);
    let signed = node.sign(1, &node.key, vec![proposal]);
    match node.apply_signed(&signed).pop().unwrap() {
        Outcome::Applied(_) => true,
        Outcome::Refused(refusal) => {
            assert_eq!(refusal, Refusal::Policy(PolicyRefusal::OwnGain));
            false
        }
    }
}

#[test]
fn every_action_and_instance_admins_are_checked_from_version_15() {
    for (role, action, before) in [
        (Role::KeyAdmin, "Decrypt", false),
        (Role::KeyAdmin, "DisableKey", true),
        (Role::Admin, "Decrypt", true),
    ] {
        assert_eq!(may_untag(ClusterVersion(14), role, action), before, "{role} {action}");
        assert!(!may_untag(version::TENANTS, role, action), "{role} {action}");
    }
}
