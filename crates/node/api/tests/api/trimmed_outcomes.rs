//! Repeated writes to records that are too large to be stored with their idempotency token.

use serde_json::{Value, json};
use twinkeep_core::state::Table;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;

use crate::node::{Json, base64};
use crate::page_tokens::start;

/// Sends a request with a token, and returns the response without its log index.
async fn send(node: &Json, token: u8, (caller, rpc, body): &(&str, &str, Value)) -> Value {
    let mut body = body.clone();
    body["idempotencyToken"] = base64([token; 16]).into();
    let mut response = node.ok(caller, rpc, body).await;
    response["stateIndex"].take();
    response
}

fn large_secret() -> Value {
    json!({"name": "db", "value": "eA==", "description": "d".repeat(1000)})
}

fn put() -> (&'static str, &'static str, Value) {
    ("owner", "PutSecretValue", json!({"name": "db", "value": "eQ=="}))
}

#[tokio::test]
async fn large_outcomes_are_repeated_from_small_records() {
    let node = start().await;
    let tags = ["a", "b", "c", "d"].map(|key| json!({"key": key, "value": "v".repeat(128)}));
    let mut grants = Vec::new();
    for _ in 0..24 {
        grants.push(
            json!({"role": "ROLE_KEY_USER", "keyId": node.key(KeySpec::Aes256).await.key_id}),
        );
    }
    let writes = [
        ("owner", "CreateSecret", large_secret()),
        put(),
        ("key-admin", "TagKey", json!({"keyId": grants[0]["keyId"], "tags": tags})),
        ("admin", "UpdateInstance", json!({"instanceId": "main", "tags": tags})),
        ("admin", "GrantRoles", json!({"caller": "app", "grants": grants})),
    ];
    for (token, write) in (1..).zip(&writes) {
        let first = send(&node, token, write).await;
        assert_eq!(send(&node, token, write).await, first);
        let rows = node.control.view().scan(Table::Tokens, &[token; 16], &[], 1).unwrap();
        assert!(rows[0].1.len() < 512, "{}", write.1);
    }
}

#[tokio::test]
async fn repeated_write_returns_its_own_version_after_later_writes() {
    let node = start().await;
    node.ok("owner", "CreateSecret", large_secret()).await;
    let first = send(&node, 1, &put()).await;
    let delete = ("owner", "DeleteSecretVersions", json!({"name": "db", "current": true}));
    let deleted = send(&node, 2, &delete).await;
    // The last of these prune the version.
    for token in 3..16 {
        send(&node, token, &put()).await;
        assert_eq!(send(&node, 1, &put()).await, first);
        assert_eq!(send(&node, 2, &delete).await, deleted);
    }
    node.ok("owner", "DeleteSecret", json!({"name": "db", "force": true})).await;
    node.ok("owner", "CreateSecret", large_secret()).await;
    let late = send(&node, 1, &put()).await;
    assert_eq!((&late["version"], &late["secret"]["description"]), (&first["version"], &json!("")));
}

#[tokio::test]
async fn repeated_write_shows_later_details_only_while_its_caller_has_access() {
    let node = start().await;
    node.ok("owner", "CreateSecret", large_secret()).await;
    send(&node, 1, &put()).await;
    node.ok("owner", "UpdateSecret", json!({"name": "db", "description": "later"})).await;
    assert_eq!(send(&node, 1, &put()).await["secret"]["description"], "later");
    let deny = json!([{"Effect": "Deny", "Principal": "owner", "Action": "*"}]);
    node.policy(json!({"secretName": "db", "instanceId": "main"}), deny).await;
    assert_eq!(send(&node, 1, &put()).await["secret"]["description"], "");
}

#[tokio::test]
async fn repeated_creation_of_an_alias_succeeds_after_its_deletion() {
    let node = start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    node.ok(
        "key-admin",
        "UpdateKeyDescription",
        json!({"keyId": key, "description": "d".repeat(1000)}),
    )
    .await;
    let create = ("key-admin", "CreateAlias", json!({"alias": "main/alias/a", "keyId": key}));
    let first = send(&node, 1, &create).await;
    node.ok("key-admin", "DeleteAlias", json!({"alias": "main/alias/a"})).await;
    assert_eq!(send(&node, 1, &create).await, first);
}
