//! Disabling and destroying key versions, and default rotation periods.

use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_core::clock::{DAY_MS, now_ms};
use twinkeep_core::id::{KeyId, KeyVersionNumber, NodeId};
use twinkeep_core::lifecycle::Retired;
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_core::secret::VersionUse;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;
use twinkeep_state::command::Command;

use crate::lifecycle::{pass_days, step};
use crate::node::{Json, base64};
use crate::time::until_value;

const ADMIN: &str = "key-admin";
const DESTROY: &str = "ScheduleKeyVersionDestruction";

fn start_jobs(node: &Json) {
    tokio::spawn(twinkeep_jobs::background(&node.operations, NodeId::FIRST, &Default::default()));
}

async fn rotate(node: &Json, key: &str) {
    node.ok(ADMIN, "RotateKey", json!({"keyId": key})).await;
}

/// Returns a key with two versions, and a Decrypt request for the first.
async fn rotated_key(node: &Json) -> (String, Value) {
    let key = node.key(KeySpec::Aes256).await.key_id;
    let encrypted = node.ok("key-user", "Encrypt", json!({"keyId": key})).await;
    rotate(node, &key).await;
    (key, json!({"ciphertext": encrypted["ciphertext"]}))
}

fn version(key: &str, number: u32) -> Value {
    json!({"keyId": key, "keyVersion": number})
}

fn with(mut request: Value, field: &str, value: impl Into<Value>) -> Value {
    request[field] = value.into();
    request
}

fn forced(key: &str, number: u32) -> Value {
    with(version(key, number), "ignoreUse", true)
}

fn state(node: &Json, key: &str, number: u32) -> Option<Retired> {
    let key = KeyRecord::load(&*node.control.view(), &key.parse().unwrap()).unwrap().unwrap();
    key.lifecycle.retirement.state(KeyVersionNumber::new(number).unwrap())
}

#[tokio::test(start_paused = true)]
async fn used_version_is_refused_until_it_has_been_unused_for_30_days() {
    let node = &Json::start().await;
    let (key, old) = &rotated_key(node).await;
    node.fails(ADMIN, "DisableKeyVersion", version(key, 1), "IN_USE", "was last used").await;
    node.fails(ADMIN, "DisableKeyVersion", forced(key, 2), "INVALID_KEY_STATE", "primary").await;
    node.fails(ADMIN, "DisableKeyVersion", forced(key, 3), "NOT_FOUND", "no version 3").await;
    pass_days(node, 31);
    for _ in 0..2 {
        let disabled = node.ok(ADMIN, "DisableKeyVersion", version(key, 1)).await;
        assert_eq!(disabled["effectiveEverywhere"], true);
    }
    node.fails("key-user", "Decrypt", old.clone(), "KEY_DISABLED", "version 1 of").await;
    let re_encrypt = with(old.clone(), "destinationKeyId", key.as_str());
    node.fails("key-user", "ReEncrypt", re_encrypt, "KEY_DISABLED", "version 1 of").await;
    node.ok("key-user", "Encrypt", json!({"keyId": key})).await;
    node.ok(ADMIN, "EnableKeyVersion", version(key, 1)).await;
    node.ok("key-user", "Decrypt", old.clone()).await;
}

#[tokio::test(start_paused = true)]
async fn version_whose_use_a_restore_may_have_lost_is_refused() {
    let node = &Json::start().await;
    let key = &node.key(KeySpec::Aes256).await.key_id;
    rotate(node, key).await;
    node.control.begin_incarnation();
    node.fails(ADMIN, "DisableKeyVersion", version(key, 1), "IN_USE", "may have been used").await;
    node.ok(ADMIN, "DisableKeyVersion", forced(key, 1)).await;
}

/// Nothing is scheduled at the jump, so no hold stops the rule.
#[tokio::test(start_paused = true)]
async fn rule_counts_a_versions_idle_time_from_the_last_clock_jump() {
    let node = &Json::start().await;
    start_jobs(node);
    let (key, _) = &rotated_key(node).await;
    node.ok(ADMIN, "SetKeyRetirementRule", json!({"keyId": key, "rule": {"afterDays": 5}})).await;
    node.fails(ADMIN, "DisableKeyVersion", version(key, 1), "IN_USE", "was last used").await;
    step(node, 40 * DAY_MS);
    // The paused clock advances only while the job is idle.
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(state(node, key, 1), None);
    pass_days(node, 6);
    until_value(|| state(node, key, 1), |state| *state == Some(Retired::Disabled)).await;
}

