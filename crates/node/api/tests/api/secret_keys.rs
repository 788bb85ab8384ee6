//! Moving secrets between keys, and deleting the keys that secrets use.

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::id::KeyId;
use twinkeep_core::key::KeyEvent;
use twinkeep_core::lifecycle::{DAY_MS, Due, Erasure, LifecycleChange, LifecycleEdit, Task};
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_core::secret;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;

use crate::lifecycle::pass_days;
use crate::node::{Json, OTHER, START_MS, base64, on_key};

/// Returns a node and two keys of `main`. `app` may use the keys for secrets, and `db` is `one`
/// under the first key.
async fn start() -> (Json, String, String) {
    let node = Json::start().await;
    node.template("app", "main", "secret-admin", &[]).await;
    node.template("app", "main", "encrypt-only", &[]).await;
    let (old, new) =
        (node.key(KeySpec::Aes256).await.key_id, node.key(KeySpec::Aes256).await.key_id);
    create(&node, "db", &old).await;
    (node, old, new)
}

async fn create(node: &Json, name: &str, key: &str) {
    let body = json!({"name": name, "keyId": key, "value": base64("one")});
    node.ok("app", "CreateSecret", body).await;
}

async fn put(node: &Json, value: impl AsRef<[u8]>) {
    node.ok("app", "PutSecretValue", json!({"name": "db", "value": base64(value)})).await;
}

async fn value(node: &Json, version: &str) -> Value {
    let body = json!({"name": "db", "versionId": version});
    node.ok("app", "GetSecretValue", body).await["value"].clone()
}

async fn describe(node: &Json) -> Value {
    let described = node.ok("app", "DescribeSecret", json!({"name": "db"})).await;
    json!({"secret": described["secret"], "versions": described["versions"]})
}

fn under(key: &str) -> Value {
    json!({"name": "db", "keyId": key})
}

fn stored_values(node: &Json) -> Vec<secret::Value> {
    secret::Value::list(&*node.control.view(), b"secret-value/", &[], 100).unwrap()
}

/// Proposes a key's destruction as the scheduler would. Returns whether it was accepted.
fn destroy(node: &Json, key: &str) -> bool {
    let key = KeyRecord::load(&*node.control.view(), &key.parse::<KeyId>().unwrap());
    let KeyRecord { id, revision, .. } = key.unwrap().unwrap();
    let change =
        LifecycleChange::Edit { key: id, edit: LifecycleEdit::Destroy, expected: revision };
    matches!(node.control.apply(None, change.into()).outcome, Outcome::Applied(_))
}

async fn schedule(node: &Json, key: &str) -> Value {
    node.ok("key-admin", "ScheduleKeyDeletion", json!({"keyId": key, "pendingWindowDays": 7})).await
}

/// Schedules a deletion despite the key's secrets, as release 0.5.0 or a race with a write does.
fn hold(node: &Json, key: &str, days: u32) -> KeyRecord {
    let load = || KeyRecord::load(&*node.control.view(), &key.parse().unwrap()).unwrap().unwrap();
    let KeyRecord { id, revision, .. } = load();
    let edit = LifecycleEdit::ScheduleDeletion(days);
    node.control.apply(None, LifecycleChange::Edit { key: id, edit, expected: revision }.into());
    load()
}

#[tokio::test]
async fn deletion_is_refused_unless_the_secrets_of_the_key_end_first() {
    let (node, old, _) = start().await;
    let after = |days: u32| json!({"keyId": old, "pendingWindowDays": days});
    node.fails("key-admin", "ScheduleKeyDeletion", after(30), "IN_USE", "1 in all: db").await;
    assert_eq!(value(&node, "v1").await, base64("one"));
    node.ok("app", "DeleteSecret", json!({"name": "db", "recoveryWindowDays": 8})).await;
    node.fails("key-admin", "ScheduleKeyDeletion", after(7), "IN_USE", "--ignore-secrets").await;
    node.ok("key-admin", "ScheduleKeyDeletion", after(8)).await;
}

