//! Default instances and per-instance revisions: the upgrade, and replays.

use twinkeep_core::id::InstanceId;
use twinkeep_core::tenancy::{BindingChange, BindingEdit, callers_without_defaults};

use super::secrets::{raised, refusal, succeeds};
use super::*;

const OTHER: InstanceId = InstanceId::from_bytes([0x77; 16]);

fn user(scope: Scope) -> Grant {
    Grant { role: Role::KeyUser, scope }
}

fn binding(node: &Node, name: &str) -> Binding {
    Binding::load(&node.state, &caller(name)).unwrap().unwrap()
}

#[test]
fn upgrade_makes_the_instances_of_each_caller_its_defaults() {
    let mut node = raised(version::ACCESS_POINTS);
    succeeds(&mut node, create_instance("other", OTHER));
    let grants = vec![user(Scope::Key(KeyId::from_bytes([1; 16]))), user(Scope::Instance(OTHER))];
    // More than the upgrade reads at a time.
    let names: Vec<_> = (0..300).map(|number| format!("app-{number}")).collect();
    for name in &names {
        let set =
            Command::SetBinding { caller: caller(name), grants: grants.clone(), expected: None };
        succeeds(&mut node, set);
    }
    let before = binding(&node, "app-0").attached;
    assert_eq!((before.defaults, before.revisions), Default::default(), "0.2.0 stores neither");

    let expected = ClusterRecord::load(&node.state, &()).unwrap().unwrap().revision;
    succeeds(&mut node, Command::RaiseVersion { to: version::TENANTS, expected });
    for name in &names {
        let after = binding(&node, name);
        assert_eq!(after.attached.defaults.instances, [INSTANCE, OTHER], "{name}");
        assert_eq!(after.revision_in([&OTHER]), Some(after.revision));
    }
    assert_eq!(binding(&node, "admin").attached.defaults.instances, []);
    assert!(callers_without_defaults(&node.state, 1).unwrap().is_empty());
}

#[test]
fn binding_change_cannot_be_replayed() {
    let change = |edit, expected| {
        Command::from(BindingChange { caller: caller("app"), edit, expected, scoped: true })
    };
    let grant = |instance| change(BindingEdit::Grant(vec![user(Scope::Instance(instance))]), None);

    let mut node = raised(version::TENANTS);
    succeeds(&mut node, create_instance("other", OTHER));
    succeeds(&mut node, grant(INSTANCE));
    // Another instance has its own revision.
    succeeds(&mut node, grant(OTHER));
    let revoke = BindingEdit::Revoke(vec![user(Scope::Instance(INSTANCE))]);
    succeeds(&mut node, change(revoke, Some(Revision::FIRST)));
    let refused = refusal(&mut node, grant(INSTANCE));
    assert!(matches!(refused, Refusal::RevisionMismatch { .. }), "{refused:?}");
    assert_eq!(binding(&node, "app").grants, [user(Scope::Instance(OTHER))]);
}