#[tokio::test(start_paused = true)]
async fn version_is_refused_after_a_clock_jump_until_30_days_after_the_correction() {
    let node = &Json::start().await;
    let (key, _) = &rotated_key(node).await;
    let refused = async |words: &str| {
        node.fails(ADMIN, "DisableKeyVersion", version(key, 1), "IN_USE", words).await;
    };
    refused("was last used").await;
    let unix_ms = now_ms(&*node.control.view()).unwrap() + 40 * DAY_MS;
    step(node, 365 * DAY_MS);
    refused("jumped").await;
    let expected_ms = now_ms(&*node.control.view()).unwrap();
    node.control.apply(None, Command::SetClock { unix_ms, expected_ms });
    refused("jumped").await;
    pass_days(node, 31);
    node.ok(ADMIN, "DisableKeyVersion", version(key, 1)).await;
}

#[tokio::test(start_paused = true)]
async fn disabled_version_of_a_transit_key_neither_signs_nor_verifies() {
    let node = &Json::start().await;
    let new = json!({"instanceId": "main", "spec": "KEY_SPEC_EC_P256", "setup": {"transit": {}}});
    let created = node.ok(ADMIN, "CreateKey", new).await;
    let key = created["key"]["keyId"].as_str().unwrap();
    let mut signatures = Vec::new();
    for _ in 0..2 {
        let signed = node.ok("key-user", "Sign", json!({"keyId": key})).await;
        signatures.push(json!({"keyId": key, "message": "", "signature": signed["signature"]}));
        rotate(node, key).await;
    }
    node.ok(ADMIN, "DisableKeyVersion", forced(key, 2)).await;
    for rpc in ["Sign", "GenerateMac", "GetPublicKey"] {
        node.fails("key-user", rpc, version(key, 2), "KEY_DISABLED", "version 2 of").await;
    }
    let named = with(signatures[1].clone(), "keyVersion", 2);
    node.fails("key-user", "Verify", named, "KEY_DISABLED", "version 2 of").await;
    for (request, is_valid) in signatures.into_iter().zip([true, false]) {
        assert_eq!(node.ok("key-user", "Verify", request).await["valid"] == true, is_valid);
    }
}

#[tokio::test(start_paused = true)]
async fn leader_destroys_a_version_when_its_waiting_period_ends() {
    let node = &Json::start().await;
    start_jobs(node);
    let (key, old) = &rotated_key(node).await;
    node.ok(ADMIN, DESTROY, with(forced(key, 1), "pendingWindowDays", 7)).await;
    node.fails(ADMIN, "EnableKeyVersion", version(key, 1), "KEY_DISABLED", "restore-version").await;
    pass_days(node, 8);
    until_value(|| state(node, key, 1), |state| *state == Some(Retired::Destroyed)).await;
    node.fails("key-user", "Decrypt", old.clone(), "KEY_DESTROYED", "version 1 of").await;
    let described = node.ok(ADMIN, "DescribeKey", json!({"keyId": key})).await;
    assert_eq!(described["key"]["destroyedVersions"], json!([{"first": 1, "last": 1}]));
    assert_eq!(described["versions"].as_array().unwrap().len(), 1);
    let operation = "ScheduledVersionDestruction";
    let recorded = || node.recorded().iter().any(|call| call.operation.as_str() == operation);
    until_value(recorded, |is_recorded| *is_recorded).await;
}

#[tokio::test(start_paused = true)]
async fn rule_retires_only_unused_versions_and_destroys_only_if_chosen() {
    let node = &Json::start().await;
    start_jobs(node);
    let (key, old) = &rotated_key(node).await;
    rotate(node, key).await;
    let set_rule = async |rule: Value| {
        node.ok(ADMIN, "SetKeyRetirementRule", json!({"keyId": key, "rule": rule})).await;
    };
    set_rule(json!({"afterDays": 5})).await;
    pass_days(node, 4);
    node.ok("key-user", "Decrypt", old.clone()).await;
    pass_days(node, 2);
    until_value(|| state(node, key, 2), |state| *state == Some(Retired::Disabled)).await;
    assert_eq!([state(node, key, 1), state(node, key, 3)], [None, None]);

    set_rule(json!({"afterDays": 5, "destructionWindowDays": 7})).await;
    pass_days(node, 6);
    let is_pending =
        |number| matches!(state(node, key, number), Some(Retired::PendingDestruction(_)));
    until_value(|| [1, 2, 3].map(is_pending), |all| *all == [true, true, false]).await;
}

