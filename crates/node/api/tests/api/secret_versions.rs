//! Secrets without a value, the states and numbers of versions, and the settings for them.

use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_core::record::Record as _;
use twinkeep_core::secret::{self, KeySecretCount};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;

use crate::node::{Json, START_MS, base64};

/// A node on which `app` administers the secrets of `main`, where `db` has no value.
async fn start(settings: Value) -> Json {
    let node = Json::start().await;
    node.template("app", "main", "secret-admin", &[]).await;
    ok(&node, "CreateSecret", json!({"withoutValue": true, "settings": settings})).await;
    node
}

fn db(mut body: Value) -> Value {
    body["name"] = "db".into();
    body
}

async fn ok(node: &Json, rpc: &str, body: Value) -> Value {
    node.ok("app", rpc, db(body)).await
}

async fn put(node: &Json, mut body: Value) -> String {
    body["value"] = base64("x").into();
    node.reason("app", "PutSecretValue", db(body)).await
}

async fn put_many(node: &Json, count: usize) {
    for _ in 0..count {
        assert_eq!(put(node, json!({})).await, "OK");
    }
}

/// Returns the numbers of the versions, each with its state unless it is active.
async fn versions(node: &Json) -> String {
    let described = ok(node, "DescribeSecret", json!({})).await;
    let all = described["versions"].as_array().unwrap().iter();
    let texts: Vec<_> = all.map(|one| format!("{}:{}", one["number"], one["state"])).collect();
    texts.join(" ").replace('"', "").replace("SECRET_VERSION_STATE_", "").replace(":ACTIVE", "")
}

fn stored_values(node: &Json) -> usize {
    secret::Value::list(&*node.control.view(), b"secret-value/", &[], 1000).unwrap().len()
}

#[tokio::test]
async fn secret_without_a_value_takes_every_change_and_its_first_version_is_current() {
    let node = start(json!({})).await;
    node.fails("app", "GetSecretValue", db(json!({})), "NOT_FOUND", "no value yet").await;
    for rpc in ["ReEncryptSecret", "UpdateSecret", "DeleteSecret", "RestoreSecret"] {
        ok(&node, rpc, json!({})).await;
    }
    assert_eq!(put(&node, json!({"expectedNumber": 1})).await, "REVISION_MISMATCH");
    assert_eq!(put(&node, json!({"expectedVersionId": "v1"})).await, "REVISION_MISMATCH");
    assert_eq!(put(&node, json!({"expectedNumber": 0, "stages": ["next"]})).await, "OK");
    assert_eq!(put(&node, json!({"expectedNumber": 0})).await, "REVISION_MISMATCH");
    assert_eq!(ok(&node, "GetSecretValue", json!({})).await["value"], base64("x"));
}

#[tokio::test]
async fn deleted_version_can_be_undeleted_and_a_destroyed_one_cannot() {
    let node = start(json!({})).await;
    put_many(&node, 3).await;
    let unknown = db(json!({"versionIds": ["v1", "v9"]}));
    node.fails("app", "DestroySecretVersions", unknown, "NOT_FOUND", "v9").await;
    ok(&node, "DeleteSecretVersions", json!({"numbers": [1, 9], "current": true})).await;
    ok(&node, "DestroySecretVersions", json!({"versionIds": ["v2"]})).await;
    assert_eq!(versions(&node).await, "1:DELETED 2:DESTROYED 3:DELETED");
    assert_eq!(stored_values(&node), 2);
    for (number, words) in [(0, "undelete-versions"), (2, "is destroyed")] {
        node.fails("app", "GetSecretValue", db(json!({"number": number})), "NOT_FOUND", words)
            .await;
        let read =
            ok(&node, "GetSecretValue", json!({"number": number, "allowDeleted": true})).await;
        assert_eq!(read["value"].as_str().unwrap_or_default(), "");
    }
    let all = json!({"numbers": [1, 2, 3], "idempotencyToken": base64([7; 16])});
    ok(&node, "UndeleteSecretVersions", all.clone()).await;
    assert_ne!(node.reason("app", "DeleteSecretVersions", db(all)).await, "OK");
    assert_eq!(versions(&node).await, "1 2:DESTROYED 3");
    assert_eq!(ok(&node, "GetSecretValue", json!({})).await["value"], base64("x"));
}

