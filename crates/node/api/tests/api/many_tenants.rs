//! Calls beside many instances, and names that many of them share.

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::id::InstanceId;
use twinkeep_core::record::{InstanceRecord, Record as _};
use twinkeep_proto::v1::KeySpec;

use crate::node::{Json, MAIN, OTHER, base64, on_instance};

/// The low byte comes first, so ids are spread as random ones are.
fn tenant(number: u128) -> InstanceId {
    InstanceId::from_bytes((number + 1).to_le_bytes())
}

async fn with_instances(count: u128) -> Json {
    let node = Json::start().await;
    node.control.write(|state| {
        let other = InstanceRecord::load(state, &OTHER).unwrap().unwrap();
        for number in 2..count {
            let name = format!("t{number}").parse().unwrap();
            InstanceRecord { id: tenant(number), name, ..other.clone() }.store(state);
        }
    });
    node.bind("bob", &[on_instance(Role::Auditor, MAIN)]);
    // The first use reads all instances.
    node.ok("admin", "DescribeNetwork", json!({})).await;
    node
}

/// Returns a call's outcome, and the rows that it read.
async fn rows_for(node: &Json, caller: &str, rpc: &str, body: Value) -> (String, u64) {
    let before = node.control.rows_read();
    let reason = node.reason(caller, rpc, body).await;
    (format!("{rpc} as `{caller}`: {reason}"), node.control.rows_read() - before)
}

#[tokio::test]
async fn calls_read_as_many_rows_beside_4096_instances_as_beside_10() {
    let mut found = Vec::new();
    for count in [10, 4096] {
        let (node, mut rows) = (with_instances(count).await, Vec::new());
        for (caller, rpc, body) in [
            ("", "DescribeInstance", json!({"instanceId": "unknown"})),
            ("", "ListKeys", json!({"instanceId": "unknown"})),
            ("bob", "DescribeInstance", json!({"instanceId": "unknown"})),
            ("admin", "DescribeInstance", json!({"instanceId": "unknown"})),
            ("admin", "DescribeInstance", json!({"instanceId": "t9"})),
            ("key-admin", "CreateKey", json!({"spec": "KEY_SPEC_AES_256"})),
            ("key-admin", "ListSecrets", json!({})),
            ("admin", "DescribeNetwork", json!({})),
            ("admin", "Diagnose", json!({})),
        ] {
            // A new key changes its instance's count, which must not invalidate the instances.
            node.key(KeySpec::Aes256).await;
            rows.push(rows_for(&node, caller, rpc, body).await);
        }
        found.push(rows);
    }
    assert_eq!(found[0], found[1]);
}

#[tokio::test]
async fn change_of_one_instance_reads_few_others_again() {
    let node = with_instances(4096).await;
    node.ok("admin", "UpdateInstance", json!({"instanceId": "other", "name": "renamed"})).await;
    let (_, rows) = rows_for(&node, "admin", "DescribeInstance", json!({"instanceId": "no"})).await;
    assert!(rows < 64, "{rows} rows");
}

#[tokio::test]
async fn names_follow_instances_that_exchange_them() {
    let node = Json::start().await;
    let describe = |name: &str| json!({"instanceId": name});
    for names in [["other", "main"], ["main", "other"]] {
        node.ok("admin", "DescribeNetwork", json!({})).await;
        for (id, name) in [(MAIN, "spare"), (OTHER, names[1]), (MAIN, names[0])] {
            let rename = json!({"instanceId": id.to_string(), "name": name});
            node.ok("admin", "UpdateInstance", rename).await;
        }
        for (id, name) in [MAIN, OTHER].into_iter().zip(names) {
            let found = node.ok("admin", "DescribeInstance", describe(name)).await;
            assert_eq!(found["instance"]["instanceId"], id.to_string());
        }
        assert_eq!(node.reason("admin", "DescribeInstance", describe("spare")).await, "NOT_FOUND");
    }
}

/// Returns the key that a caller finds under an alias, or the reason of the error.
async fn key_of(node: &Json, caller: &str, alias: &str) -> String {
    let response = node.call(caller, "DescribeKey", json!({"keyId": alias})).await;
    response["reason"].as_str().or(response["key"]["keyId"].as_str()).unwrap().to_owned()
}

/// Returns the value of a caller's secret `db`, or the reason of the error.
async fn secret_of(node: &Json, caller: &str) -> String {
    let response = node.call(caller, "GetSecretValue", json!({"name": "db"})).await;
    response["reason"].as_str().or(response["value"].as_str()).unwrap().to_owned()
}

#[tokio::test]
async fn name_that_twelve_tenants_share_resolves_for_each() {
    let (node, mut keys) = (Json::start().await, Vec::new());
    let names: Vec<_> = (0..12).map(|number| format!("t{number}")).collect();
    for (number, name) in (0..).zip(&names) {
        node.control.create_instance(name, tenant(number), &node.custody);
        node.bind(name, &[on_instance(Role::KeyAdmin, tenant(number))]);
        node.template(name, name, "secret-admin", &[]).await;
        let key = node.key_in(tenant(number), KeySpec::Aes256, Default::default()).await.key_id;
        node.ok(name, "CreateAlias", json!({"alias": "alias/app", "keyId": key})).await;
        node.ok(name, "CreateSecret", json!({"name": "db", "value": base64(name)})).await;
        keys.push(key);
    }
    for (name, key) in names.iter().zip(&keys) {
        assert_eq!(key_of(&node, name, "alias/app").await, *key);
        assert_eq!(key_of(&node, "key-admin", &format!("{name}/alias/app")).await, *key);
        assert_eq!(secret_of(&node, name).await, base64(name));
    }
    assert_eq!(key_of(&node, "key-admin", "main/alias/app").await, "NOT_FOUND");
    assert_eq!(key_of(&node, "t0", "t11/alias/app").await, "PERMISSION_DENIED");

    // Cluster-wide policies that allow the secret of all tenants, and of the last one only.
    for (caller, resource, expected) in [
        ("all", "secret/db".to_owned(), "AMBIGUOUS_NAME".to_owned()),
        ("last", format!("{}/secret/db", tenant(11)), base64("t11")),
    ] {
        let allow =
            json!([{"Effect": "Allow", "Action": "kms:GetSecretValue", "Resource": resource}]);
        node.policy(json!({"caller": caller, "name": "read"}), allow).await;
        assert_eq!(secret_of(&node, caller).await, expected);
    }

    for name in &names[..11] {
        assert_eq!(key_of(&node, "key-admin", "alias/app").await, "AMBIGUOUS_NAME");
        node.ok(name, "DeleteAlias", json!({"alias": "alias/app"})).await;
        assert_eq!(key_of(&node, name, "alias/app").await, "PERMISSION_DENIED");
    }
    assert_eq!(key_of(&node, "key-admin", "alias/app").await, keys[11]);
}
