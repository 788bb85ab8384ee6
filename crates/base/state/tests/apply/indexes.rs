//! The indexes of cluster version 16: the raise, and the rules that rely on them.

use twinkeep_core::access_key::{AccessKey, AccessKeyChange};
use twinkeep_core::instance::InstanceEdit;
use twinkeep_core::lifecycle::{AliasTargets, DAY_MS, Hold};
use twinkeep_core::network::{NetworkEdit, Vswitch};
use twinkeep_core::record::{InstanceRecord, SHARED_NAME_LISTED_MAX};
use twinkeep_core::secret::SecretInstances;
use twinkeep_core::state::{Read as _, Rows, Table, Write as _};

use super::costs::{
    access_key_id, create_access_key, delete_alias, delete_secret, edit_instance, edit_network,
    enable, rename, tenant, with_tenants,
};
use super::secrets::{refusal, succeeds};
use super::*;

const BEFORE: ClusterVersion = version::TENANTS;

pub(super) fn raise(node: &mut Node) {
    let expected = ClusterRecord::load(&node.state, &()).unwrap().unwrap().revision;
    succeeds(node, Command::RaiseVersion { to: version::SCALING, expected });
}

pub(super) fn rows(node: &Node, prefixes: &[&str]) -> Rows {
    let scan = |prefix: &&str| node.state.scan(Table::Cluster, prefix.as_bytes(), &[], usize::MAX);
    prefixes.iter().flat_map(|prefix| scan(prefix).unwrap()).collect()
}

fn edit(node: &mut Node, number: u16, change: InstanceEdit) {
    succeeds(node, edit_instance(node, number, change));
}

fn pass_days(node: &mut Node, days: u64) {
    node.wall_ms += days * DAY_MS;
    succeeds(node, Command::Clock { unix_ms: node.wall_ms });
}

/// Tenant 0 is enabled, 1 renamed, 2 released and 3 pending release.
fn with_history(version: ClusterVersion) -> Node {
    let mut node = with_tenants(version, 6);
    edit(&mut node, 0, enable());
    edit(&mut node, 1, rename("renamed"));
    edit(&mut node, 2, enable());
    edit(&mut node, 2, InstanceEdit::ScheduleRelease(7));
    (0..7).for_each(|_| pass_days(&mut node, 1));
    while !InstanceRecord::load(&node.state, &tenant(2)).unwrap().unwrap().is_released() {
        edit(&mut node, 2, InstanceEdit::ContinueRelease);
    }
    edit(&mut node, 3, InstanceEdit::ScheduleRelease(7));
    succeeds(&mut node, AccessKeyChange::Revoke(access_key_id(0)).into());
    node
}

#[test]
fn raise_builds_the_indexes_that_commands_would_have_kept() {
    let (mut upgraded, kept) = (with_history(BEFORE), with_history(version::SCALING));
    assert!(rows(&upgraded, &["index/", "count/"]).is_empty(), "older nodes write neither");
    raise(&mut upgraded);
    assert_eq!(rows(&upgraded, &["index/", "count/"]), rows(&kept, &["index/", "count/"]));
    // `main` and five tenants.
    assert_eq!(rows(&kept, &["count/instance/"])[0].1, 6_u64.to_be_bytes());
}

/// Every node must derive the same rows, whatever its release.
#[test]
fn index_rows_are_frozen() {
    let node = with_history(version::SCALING);
    let terms = |kind: &str, row: &[u8]| -> Vec<Vec<u8>> {
        let mut own = rows(&node, &[kind]);
        own.retain(|(_, value)| value.as_slice() == row);
        own.iter().map(|(key, _)| key[kind.len()..key.len() - row.len()].to_vec()).collect()
    };
    let enabled: [&[u8]; 4] = [b"a4\x7f\0\x01\xfe", b"a4\x7f\0\x02\xfe", b"nt0\0", b"vvpc-1\0"];
    assert_eq!(terms("index/instance/", tenant(0).as_bytes()), enabled);
    assert_eq!(terms("index/instance/", tenant(3).as_bytes()), [b"nt3\0".to_vec(), b"r".to_vec()]);
    let revoked = [b"r".as_slice(), node.wall_ms.to_be_bytes().as_slice()].concat();
    let [first, second] = [0, 1].map(|number| AccessKey::row(&access_key_id(number)));
    assert_eq!(terms("index/access-key/", &first), [revoked]);
    assert_eq!(terms("index/access-key/", &second), [b"capp-1\0".to_vec()]);
}

