//! Rewrap, and ReEncrypt into another instance.

use twinkeep_core::access::Role;

use super::*;
use crate::node::{MAIN, OTHER, on_instance};
use crate::vault::Vault;

/// Returns a ReEncrypt request.
async fn moving(node: &Json, from: &Value, to: &Value) -> Value {
    let mut request = encrypt(node, from).await;
    request["destinationKeyId"] = to.clone();
    request
}

/// Returns a request that moves data to `other`, where `job` can decrypt.
async fn export(node: &Json) -> Value {
    node.bind("job", &[on_instance(Role::KeyUser, OTHER)]);
    moving(
        node,
        &create_key(node, "main", "alias/orders").await,
        &create_key(node, "other", "").await,
    )
    .await
}

#[tokio::test]
async fn re_encrypt_alone_does_not_move_data_to_another_instance() {
    let node = &Json::start().await;
    let request = export(node).await;
    attach(node, "job", &[statement("Allow", "ReEncrypt", "*")]).await;
    assert_eq!(node.reason("job", "ReEncrypt", request).await, DENIED);
    let within =
        moving(node, &json!("main/alias/orders"), &create_key(node, "main", "").await).await;
    node.ok("job", "ReEncrypt", within).await;
}

#[tokio::test]
async fn source_instance_consents_by_decrypt_or_by_naming_the_destination() {
    let node = &Json::start().await;
    let request = export(node).await;
    let to = |effect, operator: &str, id: String| {
        let mut named = statement(effect, "ReEncrypt", "*");
        named["Condition"] = json!({operator: {"kms:DestinationInstance": id}});
        named
    };
    let (consent, reads) = (
        to("Allow", "StringEquals", OTHER.to_string()),
        statement("Allow", "ReEncrypt Decrypt", "*"),
    );
    node.policy(json!({"caller": "job", "name": "own", "instanceId": "other"}), json!([consent]))
        .await;
    attach(node, "job", &[statement("Allow", "ReEncrypt", "*")]).await;
    node.fails("job", "ReEncrypt", request.clone(), DENIED, "kms:DestinationInstance").await;
    for (statements, verdict) in [
        (vec![consent.clone()], "OK"),
        (vec![reads.clone()], "OK"),
        (vec![to("Allow", "StringEquals", MAIN.to_string())], DENIED),
        (vec![to("Allow", "StringNotEquals", MAIN.to_string())], DENIED),
        (vec![consent, statement("Deny", "Decrypt", "*")], DENIED),
        (vec![reads, to("Deny", "StringNotEquals", MAIN.to_string())], DENIED),
    ] {
        attach(node, "job", &statements).await;
        assert_eq!(
            node.reason("job", "ReEncrypt", request.clone()).await,
            verdict,
            "{statements:?}"
        );
    }
}

#[tokio::test]
async fn rewrap_keeps_the_key_and_context_and_survives_a_deny_of_decrypt() {
    let node = &Json::start().await;
    let (key, other) =
        (create_key(node, "main", "alias/orders").await, create_key(node, "main", "").await);
    node.template("job", "main", "rewrap-only", &[]).await;
    let same = moving(node, &key, &key).await;
    let mut errors = Vec::new();
    for (field, value) in [
        ("destinationKeyId", other),
        ("destinationKeyId", json!(format!("key-{:032}", 1))),
        ("destinationAad", json!("eA==")),
        ("destinationDerivationContext", json!("eA==")),
    ] {
        let mut request = same.clone();
        request[field] = value;
        let error = node.call("job", "ReEncrypt", request).await;
        assert_eq!(error["reason"], DENIED, "{field}");
        errors.push(error["message"].clone());
    }
    assert_eq!(errors[0], errors[1]);

    attach(node, "job", &[statement("Deny", "Decrypt", "*")]).await;
    node.ok("key-admin", "RotateKey", json!({"keyId": key})).await;
    let body = json!({"ciphertext": format!("vault:v1:{}", same["ciphertext"].as_str().unwrap())});
    let (_, response) =
        Vault::sign_in(node, "job").await.send("POST", "transit/rewrap/orders", body).await;
    assert_eq!(response["data"]["key_version"], 2, "{response}");
    let (job, ciphertext) = (Vault::sign_in(node, "job").await, &response["data"]["ciphertext"]);
    for (version, status) in [(2, 200), (1, 403)] {
        let body = json!({"ciphertext": ciphertext, "key_version": version});
        assert_eq!(job.send("POST", "transit/rewrap/orders", body).await.0, status);
    }
    attach(node, "job", &[statement("Deny", "ReEncrypt", "*")]).await;
    assert_eq!(node.reason("job", "ReEncrypt", same).await, DENIED);
}
