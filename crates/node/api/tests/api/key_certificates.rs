//! Certificates that are stored with keys.

use base64::Engine as _;
use serde_json::{Value, json};

use crate::node::Json;

const KEY: &str = "main/alias/k";

async fn public_key(node: &Json, version: u32) -> Value {
    let body = json!({"keyId": KEY, "keyVersion": version, "includeCertificate": true});
    node.ok("key-user", "GetPublicKey", body).await
}

#[tokio::test]
async fn certificate_is_returned_only_with_the_version_that_it_certifies() {
    let node = Json::start().await;
    let setup = json!({"alias": "alias/k", "transit": {}});
    let key = json!({"instanceId": "main", "spec": "KEY_SPEC_EC_P256", "setup": setup});
    node.ok("key-admin", "CreateKey", key).await;
    let first = public_key(&node, 0).await;
    let der =
        base64::engine::general_purpose::STANDARD.decode(first["publicKeyDer"].as_str().unwrap());
    let subject = rcgen::SubjectPublicKeyInfo::from_der(&der.unwrap()).unwrap();
    let (params, signer) =
        (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    let (root, private) = (params.self_signed(&signer).unwrap().pem(), signer.serialize_pem());
    let issuer = rcgen::Issuer::from_params(&params, signer);
    let leaf = params.signed_by(&subject, &issuer).unwrap().pem();
    let chain = format!("{leaf}{root}");

    let set = |pem: String| json!({"keyId": KEY, "certificatePem": pem});
    let pasted = format!("\u{feff}{private}{chain}").replace('\n', "\r\n");
    node.ok("key-admin", "SetKeyCertificate", set(pasted)).await;
    for (pem, why) in [
        (String::new(), "either"),
        (format!("{root}{leaf}"), "before its issuers"),
        (format!("{leaf}{}", private.replace("PRIVATE KEY", "CERTIFICATE")), "X.509"),
        (leaf.repeat(100), "32768"),
    ] {
        let error = node.call("key-admin", "SetKeyCertificate", set(pem)).await.to_string();
        assert!(error.contains(why), "{error}");
    }
    assert_eq!(public_key(&node, 0).await["certificatePem"], chain);

    node.ok("key-admin", "RotateKey", json!({"keyId": KEY})).await;
    assert_eq!(public_key(&node, 2).await["certificatePem"], first["certificatePem"]);
    assert_eq!(public_key(&node, 1).await["certificatePem"], chain);
    node.ok("key-admin", "SetKeyCertificate", json!({"keyId": KEY, "delete": true})).await;
    assert_eq!(public_key(&node, 1).await["certificatePem"], first["certificatePem"]);
}