#[test]
fn rules_about_instances_hold_before_and_after_the_raise() {
    for is_raised in [false, true] {
        let node = &mut with_history(BEFORE);
        if is_raised {
            raise(node);
        }
        for taken in [create_instance("renamed", tenant(9)), edit_instance(node, 4, rename("t0"))] {
            assert!(matches!(refusal(node, taken), Refusal::InstanceExists { .. }));
        }
        succeeds(node, create_instance("t1", tenant(8)));
        succeeds(node, create_instance("t2", tenant(9)));

        // The released tenant's addresses are free, and those of tenant 0 are not.
        edit(node, 4, enable());
        let instance = InstanceRecord::load(&node.state, &tenant(4)).unwrap().unwrap();
        let addresses: Vec<_> = instance.addresses().map(|one| one.to_string()).collect();
        assert_eq!(addresses, ["127.0.1.253", "127.0.2.253"]);

        let (vpc, zone) = ("vpc-1".parse().unwrap(), "a".parse().unwrap());
        let add = vec!["10.9.0.0/16".parse().unwrap()];
        let update = NetworkEdit::UpdateVpc { vpc, remove: Vec::new(), add };
        succeeds(node, edit_network(node, update));
        let vswitch = Vswitch { zone, cidr: "10.9.0.0/20".parse().unwrap() };
        let spare = || "spare".parse().unwrap();
        let create = NetworkEdit::CreateVswitch("vpc-1".parse().unwrap(), spare(), vswitch);
        succeeds(node, edit_network(node, create));
        let InstanceEdit::Enable { mut wanted, hsm } = enable() else { panic!() };
        wanted.vswitches[0] = spare();
        edit(node, 5, InstanceEdit::Enable { wanted, hsm });
        let refused = refusal(node, edit_network(node, NetworkEdit::DeleteVswitch(spare())));
        assert!(refused.to_string().contains("instance t5"), "{refused}");

        // Tenant 3's release is the only destruction that is scheduled.
        pass_days(node, 2);
        assert!(Hold::load(&node.state, &()).unwrap().is_some());
        edit(node, 3, InstanceEdit::CancelRelease);
        assert_eq!(Hold::load(&node.state, &()).unwrap(), None);
    }
}

#[test]
fn stored_counts_enforce_the_limits_of_instances_and_access_keys() {
    let node = &mut with_history(version::SCALING);
    for row in ["count/instance/", "count/access-key/"] {
        node.state.put(Table::Cluster, row.as_bytes(), 4096_u64.to_be_bytes().to_vec());
    }
    for command in [create_instance("more", tenant(9)), create_access_key(9)] {
        assert!(matches!(refusal(node, command), Refusal::LimitReached { .. }));
    }
    // A revoked AccessKey makes room after a week.
    pass_days(node, 8);
    succeeds(node, create_access_key(9));
    assert_eq!(AccessKey::load(&node.state, &access_key_id(0)).unwrap(), None);
}

#[test]
fn list_of_a_shared_name_stays_short_and_loses_no_tenant() {
    for version in [BEFORE, version::SCALING] {
        let node = &mut with_tenants(version, 12);
        if version == BEFORE {
            assert!(rows(node, &["shared/"]).is_empty());
            raise(node);
        }
        let mut left: Vec<_> = (0..12).map(tenant).collect();
        for number in [3, 11, 0, 9, 1, 2, 4, 5, 6, 7, 8] {
            succeeds(node, delete_secret(node, number));
            succeeds(node, delete_alias(node, number));
            left.retain(|id| *id != tenant(number));
            let secrets = SecretInstances::load(&node.state, &"db".parse().unwrap());
            let aliases = AliasTargets::load(&node.state, &"alias/app".parse().unwrap());
            let (secrets, aliases) = (secrets.unwrap().unwrap(), aliases.unwrap().unwrap());
            assert_eq!(secrets.instances.len(), left.len().min(SHARED_NAME_LISTED_MAX));
            assert_eq!(secrets.completed(&node.state).unwrap(), left);
            let with_alias: Vec<_> = aliases.keys.iter().map(|(instance, _)| *instance).collect();
            assert_eq!(with_alias, secrets.instances);
        }
        assert!(rows(node, &["shared/"]).is_empty());
    }
}
