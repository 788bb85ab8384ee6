//! Revoked and renewed certificates, and bearer tokens.

use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_core::credential::{CredentialChange, CredentialId};
use twinkeep_pipeline::ports::Freshness;
use twinkeep_proto::v1::KeySpec;

use crate::node::Json;

async fn serial(node: &Json, certificate: &str) -> Value {
    node.ok(certificate, "GetCallerIdentity", json!({})).await["credentialId"].clone()
}

/// Renews a certificate. The new one is called as `new`.
async fn renew(node: &Json, certificate: &str, new: &str) -> String {
    node.reason(
        certificate,
        "RenewCertificate",
        json!({"csrPem": format!("-----BEGIN CERTIFICATE REQUEST-----{new}")}),
    )
    .await
}

async fn states(node: &Json, certificates: &[&str]) -> Vec<String> {
    futures::future::join_all(
        certificates
            .iter()
            .map(|certificate| node.reason(certificate, "GetCallerIdentity", json!({}))),
    )
    .await
}

#[tokio::test]
async fn revoking_a_certificate_also_ends_what_was_renewed_from_it() {
    const REVOKED: &str = "CREDENTIAL_REVOKED";
    let node = Json::start().await;
    // None of them has a record at first, like those that an earlier release issued.
    let chain = ["key-user", "key-user#2", "key-user#3", "key-user#unrelated"];
    assert_eq!(
        [renew(&node, chain[0], chain[1]).await, renew(&node, chain[1], chain[2]).await],
        ["OK", "OK"]
    );
    assert_eq!(renew(&node, "stranger", "stranger#2").await, "PERMISSION_DENIED");
    let longer = json!({"csrPem": "-----BEGIN CERTIFICATE REQUEST-----", "lifetimeS": 4000});
    node.fails(chain[0], "RenewCertificate", longer, "INVALID_FIELD", "longer than").await;
    let (first, unrelated) = (serial(&node, chain[0]).await, serial(&node, chain[3]).await);
    node.ok("admin", "RevokeCertificate", json!({"serial": first, "onlyThis": true})).await;
    assert_eq!(states(&node, &chain).await, [REVOKED, "OK", "OK", "OK"]);
    node.ok(
        "admin",
        "RevokeCertificate",
        json!({"serial": first.as_str().unwrap().to_uppercase()}),
    )
    .await;
    assert_eq!(states(&node, &chain).await, [REVOKED, REVOKED, REVOKED, "OK"]);

    // A renewal that is under way loses against the revocation.
    let id = CredentialId::Certificate(unrelated.as_str().unwrap().parse().unwrap());
    node.control.before_next(move |control| {
        drop(control.apply(
            Some("admin"),
            CredentialChange::Revoke { id, details: None, whole_chain: true }.into(),
        ))
    });
    assert_eq!(renew(&node, chain[3], "key-user#late").await, REVOKED);
    let listed = node.ok("auditor", "ListCredentials", json!({"caller": "key-user"})).await;
    assert_eq!(listed["credentials"].as_array().unwrap().len(), 3, "{listed}");
}

#[tokio::test]
async fn admin_cannot_revoke_the_credential_that_it_calls_with() {
    let node = Json::start().await;
    assert_eq!(renew(&node, "admin", "admin#2").await, "OK");
    let first = serial(&node, "admin").await;
    for caller in ["admin", "admin#2"] {
        node.fails(
            caller,
            "RevokeCertificate",
            json!({"serial": first}),
            "LAST_ADMIN",
            "lock you out",
        )
        .await;
    }
    node.ok("admin#2", "RevokeCertificate", json!({"serial": first, "onlyThis": true})).await;
    let created = node.ok("admin#2", "CreateToken", json!({"caller": "admin"})).await;
    let bearer = format!("Bearer {}", created["token"].as_str().unwrap());
    node.fails(
        &bearer,
        "RevokeToken",
        json!({"tokenId": created["credential"]["id"]}),
        "LAST_ADMIN",
        "lock you out",
    )
    .await;
    node.fails(&bearer, "RenewCertificate", json!({}), "INVALID_FIELD", "cannot be exchanged")
        .await;
}

#[tokio::test]
async fn token_works_over_grpc_and_json_until_it_expires_or_is_revoked() {
    let node = Json::start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let create = async || {
        let created =
            node.ok("admin", "CreateToken", json!({"caller": "key-user", "lifetimeS": 60})).await;
        (
            format!("Bearer {}", created["token"].as_str().unwrap()),
            created["credential"]["id"].as_str().unwrap().to_owned(),
        )
    };
    let both = async |bearer: &str| {
        let over_json = node.reason(bearer, "Encrypt", json!({"keyId": key})).await;
        assert_eq!(call!(node.crypto(bearer), encrypt, EncryptRequest { key_id: &key }), over_json);
        over_json
    };
    let ((one, id), (other, _)) = (create().await, create().await);
    assert_eq!(both(&one).await, "OK");
    let record = node.recorded().pop().unwrap();
    assert!(
        record.principal.name.as_str() == "key-user" && format!("{record:?}").contains(&id),
        "{record:?}"
    );
    let cut = one.len() - 64;
    for wrong in [
        format!("{}{}", &one[..cut], &other[cut..]),
        one[..cut].to_owned(),
        format!("{one}0"),
        "Bearer tkt_".to_owned(),
        format!("Bearer {}", "a".repeat(8193)),
    ] {
        assert_eq!(both(&wrong).await, "INVALID_CREDENTIAL", "{wrong:.120}");
    }
    node.control.set_freshness(Freshness::Stale { age: None });
    assert_eq!(
        both(&format!("Bearer tkt_{}", "0".repeat(96))).await,
        "NODE_UNAVAILABLE",
        "it may be new"
    );
    node.control.set_freshness(Freshness::Fresh);
    node.ok("admin", "RevokeToken", json!({"tokenId": id})).await;
    assert_eq!([both(&one).await, both(&other).await], ["CREDENTIAL_REVOKED", "OK"]);
    node.clock.advance(Duration::from_secs(60));
    assert_eq!(both(&other).await, "CREDENTIAL_EXPIRED");
    assert!(!format!("{:?}", node.recorded()).contains(&one[cut..]));
}

#[tokio::test]
async fn result_is_withheld_if_the_credential_is_revoked_during_the_call() {
    let node = Json::start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let created = node.ok("admin", "CreateToken", json!({"caller": "key-user"})).await;
    let token = (
        format!("Bearer {}", created["token"].as_str().unwrap()),
        created["credential"]["id"].clone(),
    );
    for (caller, id) in [token, ("key-user".to_owned(), serial(&node, "key-user").await)] {
        let id = id.as_str().unwrap().parse().unwrap();
        node.control.before_lease(move |control| {
            drop(control.apply(
                Some("admin"),
                CredentialChange::Revoke { id, details: None, whole_chain: true }.into(),
            ))
        });
        assert_eq!(
            node.reason(&caller, "Encrypt", json!({"keyId": key})).await,
            "CONCURRENT_CHANGE"
        );
    }
}
