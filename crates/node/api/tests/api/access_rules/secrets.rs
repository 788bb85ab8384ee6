//! The narrow actions on secrets, and keys with known material.

use futures::future::join_all;

use super::*;
use crate::vault::Vault;

async fn create_secret(node: &Json) {
    node.template("app", "main", "secret-admin", &[]).await;
    node.ok(
        "app",
        "CreateSecret",
        json!({"name": "db", "value": base64(r#"{"a":"canary","b":1}"#)}),
    )
    .await;
}

#[tokio::test]
async fn only_a_reader_chooses_imported_material() {
    let node = &Json::start().await;
    create_secret(node).await;
    let (imported, generated) = (import_key(node).await, create_key(node, "main", "").await);
    attach(node, "writer", &[statement("Allow", "CreateSecret UpdateSecret Encrypt", "*")]).await;
    let update = json!({"name": "db", "keyId": imported});
    assert_eq!(node.reason("writer", "UpdateSecret", update.clone()).await, DENIED);
    assert_eq!(
        node.reason(
            "writer",
            "CreateSecret",
            json!({"name": "new", "value": "eA==", "keyId": imported})
        )
        .await,
        DENIED
    );
    node.ok("writer", "UpdateSecret", json!({"name": "db", "keyId": generated})).await;
    node.template("writer", "main", "secret-reader", &[]).await;
    node.ok("writer", "UpdateSecret", update).await;
}

#[tokio::test]
async fn deny_of_deleting_covers_soft_deletion_and_retention() {
    let node = &Json::start().await;
    create_secret(node).await;
    attach(node, "app", &[statement("Deny", "Delete*", "secret/*")]).await;
    assert_eq!(
        node.reason("app", "DeleteSecretVersions", json!({"name": "db", "current": true})).await,
        DENIED
    );
    for (settings, verdict) in [
        (json!({"maxVersions": 20}), "OK"),
        (json!({"maxVersions": 0}), DENIED),
        (json!({"maxVersions": 1}), DENIED),
        (json!({"deleteVersionsAfterSeconds": 1}), DENIED),
    ] {
        assert_eq!(
            node.reason("app", "UpdateSecret", json!({"name": "db", "settings": settings})).await,
            verdict,
            "{settings}"
        );
    }
}

#[tokio::test]
async fn each_action_allows_only_its_vault_capability() {
    let node = &Json::start().await;
    create_secret(node).await;
    node.template("job", "main", "secret-writer", &[]).await;
    let job = Vault::sign_in(node, "job").await;
    let allowed = async || {
        let mut allowed = Vec::new();
        for request in [
            "GET data",
            "POST data",
            "PATCH data",
            "POST delete",
            "POST undelete",
            "POST destroy",
            "GET metadata",
            "DELETE metadata",
        ] {
            let (method, path) = request.split_once(' ').unwrap();
            let body = match path {
                "data" => json!({"data": {}}),
                "metadata" => json!({}),
                _ => json!({"versions": [1]}),
            };
            let (status, response) = job.send(method, &format!("secret/{path}/db"), body).await;
            assert!(status < 300 || status == 403, "{request}: {response}");
            allowed.extend((status < 300).then_some(request));
        }
        allowed.join(", ")
    };
    assert_eq!(allowed().await, "POST data");
    for (actions, expected) in [
        ("PatchSecretValue", "PATCH data"),
        ("GetSecretValue PutSecretValue", "GET data, POST data, PATCH data"),
        ("DeleteSecretVersions", "POST delete"),
        ("UndeleteSecretVersions", "POST undelete"),
        ("UpdateSecretVersionStage", "POST delete, POST undelete"),
        ("DestroySecretVersions", "POST destroy"),
        ("DeleteSecret", "POST destroy, DELETE metadata"),
    ] {
        let target = json!({"caller": "job", "name": "secret-writer", "instanceId": "main"});
        node.policy(target, json!([statement("Allow", actions, "secret/db")])).await;
        assert_eq!(allowed().await, expected, "{actions}");
    }
}

#[tokio::test]
async fn concurrent_patches_lose_no_member_and_return_no_value() {
    let node = &Json::start().await;
    create_secret(node).await;
    attach(node, "job", &[statement("Allow", "PatchSecretValue", "*")]).await;
    let request = |patch: &str| json!({"name": "db", "patch": base64(patch)});
    let patches = [r#"{"b":null}"#, r#"{"c":2}"#, r#"{"d":3}"#]
        .map(|patch| node.ok("job", "PatchSecretValue", request(patch)));
    assert!(!json!(join_all(patches).await).to_string().contains("canary"));
    for patch in ["", "[1]", "{", &format!(r#"{{"e":"{}"}}"#, "x".repeat(65_520))] {
        node.fails("job", "PatchSecretValue", request(patch), "INVALID_FIELD", "patch").await;
    }
    assert_eq!(
        node.ok("app", "GetSecretValue", json!({"name": "db"})).await["value"],
        base64(r#"{"a":"canary","c":2,"d":3}"#)
    );
    node.ok("app", "DeleteSecretVersions", json!({"name": "db", "current": true})).await;
    node.fails("job", "PatchSecretValue", request("{}"), "NOT_FOUND", "is deleted").await;
    attach(node, "app", &[statement("Deny", "GetSecretValue", "*")]).await;
    assert_eq!(node.reason("app", "PatchSecretValue", request("{}")).await, DENIED);
}

#[tokio::test]
async fn patch_neither_moves_unread_data_to_known_material_nor_passes_a_deny_of_reading() {
    let node = &Json::start().await;
    create_secret(node).await;
    let patch = json!({"name": "db", "patch": base64("{}")});
    attach(node, "job", &[statement("Allow", "*", "*"), statement("Deny", "GetSecretValue", "*")])
        .await;
    let despite_deny = node.reason("job", "PatchSecretValue", patch.clone()).await;
    attach(node, "job", &[statement("Allow", "PatchSecretValue", "*")]).await;
    node.template("app", "main", "encrypt-only", &[]).await;
    node.ok("app", "UpdateSecret", json!({"name": "db", "keyId": import_key(node).await})).await;
    assert_eq!([despite_deny, node.reason("job", "PatchSecretValue", patch).await], [DENIED; 2]);
}
