//! What a compromise of the root key exposes, and that no secret is written under it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_audit::call::PrincipalKind;
use twinkeep_core::credential::Credential;
use twinkeep_core::id::{KeyId, KeyVersionNumber};
use twinkeep_core::key::KeyEvent;
use twinkeep_core::lifecycle::ALIASES_MAX;
use twinkeep_core::record::{BackendKind, KeyVersionRecord, Origin, Record as _};
use twinkeep_core::root::RootState;
use twinkeep_core::secret::{self, Secret};
use twinkeep_envelope::ciphertext::Header;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;

use crate::lifecycle::pass_days;
use crate::node::{Json, MAIN, START_MS, base64};
use crate::time::assert_waits;

/// Returns a node and a key, under which `app` has written the secret `db`.
async fn start() -> (Json, String) {
    let node = Json::start().await;
    node.template("app", "main", "secret-admin", &[]).await;
    node.template("app", "main", "encrypt-only", &[]).await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    node.ok("app", "CreateSecret", json!({"name": "db", "keyId": key, "value": base64("old")}))
        .await;
    (node, key)
}

/// Rotates the root key and marks what came before as exposed. Unlike a real recovery, this keeps
/// the test's callers.
pub(crate) fn compromise(node: &Json) {
    node.cluster.rotate_root();
    node.control.write(|state| {
        let root = RootState::current(&*state).unwrap();
        RootState { exposed_before: root.switch.map(|(index, _)| index), ..root }.store(state);
    });
    pass_days(node, 1);
}

fn new_value() -> Value {
    json!({"name": "db", "value": base64("new")})
}

fn resolved_value() -> Value {
    json!({"name": "db", "value": base64("new"), "stages": ["ACSCurrent", "ExposureResolved"]})
}

/// Asserts that the secret `db` is listed with some words in its reason or remedy, or not at all.
pub(crate) async fn assert_listed(node: &Json, words: Option<&str>) {
    let page = node.ok("auditor", "ListExposure", json!({})).await;
    let entry = page["entries"].as_array().unwrap().iter().find(|entry| entry["name"] == "db");
    match (entry, words) {
        (Some(entry), Some(words)) => {
            assert!(entry.to_string().contains(words), "{words}: {entry}")
        }
        (None, None) => {}
        _ => panic!("expected {words:?}, found {entry:?}"),
    }
}

async fn stage(node: &Json, stage: &str, version: &str) {
    let request = json!({"name": "db", "stage": stage, "versionId": version});
    node.ok("app", "UpdateSecretVersionStage", request).await;
}

/// Returns the key version that wraps the newest value of a secret.
fn wrapping_version(node: &Json, name: &str) -> u32 {
    let view = node.control.view();
    let secret = Secret::load(&*view, &(MAIN, name.parse().unwrap())).unwrap().unwrap();
    let value = secret::Value::load(&*view, &secret.versions.last().unwrap().value);
    Header::parse(value.unwrap().unwrap().data_key.as_bytes()).unwrap().version().unwrap().get()
}

fn first_version(node: &Json, key: &str) -> KeyVersionRecord {
    let id = (key.parse::<KeyId>().unwrap(), KeyVersionNumber::FIRST);
    KeyVersionRecord::load(&*node.control.view(), &id).unwrap().unwrap()
}

/// Returns the pages of the list, each entry as `KIND name: detail`.
async fn pages(node: &Json, planned: bool) -> Vec<Vec<String>> {
    let (mut pages, mut token) = (Vec::new(), String::new());
    loop {
        let request = json!({"planned": planned, "pageToken": token});
        let page = node.ok("auditor", "ListExposure", request).await;
        let line = |entry: &Value| {
            assert!(entry["reason"] != "" && entry["remedy"] != "", "{entry}");
            let [kind, name, detail] =
                ["kind", "name", "detail"].map(|field| entry[field].as_str().unwrap());
            format!("{} {name}: {detail}", kind.trim_start_matches("EXPOSURE_KIND_"))
        };
        pages.push(page["entries"].as_array().into_iter().flatten().map(line).collect());
        token = page["nextPageToken"].as_str().unwrap_or("").to_owned();
        if token.is_empty() {
            return pages;
        }
    }
}