#[tokio::test]
async fn version_counts_as_deleted_after_its_time() {
    let node = start(json!({"deleteVersionsAfterSeconds": 600})).await;
    put_many(&node, 1).await;
    ok(&node, "GetSecretValue", json!({})).await;
    node.clock.advance(Duration::from_secs(900));
    node.fails("app", "GetSecretValue", db(json!({})), "NOT_FOUND", "is deleted").await;
    ok(&node, "UpdateSecret", json!({"settings": {"deleteVersionsAfterSeconds": 0}})).await;
    assert_eq!(versions(&node).await, "1:DELETED");
    ok(&node, "UndeleteSecretVersions", json!({"numbers": [1]})).await;
    ok(&node, "GetSecretValue", json!({})).await;
}

#[tokio::test]
async fn lower_max_versions_applies_at_the_next_write_and_spares_staged_versions() {
    let node = start(json!({"maxVersions": 12})).await;
    put_many(&node, 13).await;
    ok(&node, "UpdateSecretVersionStage", json!({"stage": "old", "versionId": "v3"})).await;
    ok(&node, "UpdateSecret", json!({"settings": {"maxVersions": 1}})).await;
    assert_eq!(stored_values(&node), 12);
    put_many(&node, 1).await;
    assert_eq!((versions(&node).await.as_str(), stored_values(&node)), ("3 14", 2));
}

#[tokio::test]
async fn defaults_apply_to_native_writes_of_their_own_mount_and_instance() {
    let node = start(json!({"maxVersions": 2})).await;
    let defaults = |instance: &str, mount: &str, settings: Value| {
        json!({
            "instanceId": instance, "secretDefaults": {"mount": mount, "settings": settings},
        })
    };
    let strict = || json!({"casRequired": true});
    node.fails(
        "admin",
        "UpdateInstance",
        defaults("main", "transit", strict()),
        "INVALID_FIELD",
        "KV",
    )
    .await;
    node.ok("admin", "UpdateInstance", defaults("other", "secret", strict())).await;
    node.ok("admin", "UpdateInstance", defaults("main", "secret", json!({"maxVersions": 3}))).await;
    put_many(&node, 4).await;
    node.ok("admin", "UpdateInstance", defaults("main", "secret", strict())).await;
    assert_eq!(put(&node, json!({})).await, "INVALID_FIELD");
    assert_eq!(put(&node, json!({"expectedVersionId": "v4"})).await, "OK");
    assert_eq!(versions(&node).await, "3 4 5");
    for rpc in ["CreateSecret", "PutSecretValue"] {
        node.ok("app", rpc, json!({"name": "@kv/db", "value": "eA=="})).await;
    }
}