#[tokio::test]
async fn re_encryption_keeps_every_version_of_the_largest_secret() {
    let (node, old, new) = start().await;
    for number in 2..=11_u8 {
        put(&node, vec![number; 65_536]).await;
    }
    let (before, ciphertexts) = (describe(&node).await, stored_values(&node));
    let request = json!({"name": "db", "keyId": new, "idempotencyToken": base64([1; 16])});
    let moved = node.ok("app", "ReEncryptSecret", request.clone()).await;
    let erased = Erasure::load(&*node.control.view(), &()).unwrap();
    assert_eq!(erased, Some(Erasure { index: node.control.applied() }));
    assert_eq!(moved["secret"]["keyId"], new);
    assert_eq!(node.ok("app", "ReEncryptSecret", request).await["secret"], moved["secret"]);

    let versions = describe(&node).await["versions"].to_string();
    assert_eq!(versions, before["versions"].to_string().replace(&old, &new));
    let stored = stored_values(&node);
    assert!(stored.len() == 10 && stored.iter().all(|one| !ciphertexts.contains(one)));
    schedule(&node, &old).await;
    pass_days(&node, 8);
    assert!(destroy(&node, &old));
    for number in 2..=11_u8 {
        let expected = base64(vec![number; 65_536]);
        assert!(value(&node, &format!("v{number}")).await == expected, "v{number}");
    }
}

#[tokio::test]
async fn re_encryption_needs_update_secret_and_the_right_to_choose_the_key() {
    let (node, old, new) = start().await;
    node.template("reader", "main", "secret-reader", &[]).await;
    node.policy(
        json!({"caller": "mover", "name": "move", "instanceId": "main"}),
        json!([{"Effect": "Allow", "Action": "UpdateSecret", "Resource": "*"}]),
    )
    .await;
    let foreign = node.key_in(OTHER, KeySpec::Aes256, Default::default()).await.key_id;
    for (caller, key) in
        [("reader", ""), ("mover", ""), ("mover", new.as_str()), ("app", foreign.as_str())]
    {
        let reason = node.reason(caller, "ReEncryptSecret", under(key)).await;
        assert_eq!(reason, "PERMISSION_DENIED", "{caller}");
    }
    // The same fields and token in UpdateSecret are another request.
    let request = json!({"name": "db", "idempotencyToken": base64([1; 16])});
    node.ok("mover", "UpdateSecret", request.clone()).await;
    assert_eq!(node.reason("mover", "ReEncryptSecret", request).await, "TOKEN_REUSED");

    node.policy(
        json!({"caller": "mover", "name": "create", "instanceId": "main"}),
        json!([{"Effect": "Allow", "Action": "CreateSecret", "Resource": "*"}]),
    )
    .await;
    node.ok("app", "DeleteSecret", json!({"name": "db"})).await;
    let moved = node.ok("mover", "ReEncryptSecret", under("")).await;
    node.disable(&old).await;
    node.ok("app", "RestoreSecret", json!({"name": "db"})).await;
    assert_eq!(value(&node, "v1").await, base64("one"));
    let plain = node.ok("app", "CreateSecret", json!({"name": "plain", "value": "eA=="})).await;
    assert_eq!(moved["secret"]["keyId"], plain["secret"]["keyId"], "the default key");
}

#[tokio::test]
async fn only_a_reader_moves_values_under_imported_material() {
    let (node, _, new) = start().await;
    node.policy(
        json!({"caller": "mover", "name": "move", "instanceId": "main"}),
        json!([{"Effect": "Allow", "Action": ["UpdateSecret", "Encrypt"], "Resource": "*"}]),
    )
    .await;
    // A complete import would generate an RSA key.
    let body = json!({"instanceId": "main", "spec": "KEY_SPEC_AES_256", "awaitImport": true});
    let created = node.ok("key-admin", "CreateKey", body).await;
    let request = under(created["key"]["keyId"].as_str().unwrap());
    assert_eq!(node.reason("mover", "ReEncryptSecret", request.clone()).await, "PERMISSION_DENIED");
    assert_eq!(node.reason("app", "ReEncryptSecret", request).await, "KEY_PENDING_IMPORT");
    assert_eq!(node.ok("mover", "ReEncryptSecret", under(&new)).await["secret"]["keyId"], new);
}