fn has(lines: &[String], start: &str, end: &str) -> bool {
    lines.iter().any(|line| line.starts_with(start) && line.ends_with(end))
}

#[tokio::test]
async fn change_queued_before_the_switch_creates_no_credential() {
    let node = Json::start().await;
    let created = node.ok("admin", "CreateToken", json!({"caller": "admin"})).await;
    let bearer = format!("Bearer {}", created["token"].as_str().unwrap());
    let credentials =
        || Credential::list(&*node.control.view(), Credential::PREFIX, &[], 10).unwrap();

    // After a routine switch, the call runs again.
    let cluster = Arc::clone(&node.cluster);
    node.control.before_next(move |_| cluster.rotate_root());
    node.ok(&bearer, "CreateToken", json!({"caller": "admin"})).await;

    let (cluster, before) = (Arc::clone(&node.cluster), credentials());
    assert_eq!(before.len(), 2);
    node.control.before_next(move |control| {
        for credential in before {
            let revoked = Credential { revoked_ms: Some(START_MS), ..credential };
            control.write(|state| revoked.store(state));
        }
        cluster.rotate_root();
    });
    assert_ne!(node.reason(&bearer, "CreateToken", json!({"caller": "admin"})).await, "OK");
    let after = credentials();
    assert!(after.len() == 2 && after.iter().all(|one| one.revoked_ms.is_some()), "{after:?}");
}

#[tokio::test]
async fn exposed_key_is_rotated_once_before_it_encrypts_a_secret() {
    let (node, key) = start().await;
    node.ok("app", "CreateSecret", json!({"name": "default", "value": base64("old")})).await;
    node.cluster.rotate_root();
    node.ok("app", "PutSecretValue", new_value()).await;
    assert_eq!(wrapping_version(&node, "db"), 1, "a routine rotation exposes nothing");

    compromise(&node);
    node.ok("app", "PutSecretValue", new_value()).await;
    assert_eq!(wrapping_version(&node, "db"), 2);
    node.ok("app", "CreateSecret", json!({"name": "b", "keyId": key, "value": base64("b")})).await;
    node.ok("app", "CreateSecret", json!({"name": "c", "value": base64("c")})).await;
    assert_eq!((wrapping_version(&node, "b"), wrapping_version(&node, "c")), (2, 2));

    let first = node.ok("app", "GetSecretValue", json!({"name": "db", "versionId": "v1"})).await;
    assert_eq!(first["value"], base64("old"));
    let mut rotations = node.recorded();
    rotations.retain(|call| call.operation.as_str() == "ExposedKeyRotation");
    assert_eq!(rotations.len(), 2, "{rotations:?}");
    assert!(rotations.iter().all(|call| call.principal.kind == PrincipalKind::Cluster));
}

/// Other encryptions use the previous version until a rotation is durable.
#[tokio::test(start_paused = true)]
async fn secret_waits_until_the_rotation_of_its_exposed_key_is_durable() {
    let (node, _) = start().await;
    compromise(&node);
    let before = node.control.applied();
    node.control.mark_durable(before);
    let mut waiting = Box::pin(node.ok("app", "PutSecretValue", new_value()));
    assert_waits(&mut waiting, Duration::from_millis(100)).await;
    assert!(node.control.applied() > before, "the key is rotated");
    node.control.mark_durable(u64::MAX);
    waiting.await;
    assert_eq!(wrapping_version(&node, "db"), 2);
}

