//! Access points from cluster version 16: the migration, conflicts, limits and costs.

use twinkeep_core::access_point::{
    AccessPoint, AccessPointEdit, AccessPointRefusal, Catalog, ClientKey, ClientKeyId,
    Definition as _, NamedPolicy, NetworkRule, Template,
};
use twinkeep_core::id::InstanceId;
use twinkeep_core::state::{Rows, Table, Write as _};

use super::access_points::{apply, command};
use super::costs::{assert_flat, cost, tenant};
use super::indexes::{raise, rows};
use super::secrets::{raised, refusal, succeeds};
use super::*;

fn rule(name: &str, cidr: &str) -> AccessPointEdit {
    let rule =
        NetworkRule { description: Default::default(), sources: vec![cidr.parse().unwrap()] };
    AccessPointEdit::NetworkRule(name.parse().unwrap(), Some(rule))
}

fn policy(name: &str, instance: InstanceId, rules: &[&str]) -> AccessPointEdit {
    let policy = NamedPolicy {
        description: Default::default(),
        instance,
        permissions: [Template::KeyUser].into(),
        resources: vec!["key/*".parse().unwrap()],
        network_rules: rules.iter().map(|name| name.parse().unwrap()).collect(),
    };
    AccessPointEdit::Policy(name.parse().unwrap(), Some(policy))
}

fn point(name: &str, policies: &[&str]) -> AccessPointEdit {
    let policies = policies.iter().map(|name| name.parse().unwrap()).collect();
    let point = AccessPoint { description: Default::default(), policies };
    AccessPointEdit::AccessPoint(caller(name), Some(point))
}

fn client_key(number: u16, access_point: &str) -> ClientKey {
    ClientKey {
        id: ClientKeyId::from_random(u128::from(number).to_le_bytes()),
        access_point: caller(access_point),
        public_key: vec![1],
        created_by: caller("admin"),
        created_ms: 0,
        not_before_ms: 0,
        not_after_ms: 1,
    }
}

fn deletion(edit: &AccessPointEdit) -> AccessPointEdit {
    match edit.clone() {
        AccessPointEdit::AccessPoint(name, _) => AccessPointEdit::AccessPoint(name, None),
        AccessPointEdit::Policy(name, _) => AccessPointEdit::Policy(name, None),
        AccessPointEdit::NetworkRule(name, _) => AccessPointEdit::NetworkRule(name, None),
        AccessPointEdit::AddClientKey(key) => AccessPointEdit::DeleteClientKey(key.id),
        AccessPointEdit::DeleteClientKey(_) => panic!("{edit:?} is a deletion"),
    }
}

/// A tenant's rule, policy and access point, all named `tNUMBER`, and its client key.
fn definitions(number: u16) -> [AccessPointEdit; 4] {
    let name = format!("t{number}");
    let name = name.as_str();
    [
        rule(name, "10.0.0.0/8"),
        policy(name, tenant(number), &[name]),
        point(name, &[name]),
        AccessPointEdit::AddClientKey(client_key(number, name)),
    ]
}

fn with_definitions(version: ClusterVersion, tenants: u16) -> Node {
    let mut node = raised(version);
    for number in 0..tenants {
        succeeds(&mut node, create_instance(&format!("t{number}"), tenant(number)));
        apply(&mut node, definitions(number));
    }
    node
}

#[test]
fn raise_moves_each_entry_to_a_row_and_changes_no_access() {
    let [mut upgraded, mut kept] =
        [version::TENANTS, version::SCALING].map(|version| with_definitions(version, 3));
    for node in [&mut upgraded, &mut kept] {
        apply(node, [point("both", &["t0", "t1"]), point("bare", &[])]);
    }
    let derived = ["index/", "access-point-count/"];
    assert!(rows(&upgraded, &derived).is_empty(), "older nodes write neither");
    let catalog = Catalog::stored(&upgraded.state).unwrap();
    let bindings = Binding::all(&upgraded.state).unwrap();
    let in_flight = command(&upgraded, rule("late", "10.0.0.0/8"));

    raise(&mut upgraded);
    let state = &upgraded.state;
    assert_eq!(Catalog::load(state, &()).unwrap(), None);
    assert_eq!(AccessPoint::page(state, None).unwrap().entries, catalog.access_points);
    assert_eq!(NamedPolicy::page(state, None).unwrap().entries, catalog.policies);
    assert_eq!(NetworkRule::page(state, None).unwrap().entries, catalog.network_rules);
    assert_eq!(ClientKey::stored(state, Some(&caller("t1"))).unwrap(), [client_key(1, "t1")]);
    assert_eq!(Binding::all(state).unwrap(), bindings);
    assert_eq!(rows(&upgraded, &derived), rows(&kept, &derived));

    let node = &mut upgraded;
    assert!(matches!(refusal(node, in_flight), Refusal::RevisionMismatch { .. }));
    let in_use = AccessPointRefusal::RuleInUse("t0".parse().unwrap(), "t0".parse().unwrap());
    assert_eq!(refusal(node, command(node, deletion(&definitions(0)[0]))), Refusal::from(in_use));
    apply(node, [rule("t0", "10.1.0.0/16")]);
    let mut changed = Binding::all(&node.state).unwrap();
    changed.retain(|binding| !bindings.contains(binding));
    let changed: Vec<_> = changed.iter().map(|binding| binding.caller.as_str()).collect();
    assert_eq!(changed, ["both", "t0"]);
}