#[tokio::test]
async fn re_encryption_changes_nothing_unless_both_keys_are_enabled() {
    let (node, old, new) = start().await;
    let before = describe(&node).await;
    for key in [&old, &new] {
        hold(&node, key, 7);
        let remedy = "cancel its deletion";
        node.fails("app", "ReEncryptSecret", under(&new), "KEY_PENDING_DELETION", remedy).await;
        node.ok("key-admin", "CancelKeyDeletion", json!({"keyId": key})).await;
        // The key is disabled after the values were encrypted.
        let disabled = key.clone();
        node.control.before_next(move |control| control.move_key(&disabled, KeyEvent::Disable));
        node.fails("app", "ReEncryptSecret", under(&new), "KEY_DISABLED", key).await;
        node.control.move_key(key, KeyEvent::Enable);
    }
    assert_eq!(describe(&node).await, before);
    assert_eq!(value(&node, "v1").await, base64("one"));
}

#[tokio::test(start_paused = true)]
async fn put_that_races_with_a_re_encryption_ends_under_the_new_key() {
    for put_starts_first in [true, false] {
        let (node, old, new) = start().await;
        node.control.is_slow.store(true, std::sync::atomic::Ordering::Relaxed);
        let (write, re_encrypt) =
            (put(&node, "two"), node.ok("app", "ReEncryptSecret", under(&new)));
        if put_starts_first {
            futures::future::join(write, re_encrypt).await;
        } else {
            futures::future::join(re_encrypt, write).await;
        }
        node.disable(&old).await;
        assert_eq!(value(&node, "v1").await, base64("one"));
        assert_eq!(value(&node, "v2").await, base64("two"));
    }
}

#[tokio::test]
async fn re_encryption_skips_a_lost_version_unless_it_is_current() {
    let (node, old, new) = start().await;
    node.ok("app", "UpdateSecret", under(&new)).await;
    node.control.move_key(&old, KeyEvent::ScheduleDeletion);
    node.control.move_key(&old, KeyEvent::DeletionDue);
    node.fails("app", "ReEncryptSecret", under(""), "KEY_DESTROYED", &old).await;
    put(&node, "two").await;
    assert_eq!(node.ok("app", "ReEncryptSecret", under("")).await["lostVersionIds"], json!(["v1"]));
    node.disable(&new).await;
    assert_eq!(value(&node, "v2").await, base64("two"));
}

async fn secrets_of(node: &Json, caller: &str, key: &str) -> Value {
    let body = json!({"keyId": key, "includeSecrets": true});
    node.ok(caller, "DescribeKey", body).await["secrets"].clone()
}

async fn keys_due(node: &Json) -> Value {
    let due = node.ok("operator", "Diagnose", json!({})).await["secretKeysDue"].clone();
    due.as_array().unwrap().iter().map(|key| json!([key["keyId"], key["expiry"]])).collect()
}

#[tokio::test]
async fn default_key_is_not_destroyed_while_a_secret_uses_it() {
    let (node, _, unused) = start().await;
    let plain = node.ok("app", "CreateSecret", json!({"name": "plain", "value": "eA=="})).await;
    let key = plain["secret"]["keyId"].as_str().unwrap();
    assert!(hold(&node, key, 7).lifecycle.deletion_held);
    assert_eq!(schedule(&node, &unused).await["key"]["deletionHeld"], false);
    assert_eq!(keys_due(&node).await, json!([]));
    pass_days(&node, 8);
    assert!(!destroy(&node, key) && destroy(&node, &unused));
    assert_eq!(keys_due(&node).await, json!([[key, false]]));
    let work = Due::page(&*node.control.view(), Task::Destroy, None, 10).unwrap();
    assert_eq!(work, [], "the scheduler has nothing to do for a held key");

    let cancelled = node.ok("key-admin", "CancelKeyDeletion", json!({"keyId": key})).await;
    assert_eq!(cancelled["key"]["deletionHeld"], false);
    assert_eq!(node.ok("app", "GetSecretValue", json!({"name": "plain"})).await["value"], "eA==");
}

#[tokio::test]
async fn hold_ends_with_the_last_version_or_restorable_secret_under_the_key() {
    let (node, old, new) = start().await;
    create(&node, "restorable", &old).await;
    node.ok("app", "DeleteSecret", json!({"name": "restorable"})).await;
    node.ok("app", "UpdateSecret", under(&new)).await;
    hold(&node, &old, 7);
    assert_eq!(secrets_of(&node, "auditor", &old).await["names"], json!(["db", "restorable"]));
    pass_days(&node, 8);
    for _ in 0..9 {
        put(&node, "later").await;
    }
    assert_eq!(secrets_of(&node, "auditor", &old).await["count"], "2");
    put(&node, "replaces v1").await;
    assert_eq!(secrets_of(&node, "auditor", &old).await["names"], json!(["restorable"]));
    assert!(!destroy(&node, &old));
    node.ok("app", "DeleteSecret", json!({"name": "restorable", "force": true})).await;
    let work = Due::page(&*node.control.view(), Task::Destroy, None, 10).unwrap();
    assert_eq!(work.iter().map(|due| due.key.to_string()).collect::<Vec<_>>(), [old.as_str()]);
    assert!(destroy(&node, &old));
}