#[tokio::test]
async fn exposed_key_that_cannot_be_rotated_encrypts_no_secret() {
    let (node, key) = start().await;
    let imported =
        KeyVersionRecord { origin: Some(Origin::External), ..first_version(&node, &key) };
    node.control.write(|state| imported.store(state));
    compromise(&node);
    node.fails("app", "PutSecretValue", new_value(), "KEY_EXPOSED", "secret re-encrypt").await;
    node.control.move_key(&key, KeyEvent::Disable);
    assert_eq!(node.reason("app", "PutSecretValue", new_value()).await, "KEY_DISABLED");
    node.control.move_key(&key, KeyEvent::Enable);

    let new = node.key(KeySpec::Aes256).await.key_id;
    node.ok("app", "ReEncryptSecret", json!({"name": "db", "keyId": new})).await;
    node.ok("app", "PutSecretValue", new_value()).await;
}

#[tokio::test]
async fn list_shows_what_a_recovery_would_affect_and_then_what_stays_exposed() {
    let (node, key) = start().await;
    node.ok("admin", "CreateToken", json!({"caller": "app"})).await;
    node.ok("admin", "CreateAccessKey", json!({"caller": "app"})).await;
    let in_hsm = node.key(KeySpec::Aes256).await.key_id;
    let moved = KeyVersionRecord { backend: BackendKind::Pkcs11, ..first_version(&node, &in_hsm) };
    node.control.write(|state| moved.store(state));
    let before = pages(&node, false).await.concat();
    for (start, end) in [
        ("TOKEN ", ": app"),
        ("ACCESS_KEY ", ": app"),
        (format!("KEY_VERSION {key}").as_str(), "version 1, primary"),
        ("SECRET db", "version v1"),
        ("CLUSTER_ACCESS admin", "role admin"),
    ] {
        assert!(has(&before, start, end), "{start}: {before:#?}");
    }
    assert!(!has(&before, "CLUSTER_ACCESS app", ""), "{before:#?}");
    assert!(before.iter().all(|line| !line.contains(&in_hsm)), "{before:#?}");

    compromise(&node);
    let new = node.key(KeySpec::Aes256).await.key_id;
    node.ok("app", "ReEncryptSecret", json!({"name": "db", "keyId": new})).await;
    node.ok("key-admin", "RotateKey", json!({"keyId": key})).await;
    let exposed = |mut lines: Vec<String>| {
        lines.retain(|line| !line.starts_with("CLUSTER_ACCESS"));
        lines
    };
    let version = format!("KEY_VERSION {key}: version 1");
    let after = exposed(pages(&node, false).await.concat());
    assert_eq!(after, [version.as_str(), "SECRET db: version v1"]);
    node.ok("app", "PutSecretValue", resolved_value()).await;
    assert_eq!(exposed(pages(&node, false).await.concat()), [version]);

    let planned = pages(&node, true).await.concat();
    assert!(has(&planned, "TOKEN ", "") && has(&planned, "SECRET db", "v2"), "{planned:#?}");
    assert!(has(&planned, &format!("KEY_VERSION {new}"), "primary"), "{planned:#?}");
}

