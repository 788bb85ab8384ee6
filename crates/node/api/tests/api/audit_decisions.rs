//! A record says `allow` only if the call was authorized for its resource.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use twinkeep_audit::call::Decision;
use twinkeep_core::access::{Class, Permission, Role};
use twinkeep_gateway::json::descriptor;
use twinkeep_proto::v1::{KeySpec, method, method::Method};

use crate::node::{Json, MAIN, OTHER, ROLES, on_instance};

/// Returns a request with those of `fields` that the method has.
fn request(method: Method, fields: &Value) -> Value {
    if let Some(single) = method.name.strip_suffix("Batch") {
        let single = method::ALL.iter().find(|other| other.name == single).unwrap();
        return json!({"items": [request(*single, fields)]});
    }
    let body: Map<_, _> = descriptor(method)
        .input()
        .fields()
        .filter_map(|field| {
            Some((field.json_name().to_owned(), fields.get(field.json_name())?.clone()))
        })
        .collect();
    Value::Object(body)
}

fn needs_no_resource(operation: &str) -> bool {
    let method = method::ALL.iter().find(|method| method.name == operation).unwrap();
    let permission = Permission::ALL.iter().find(|one| **one as i32 == method.permission as i32);
    permission.unwrap().class() == Class::Basic || operation == "ListApprovalRules"
}

#[tokio::test]
async fn no_malformed_call_for_another_instance_is_recorded_as_allowed() {
    let node = Json::start().await;
    let (key, main) = (node.key(KeySpec::Aes256).await.key_id, MAIN.to_string());
    node.bind("mallory", &ROLES.map(|role| on_instance(role, OTHER)));
    node.policy(
        json!({"caller": "mallory", "name": "all", "instanceId": "other"}),
        json!([{"Effect": "Allow", "Action": "*", "Resource": "*"}]),
    )
    .await;
    // Requests name resources of `main`, lack everything else, and have fields out of range.
    let fields = json!({
        "keyId": key, "destinationKeyId": key, "instanceId": main, "target": {"keyId": key},
        "filter": {"instanceId": main},
        "grants": [
            {"role": "ROLE_KEY_USER", "instanceId": "other"},
            {"role": "ROLE_ADMIN", "instanceId": main},
        ],
        "idempotencyToken": "eA==", "pageSize": 1_000_000, "wholeCluster": true,
    });
    let mut called = BTreeSet::new();
    for method in method::ALL.iter().filter(|method| !method.server_streaming) {
        node.call("mallory", method.name, request(*method, &fields)).await;
        if method.name.ends_with("Batch") {
            node.call("mallory", method.name, json!({"items": []})).await;
        }
        called.insert(method.name);
    }
    let search = call!(
        node.audits("mallory"),
        search_audit,
        SearchAuditRequest { instance_id: &main, since_unix_ms: 2_u64, until_unix_ms: 1_u64 }
    );
    assert_eq!(search, "INVALID_FIELD");
    called.insert("SearchAudit");
    // A login ignores the credential of its call.
    called.remove("Login");

    let mut records = node.recorded();
    records.retain(|record| record.principal.name.as_str() == "mallory");
    let recorded: BTreeSet<_> = records.iter().map(|record| record.operation.as_str()).collect();
    assert_eq!(recorded, called);
    let wrong: Vec<_> = records
        .iter()
        .filter(|record| {
            (record.decision == Decision::Allow) != needs_no_resource(record.operation.as_str())
        })
        .map(|record| (&record.operation, record.decision, &record.outcome))
        .collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[tokio::test]
async fn authorized_call_is_recorded_as_allowed_whatever_its_outcome() {
    let node = Json::start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    node.disable(&key).await;
    node.bind("reader", &[on_instance(Role::Auditor, MAIN)]);
    for (caller, rpc, body, outcome) in [
        ("key-user", "Encrypt", json!({"keyId": key}), "FAILED_PRECONDITION"),
        ("key-user", "EncryptBatch", json!({"items": [{"keyId": key}]}), "FAILED_PRECONDITION"),
        ("admin", "PutPolicy", json!({"target": {"keyId": key}}), "INVALID_ARGUMENT"),
        ("reader", "ListSecrets", json!({"instanceId": "main"}), "OK"),
    ] {
        node.call(caller, rpc, body).await;
        let record = node.recorded().pop().unwrap();
        assert_eq!((record.decision, record.outcome.as_str()), (Decision::Allow, outcome), "{rpc}");
    }
}