#[tokio::test]
async fn ignore_secrets_ends_a_hold_after_a_full_waiting_period() {
    let (node, old, new) = start().await;
    create(&node, "other", &new).await;
    let force = |key: &str| json!({"keyId": key, "pendingWindowDays": 7, "ignoreSecrets": true});
    let protect = |enabled: bool| json!({"keyId": new, "enabled": enabled});
    node.ok("key-admin", "SetDeletionProtection", protect(true)).await;
    let reason = node.reason("key-admin", "ScheduleKeyDeletion", force(&new)).await;
    assert_eq!(reason, "DELETION_PROTECTED");
    node.ok("key-admin", "SetDeletionProtection", protect(false)).await;
    node.ok("key-admin", "ScheduleKeyDeletion", force(&new)).await;
    assert!(format!("{:?}", node.recorded().pop().unwrap().resources).contains("ignore-secrets"));
    hold(&node, &old, 7);
    pass_days(&node, 8);
    assert!(destroy(&node, &new));

    let forced = node.ok("key-admin", "ScheduleKeyDeletion", force(&old)).await;
    assert_eq!(forced["key"]["deletionUnixMs"], (START_MS + 15 * DAY_MS).to_string());
    assert!(!destroy(&node, &old));
    pass_days(&node, 7);
    assert!(destroy(&node, &old));

    let late = node.key(KeySpec::Aes256).await.key_id;
    create(&node, "late", &late).await;
    let held_ms = hold(&node, &late, 30).lifecycle.deletion_ms.unwrap();
    let forced = node.ok("key-admin", "ScheduleKeyDeletion", force(&late)).await;
    assert_eq!(forced["key"]["deletionUnixMs"], held_ms.to_string());
    assert_eq!(forced["key"]["deletionHeld"], false);
}

#[tokio::test]
async fn key_names_at_most_twenty_secrets_and_only_those_that_the_caller_may_list() {
    let (node, old, new) = start().await;
    let names: Vec<_> = (10..31).map(|number| format!("s{number}")).collect();
    for name in &names {
        create(&node, name, &new).await;
    }
    node.bind("keeper", &[on_key(Role::KeyAdmin, &new)]);
    node.bind("team", &[on_key(Role::KeyAdmin, &new)]);
    node.template("team", "main", "secret-reader", &["secret/s30"]).await;
    let listed = node.ok("app", "ListSecrets", json!({"instanceId": "main", "keyId": old})).await;
    assert_eq!(listed["secrets"].as_array().unwrap().len(), 1);
    assert_eq!(listed["secrets"][0]["name"], "db");
    let foreign = node.key_in(OTHER, KeySpec::Aes256, Default::default()).await.key_id;
    let body = json!({"instanceId": "main", "keyId": foreign});
    node.fails("app", "ListSecrets", body, "INVALID_FIELD", "no such key").await;
    let disabled = node.ok("key-admin", "DisableKey", json!({"keyId": old})).await;
    assert_eq!(disabled["secrets"], json!({"count": "1", "names": ["db"]}));

    for (caller, shown) in
        [("key-admin", &names[..20]), ("team", &names[20..]), ("keeper", &names[..0])]
    {
        let expected = json!({"count": "21", "names": shown});
        assert_eq!(secrets_of(&node, caller, &new).await, expected, "{caller}");
    }
}

#[tokio::test]
async fn material_that_expires_under_a_secret_is_reported_in_advance() {
    let (node, old, unused) = start().await;
    // A real import would generate an RSA key.
    node.control.write(|state| {
        for key in [&old, &unused] {
            let (at_ms, key) = (START_MS + 31 * DAY_MS, key.parse().unwrap());
            Due { task: Task::ExpireMaterial, at_ms, key }.store(state);
        }
    });
    assert_eq!(keys_due(&node).await, json!([]));
    pass_days(&node, 1);
    assert_eq!(keys_due(&node).await, json!([[old, true]]));
}
