//! ECDH and ML-KEM: permissions, errors and audit records.

use serde_json::{Value, json};
use twinkeep_proto::v1::KeySpec;

use crate::node::{Json, base64};

const DERIVE: &str = "DeriveSharedSecret";

fn new_key(spec: &str, usage: &str) -> Value {
    json!({
        "instanceId": "main",
        "spec": format!("KEY_SPEC_{spec}"),
        "usage": format!("KEY_USAGE_{usage}"),
    })
}

/// Creates an ECDH key, and returns a request with its own public key as the peer.
async fn agreement(node: &Json, spec: &str) -> Value {
    let created = node.ok("key-admin", "CreateKey", new_key(spec, "KEY_AGREEMENT")).await;
    let key = &created["key"]["keyId"];
    let public = node.ok("key-user", "GetPublicKey", json!({"keyId": key})).await;
    json!({"keyId": key, "publicKeyDer": public["publicKeyDer"]})
}

#[tokio::test]
async fn key_types_are_created_and_an_ec_key_signs_by_default() {
    let node = Json::start().await;

    for (spec, usage) in
        [("ML_DSA_44", "UNSPECIFIED"), ("ML_KEM_512", "UNSPECIFIED"), ("EC_P256", "KEY_AGREEMENT")]
    {
        node.ok("key-admin", "CreateKey", new_key(spec, usage)).await;
    }
    let signer = node.ok("key-admin", "CreateKey", new_key("EC_P256", "UNSPECIFIED")).await;
    assert_eq!(signer["key"]["usage"], "KEY_USAGE_SIGN_VERIFY");
}

#[tokio::test]
async fn calls_are_audited_and_need_an_enabled_key_of_their_usage() {
    let node = Json::start().await;
    let (kem, signer) = (node.key(KeySpec::MlKem512).await, node.key(KeySpec::EcP256).await);
    for (rpc, mut body, algorithm, sizes) in [
        (DERIVE, agreement(&node, "EC_P256").await, "ECDH", (91, 32)),
        (
            "Encapsulate",
            json!({"keyId": node.key(KeySpec::MlKem512).await.key_id}),
            "ML_KEM",
            (0, 800),
        ),
        (
            "Decapsulate",
            json!({"keyId": kem.key_id, "ciphertext": base64([1; 768])}),
            "ML_KEM",
            (768, 32),
        ),
    ] {
        node.ok("key-user", rpc, body.clone()).await;
        let record = node.recorded().pop().unwrap();
        assert_eq!(record.algorithm.as_ref().unwrap().as_str(), algorithm);
        assert_eq!((record.input_bytes, record.output_bytes), sizes);
        assert_eq!(format!("{record:?}").contains("peer-key"), rpc == DERIVE);

        assert_eq!(node.reason("key-admin", rpc, body.clone()).await, "PERMISSION_DENIED");
        node.disable(body["keyId"].as_str().unwrap()).await;
        assert_eq!(node.reason("key-user", rpc, body.clone()).await, "KEY_DISABLED");
        body["keyId"] = json!(signer.key_id);
        assert_eq!(node.reason("key-user", rpc, body).await, "WRONG_KEY_USAGE");
    }
}

#[tokio::test]
async fn bad_peer_key_or_ciphertext_is_refused_by_name() {
    let node = Json::start().await;
    let (own, other) = (agreement(&node, "EC_P256").await, agreement(&node, "EC_P384").await);
    for (peer, words) in [(&other["publicKeyDer"], "same curve"), (&json!(""), "public_key_der")] {
        let body = json!({"keyId": own["keyId"], "publicKeyDer": peer});
        node.fails("key-user", DERIVE, body, "INVALID_FIELD", words).await;
    }
    let body = json!({"keyId": node.key(KeySpec::MlKem768).await.key_id, "ciphertext": "AAAA"});
    let words = "ciphertext has 3 bytes, but ML_KEM_768 requires 1088";
    node.fails("key-user", "Decapsulate", body, "INVALID_FIELD", words).await;
}

#[tokio::test]
async fn wildcard_for_secrets_does_not_allow_key_agreement() {
    let node = Json::start().await;
    let body = agreement(&node, "EC_P256").await;
    for (action, reason) in [
        ("kms:*Secret*", "PERMISSION_DENIED"),
        ("kms:*Secret", "PERMISSION_DENIED"),
        ("kms:*SharedSecret", "OK"),
        ("kms:De*", "OK"),
        ("kms:*", "OK"),
    ] {
        let statements = json!([{"Effect": "Allow", "Action": action, "Resource": "*"}]);
        node.policy(json!({"caller": "eve", "name": "only"}), statements).await;
        assert_eq!(node.reason("eve", DERIVE, body.clone()).await, reason, "{action}");
    }
}