#[tokio::test(start_paused = true)]
async fn deny_on_a_keys_deletion_covers_its_versions_and_a_rule_that_destroys() {
    let node = &Json::start().await;
    let (key, _) = &rotated_key(node).await;
    let deny = json!([{"Effect": "Deny", "Action": "kms:ScheduleKeyDeletion", "Resource": "*"}]);
    node.policy(json!({"caller": ADMIN, "instanceId": "main", "name": "p"}), deny).await;
    let destroy = with(forced(key, 1), "pendingWindowDays", 7);
    assert_eq!(node.reason(ADMIN, DESTROY, destroy).await, "PERMISSION_DENIED");
    for (days, reason) in [(7, "PERMISSION_DENIED"), (0, "OK")] {
        let rule = json!({"keyId": key, "rule": {"afterDays": 1, "destructionWindowDays": days}});
        assert_eq!(node.reason(ADMIN, "SetKeyRetirementRule", rule).await, reason);
    }
}

#[tokio::test(start_paused = true)]
async fn secrets_move_to_the_new_version_unnoticed_and_block_the_old_one_until_then() {
    let node = &Json::start().await;
    node.template("app", "main", "secret-admin", &[]).await;
    let db = || json!({"name": "db"});
    let created = node.ok("app", "CreateSecret", with(db(), "value", base64("1"))).await;
    let key = created["secret"]["keyId"].as_str().unwrap();
    for value in 2..=10 {
        node.ok("app", "PutSecretValue", with(db(), "value", base64(value.to_string()))).await;
    }
    let described = node.ok(ADMIN, "DescribeKey", json!({"keyId": key})).await;
    assert_eq!(described["key"]["rotationPeriodDays"], 365);
    rotate(node, key).await;
    node.fails(ADMIN, "DisableKeyVersion", forced(key, 1), "IN_USE", "a secret still needs").await;

    let before = node.ok("app", "DescribeSecret", db()).await;
    pass_days(node, 1);
    start_jobs(node);
    let id: KeyId = key.parse().unwrap();
    let is_needed = || VersionUse::exists(&*node.control.view(), id, KeyVersionNumber::FIRST);
    until_value(|| is_needed().unwrap(), |is_needed| !is_needed).await;
    node.ok(ADMIN, "DisableKeyVersion", forced(key, 1)).await;
    for value in 1..=10 {
        let read = node.ok("app", "GetSecretValue", with(db(), "versionId", format!("v{value}")));
        assert_eq!(read.await["value"], base64(value.to_string()));
    }
    let after = node.ok("app", "DescribeSecret", db()).await;
    assert_eq!(after["versions"], before["versions"]);
    // KMIP takes an object for restored if its revision is not its version's number.
    assert_eq!(after["secret"], before["secret"]);
    let revision = before["secret"]["revision"].clone();
    let put = with(with(db(), "value", base64("11")), "expectedRevision", revision);
    node.ok("app", "PutSecretValue", put).await;
}

#[tokio::test]
async fn instance_default_applies_to_new_generated_aes_keys_without_a_period() {
    let node = &Json::start().await;
    let update = |days| json!({"instanceId": "main", "defaultRotationDays": days});
    node.fails("admin", "UpdateInstance", update(2561), "INVALID_FIELD", "1 to 2560").await;
    node.ok("admin", "UpdateInstance", update(90)).await;
    let aes = || json!({"instanceId": "main", "spec": "KEY_SPEC_AES_256"});
    for (request, days) in [
        (aes(), 90),
        (with(aes(), "setup", json!({"rotationPeriodDays": 7})), 7),
        (with(aes(), "awaitImport", true), 0),
        (with(aes(), "spec", "KEY_SPEC_HMAC_256"), 0),
    ] {
        let key = &node.ok(ADMIN, "CreateKey", request).await["key"];
        assert_eq!(key["rotationPeriodDays"].as_u64().unwrap_or(0), days, "{key}");
    }
}
