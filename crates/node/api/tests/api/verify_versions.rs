//! Verification without naming a key version.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use twinkeep_pipeline::limits::VERIFY_VERSIONS_MAX;

use crate::audit_requests::tenant::Tenant;
use crate::node::base64;

#[tokio::test]
async fn signatures_and_macs_verify_after_rotations_until_their_version_is_retired() {
    let app = Tenant::start().await;
    app.https("POST", "transit/keys/k", r#"{"type": "ecdsa-p256"}"#).await;
    let mut sign =
        json!({"KeyId": "alias/k", "Message": "eA==", "SigningAlgorithm": "ECDSA_SHA_256"});
    let mut mac = json!({"KeyId": "alias/k", "Message": "eA==", "MacAlgorithm": "HMAC_SHA_256"});
    sign["Signature"] = app.aws("Sign", sign.clone()).await["Signature"].take();
    mac["Mac"] = app.aws("GenerateMac", mac.clone()).await["Mac"].take();
    let (signature, tag) = (sign["Signature"].as_str().unwrap(), mac["Mac"].as_str().unwrap());
    let (key, hash) = (("KeyId", "alias/k"), base64(digest(&SHA256, b"x")));
    let verdicts = async || {
        let signed = [key, ("Algorithm", "ECDSA_SHA_256"), ("Digest", &hash), ("Value", signature)];
        let tagged = [key, ("Algorithm", "HMAC_SHA_256"), ("Message", "eA=="), ("Mac", tag)];
        [
            app.aws("Verify", sign.clone()).await["SignatureValid"] == true,
            app.aws("VerifyMac", mac.clone()).await["MacValid"] == true,
            app.openapi("AsymmetricVerify", &signed).await["Value"].as_bool().unwrap(),
            app.openapi("VerifyMac", &tagged).await["Value"].as_bool().unwrap(),
        ]
    };
    for _ in 0..2 {
        app.node.ok("app", "RotateKey", json!({"keyId": "alias/k"})).await;
    }
    assert_eq!(verdicts().await, [true; 4]);
    let native = json!({"keyId": "alias/k", "message": "eA==", "signature": signature});
    let native = app.node.ok("app", "Verify", native).await;
    assert_eq!(native["valid"], true);
    let tagged = json!({"keyId": "alias/k", "message": "eA==", "mac": tag});
    assert_eq!(app.node.ok("app", "VerifyMac", tagged).await["valid"], true);
    let named =
        json!({"keyId": "alias/k", "message": "eA==", "signature": signature, "keyVersion": 3});
    assert_ne!(app.node.ok("app", "Verify", named).await["valid"], true);

    // The record names the version that matched.
    let mut request = Vec::new();
    let signature = STANDARD.decode(signature).unwrap();
    for (field, value) in [(1, &b"alias/k"[..]), (3, &signature), (4, b"ECDSA_SHA_256"), (5, b"x")]
    {
        prost::encoding::bytes::encode(field, &value.to_vec(), &mut request);
    }
    app.new_records();
    app.instance_api(&app.add_client_key(), "Verify", &request).await;
    app.expect("Verify", "OK", &[&format!("{}/1", native["keyId"].as_str().unwrap())]);

    app.https("POST", "transit/keys/k/config", r#"{"min_decryption_version": 2}"#).await;
    assert_eq!(verdicts().await, [false; 4]);
}

/// A valid signature of a version beyond the limit was reported as invalid.
#[tokio::test]
async fn nothing_is_called_invalid_while_versions_are_left_untried() {
    let app = Tenant::start().await;
    app.https("POST", "transit/keys/k", r#"{"type": "ecdsa-p256"}"#).await;
    let mut sign =
        json!({"KeyId": "alias/k", "Message": "eA==", "SigningAlgorithm": "ECDSA_SHA_256"});
    let mut mac = json!({"KeyId": "alias/k", "Message": "eA==", "MacAlgorithm": "HMAC_SHA_256"});
    sign["Signature"] = app.aws("Sign", sign.clone()).await["Signature"].take();
    mac["Mac"] = app.aws("GenerateMac", mac.clone()).await["Mac"].take();
    for _ in 1..VERIFY_VERSIONS_MAX {
        app.node.ok("app", "RotateKey", json!({"keyId": "alias/k"})).await;
    }
    assert_eq!(app.aws("Verify", sign.clone()).await["SignatureValid"], true);

    app.node.ok("app", "RotateKey", json!({"keyId": "alias/k"})).await;
    for (action, request) in [("Verify", &sign), ("VerifyMac", &mac)] {
        let error = app.aws(action, request.clone()).await;
        assert_eq!(error["__type"], "KMSInvalidStateException", "{error}");
        assert!(error["message"].as_str().unwrap().contains("min_decryption_version to 2"));
    }
    app.https("POST", "transit/keys/k/config", r#"{"min_decryption_version": 2}"#).await;
    assert_eq!(app.aws("Verify", sign).await["__type"], "KMSInvalidSignatureException");
}

#[tokio::test]
async fn node_that_missed_a_rotation_calls_nothing_invalid() {
    for (create, verify, field, parameter, algorithm) in [
        ("Sign", "Verify", "Signature", "SigningAlgorithm", "ECDSA_SHA_256"),
        ("GenerateMac", "VerifyMac", "Mac", "MacAlgorithm", "HMAC_SHA_256"),
    ] {
        let app = Tenant::start().await;
        app.https("POST", "transit/keys/k", r#"{"type": "ecdsa-p256"}"#).await;
        let mut request = json!({"KeyId": "alias/k", "Message": "eA==", parameter: algorithm});
        let elsewhere = async {
            app.node.ok("app", "RotateKey", json!({"keyId": "alias/k"})).await;
            app.aws(create, request.clone()).await[field].take()
        };
        let result = app.node.control.lag_behind(elsewhere).await;
        request[field] = result;
        let verdict = app.aws(verify, request.clone()).await;
        assert_eq!(verdict[format!("{field}Valid")], true, "{verdict}");

        request["Message"] = "eQ==".into();
        let invalid = format!("KMSInvalid{field}Exception");
        assert_eq!(app.aws(verify, request.clone()).await["__type"], invalid);
        app.node.control.lose_leader();
        assert_eq!(app.aws(verify, request).await["__type"], "KMSInternalException");
    }
}