#[tokio::test]
async fn write_does_not_resolve_a_secret_even_if_it_prunes_the_stolen_version() {
    let (node, _) = start().await;
    compromise(&node);
    assert_listed(&node, Some("predates")).await;
    let patch = json!({"name": "db", "patch": base64(r#"{"note": "x"}"#)});
    node.ok("app", "PatchSecretValue", patch).await;
    assert_listed(&node, Some("keeps stolen parts")).await;
    for _ in 0..secret::VERSIONS_DEFAULT {
        node.ok("app", "PutSecretValue", json!({"name": "db", "value": base64("old")})).await;
        assert_listed(&node, Some("keeps stolen parts")).await;
    }
}

#[tokio::test]
async fn resolved_secret_is_listed_again_after_a_rollback() {
    let (node, _) = start().await;
    stage(&node, "canary", "v1").await;
    compromise(&node);
    node.ok("app", "PutSecretValue", json!({"name": "db", "value": base64("old")})).await;
    node.ok("app", "PutSecretValue", resolved_value()).await;
    assert_listed(&node, Some("custom stage")).await;
    stage(&node, "canary", "v3").await;
    for (version, words) in [("v1", Some("predates")), ("v2", Some("from before")), ("v3", None)] {
        stage(&node, "ACSCurrent", version).await;
        assert_listed(&node, words).await;
    }

    node.ok("app", "PutSecretValue", new_value()).await;
    assert_listed(&node, Some("may be a rollback")).await;
    let earlier = json!({"name": "db", "versionIds": ["v1", "v2"]});
    node.ok("app", "DestroySecretVersions", earlier).await;
    assert_listed(&node, None).await;
    node.ok("app", "PutSecretValue", new_value()).await;
    assert_listed(&node, None).await;
}

#[tokio::test]
async fn confirmation_from_before_the_recovery_does_not_count() {
    let (node, _) = start().await;
    stage(&node, "ExposureResolved", "v1").await;
    compromise(&node);
    node.ok("app", "PutSecretValue", new_value()).await;
    assert_listed(&node, Some("keeps stolen parts")).await;
    stage(&node, "ExposureResolved", "v2").await;
    node.ok("app", "CreateSecret", json!({"name": "later", "value": base64("new")})).await;
    assert!(!has(&pages(&node, false).await.concat(), "SECRET", ""));
}

#[tokio::test]
async fn page_with_the_most_aliases_fits_in_a_grpc_message() {
    let (node, key) = start().await;
    for number in 0..ALIASES_MAX {
        let request = json!({"alias": format!("alias/{number:0255}"), "keyId": key});
        node.ok("key-admin", "CreateAlias", request).await;
    }
    let first = first_version(&node, &key);
    node.control.write(|state| {
        for number in 2..=500 {
            let number = KeyVersionNumber::new(number).unwrap();
            KeyVersionRecord { number, ..first.clone() }.store(state);
        }
    });
    let page = node.ok("auditor", "ListExposure", json!({})).await;
    assert_eq!(page["entries"][0]["aliases"].as_array().unwrap().len(), ALIASES_MAX);
    assert!(page.to_string().len() < 4 << 20 && page["nextPageToken"] != "");
}

#[tokio::test]
async fn pages_are_bounded_and_list_each_entry_once() {
    let (node, key) = start().await;
    let first = first_version(&node, &key);
    // Versions in an HSM are read, but not listed.
    node.control.write(|state| {
        for number in 2..=4000 {
            let backend = if number <= 700 { BackendKind::Software } else { BackendKind::Pkcs11 };
            let number = KeyVersionNumber::new(number).unwrap();
            KeyVersionRecord { number, backend, ..first.clone() }.store(state);
        }
    });
    let pages = pages(&node, false).await;
    let sizes: Vec<_> = pages.iter().map(Vec::len).collect();
    assert_eq!((sizes.len(), sizes[0], sizes[1]), (3, 500, 200), "{sizes:?}");
    let lines = pages.concat();
    assert_eq!(lines.iter().collect::<BTreeSet<_>>().len(), lines.len());
    assert!(has(&lines, "SECRET db", ""));

    for token in ["!", "_w"] {
        let reason = node.reason("auditor", "ListExposure", json!({"pageToken": token})).await;
        assert_eq!(reason, "INVALID_PAGE_TOKEN", "{token}");
    }
}

#[tokio::test]
async fn list_shows_the_approval_rules_that_a_recovery_keeps() {
    let node = Json::start().await;
    crate::approval_rules::enable(&node, "main").await;
    compromise(&node);
    let lines = pages(&node, false).await.concat();
    assert!(has(&lines, "CLUSTER_ACCESS approval rule", "2 of dee, eli"), "{lines:#?}");
}