#[tokio::test]
async fn imported_versions_keep_their_numbers_times_and_states() {
    let node = start(json!({"maxVersions": 2, "casRequired": true})).await;
    let import = async |imported: Value| put(&node, json!({"imported": imported})).await;
    assert_eq!(import(json!({"number": 4, "createdUnixMs": 5})).await, "OK");
    assert_eq!(import(json!({"number": 7, "deletionUnixMs": 6})).await, "OK");
    assert_eq!(import(json!({"number": 8, "deletionUnixMs": 2 * START_MS})).await, "OK");
    assert_eq!(import(json!({"number": 5})).await, "ALREADY_EXISTS");
    ok(&node, "PutSecretValue", json!({"imported": {"number": 9, "destroyed": true}})).await;
    assert_eq!(versions(&node).await, "4 7:DELETED 8 9:DESTROYED");
    let read = ok(&node, "GetSecretValue", json!({"versionId": "v4"})).await;
    assert_eq!(read["version"]["createdUnixMs"], "5");
    assert_eq!(put(&node, json!({"expectedNumber": 9})).await, "OK");
    assert_eq!(versions(&node).await, "9:DESTROYED 10");

    let only_put = json!([{"Effect": "Allow", "Principal": "guest", "Action": "PutSecretValue"}]);
    node.policy(json!({"secretName": "db"}), only_put).await;
    let body = db(json!({"instanceId": "main", "value": "eA==", "imported": {"number": 20}}));
    assert_eq!(node.reason("guest", "PutSecretValue", body).await, "PERMISSION_DENIED");
}

#[tokio::test]
async fn secret_that_exceeds_one_command_is_re_encrypted_and_frees_its_old_key() {
    let node = start(json!({"maxVersions": 30})).await;
    let value = |number: u8| base64(vec![number; 65_536]);
    for number in 1..=22 {
        ok(&node, "PutSecretValue", json!({"value": value(number)})).await;
    }
    let old = ok(&node, "DestroySecretVersions", json!({"numbers": [1]})).await;
    ok(&node, "DeleteSecretVersions", json!({"numbers": [2]})).await;
    node.template("app", "main", "encrypt-only", &[]).await;
    let new = node.key(KeySpec::Aes256).await.key_id;
    let moved = ok(&node, "ReEncryptSecret", json!({"keyId": new})).await;
    assert!(moved["lostVersionIds"].as_array().is_none_or(Vec::is_empty));
    let old = old["secret"]["keyId"].as_str().unwrap().parse().unwrap();
    assert_eq!(KeySecretCount::of(&*node.control.view(), old).unwrap(), 0);
    assert!(versions(&node).await.starts_with("1:DESTROYED 2:DELETED 3 "));
    ok(&node, "UndeleteSecretVersions", json!({"numbers": [2]})).await;
    for number in 2..=22 {
        assert_eq!(
            ok(&node, "GetSecretValue", json!({"number": number})).await["value"],
            value(number)
        );
    }
    assert_eq!(stored_values(&node), 21);
}

#[tokio::test]
async fn bad_fields_are_named_and_change_nothing() {
    let node = start(json!({})).await;
    let before = ok(&node, "DescribeSecret", json!({})).await;
    let entry = |key: &str, value: &str| json!({"customMetadata": [{"key": key, "value": value}]});
    let import = |imported: Value| json!({"value": "eA==", "imported": imported});
    for (rpc, body, words) in [
        ("CreateSecret", json!({"withoutValue": true, "value": "eA=="}), "without_value"),
        ("UpdateSecret", json!({"settings": {"maxVersions": 257}}), "max_versions"),
        ("UpdateSecret", entry("", "x"), "custom_metadata"),
        ("UpdateSecret", entry("k", "a\nb"), "control characters"),
        ("UpdateSecret", entry("k", &"x".repeat(513)), "512"),
        ("DestroySecretVersions", json!({}), "version_ids"),
        ("GetSecretValue", json!({"number": 1, "stage": "next"}), "number"),
        ("PutSecretValue", import(json!({"number": 1_000_000_000})), "imported.number"),
        ("PutSecretValue", import(json!({"number": 1, "destroyed": true})), "imported.destroyed"),
    ] {
        node.fails("app", rpc, db(body), "INVALID_FIELD", words).await;
    }
    let many: Vec<_> = (0..65).map(|key| json!({"key": key.to_string(), "value": "x"})).collect();
    node.fails("app", "UpdateSecret", db(json!({"customMetadata": many})), "QUOTA_EXCEEDED", "64")
        .await;
    assert_eq!(ok(&node, "DescribeSecret", json!({})).await["secret"], before["secret"]);
}