#[test]
fn deleting_everything_leaves_no_index_or_count() {
    let node = &mut with_definitions(version::SCALING, 1);
    let [rule, policy, point, _] = definitions(0);
    apply(node, [deletion(&point), deletion(&policy), deletion(&rule)]);
    let prefixes =
        ["index/access-point", "index/client-key/", "client-key/", "access-point-count/"];
    assert_eq!(rows(node, &prefixes), Rows::new());
}

#[test]
fn edits_conflict_only_on_the_same_definition() {
    let node = &mut with_definitions(version::SCALING, 2);
    let [first, others @ .., second] = [
        policy("t0", tenant(0), &[]),
        policy("t1", tenant(1), &[]),
        policy("new", tenant(0), &[]),
        rule("t0", "10.1.0.0/16"),
        point("new", &["t0"]),
        policy("t0", tenant(0), &["t1"]),
    ]
    .map(|edit| command(node, edit));
    succeeds(node, first);
    others.into_iter().for_each(|other| succeeds(node, other));
    assert!(matches!(refusal(node, second), Refusal::RevisionMismatch { .. }));
}

#[test]
fn replay_restores_nothing_that_was_deleted() {
    let node = &mut with_definitions(version::SCALING, 2);
    let key = AccessPointEdit::AddClientKey(client_key(9, "t0"));
    for edit in [rule("x", "10.0.0.0/8"), policy("x", tenant(0), &[]), point("x", &[]), key] {
        let create = command(node, edit.clone());
        succeeds(node, create.clone());
        if let AccessPointEdit::Policy(..) = edit {
            apply(node, [policy("x", tenant(1), &[])]);
        }
        apply(node, [deletion(&edit)]);
        assert!(matches!(refusal(node, create), Refusal::RevisionMismatch { .. }), "{edit:?}");
    }
}

#[test]
fn full_instance_or_network_rule_does_not_limit_others() {
    let node = &mut with_definitions(version::SCALING, 2);
    for (kind, scope) in [(1, "rule/t0".to_owned()), (2, format!("instance/{}", tenant(0)))] {
        let row = format!("access-point-count/{kind}/{scope}");
        assert_eq!(rows(node, &[row.as_str()])[0].1, 1_u64.to_be_bytes());
        node.state.put(Table::Cluster, row.as_bytes(), 1000_u64.to_be_bytes().to_vec());
    }
    for edit in
        [policy("more", tenant(0), &[]), point("more", &["t0"]), policy("t1", tenant(1), &["t0"])]
    {
        assert!(matches!(refusal(node, command(node, edit)), Refusal::LimitReached { .. }));
    }
    apply(node, [policy("more", tenant(1), &[]), point("more", &["t1"])]);
    apply(node, [rule("t0", "10.1.0.0/16"), point("t0", &[]), point("other", &["t0"])]);
}

#[test]
fn edits_cost_the_same_beside_10_and_300_access_points() {
    assert_flat(|tenants| {
        let mut node = with_definitions(version::SCALING, tenants);
        let key = AccessPointEdit::AddClientKey(client_key(999, "t1"));
        let mut costs = Vec::new();
        for edit in [
            rule("t1", "10.1.0.0/16"),
            policy("t1", tenant(1), &["t2"]),
            point("new", &["t1", "t2"]),
            key.clone(),
            deletion(&key),
            deletion(&point("t1", &[])),
        ] {
            let change = command(&node, edit);
            costs.push(cost(&mut node, change));
        }
        costs
    });
}
