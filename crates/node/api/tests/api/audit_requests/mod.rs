//! Every request with a known credential is in its instance's trail, through every front end.

pub(crate) mod tenant;

use std::time::Duration;

use futures::FutureExt as _;
use http::Request;
use http_body_util::StreamBody;
use serde_json::json;
use tower::ServiceExt as _;
use twinkeep_audit::call::{Call, PrincipalKind};
use twinkeep_core::access::Role;
use twinkeep_core::id::InstanceId;
use twinkeep_proto::v1::{KeySpec, KeyUsage};

use self::tenant::{CLIENT_KEY, Tenant, resources};
use crate::front_ends::signed_uri;
use crate::jwt::{Signer, with_keys};
use crate::node::{MAIN, OTHER, START_MS, on_instance};

const UNKNOWN: &str = "UnknownOperation";
const INVALID: &str = "INVALID_ARGUMENT";
const UNSUPPORTED: &str = "UNIMPLEMENTED";
const REFUSED: &str = "UNAUTHENTICATED";
/// A protobuf message with the key's alias in field 1.
const NAMES_KEY: &[u8] = b"\x0a\x0calias/orders";

fn revoked(id: &str) -> String {
    format!("revoked-credential/{id}")
}

#[tokio::test]
async fn grpc() {
    let app = Tenant::start().await;
    for (method, message, operation, outcome) in [
        ("CryptoService/Encrypt", &b"\xff"[..], "Encrypt", "INTERNAL"),
        ("KeyService/CreateKey", b"\xff", "CreateKey", "INTERNAL"),
        ("AuditService/TailAudit", b"\xff", "TailAudit", "INTERNAL"),
        ("CryptoService/Encrypt", &vec![0; 3 << 20], "Encrypt", "OUT_OF_RANGE"),
        ("CryptoService/Encrypt", b"", "Encrypt", INVALID),
        ("CryptoService/EncryptBatch", b"", "EncryptBatch", INVALID),
        ("CryptoService/canary", b"", UNKNOWN, UNSUPPORTED),
        ("NoService/Encrypt", b"", UNKNOWN, UNSUPPORTED),
    ] {
        app.grpc(&app.bearer, method, message).await;
        app.expect(operation, outcome, &[&app.token_id]);
        app.grpc("app", method, message).await;
        assert!(app.expect(operation, outcome, &[]).principal.credential.is_some());
    }
    for (message, outcome) in [(&b"\xff"[..], "INTERNAL"), (b"", UNSUPPORTED)] {
        app.grpc(&app.bearer, "CryptoService/CryptoStream", message).await;
        let records = app.new_records();
        let seen: Vec<_> = records.iter().map(|one| (one.instance, one.outcome.as_str())).collect();
        assert_eq!(seen, [(MAIN, "OK"), (MAIN, outcome)]);
    }
    app.revoke().await;
    app.grpc(&app.bearer, "CryptoService/Encrypt", NAMES_KEY).await;
    let record = app.expect("Encrypt", REFUSED, &[&revoked(&app.token_id), &app.key]);
    assert_eq!(record.principal.kind, PrincipalKind::Nobody);
    app.grpc(&app.bearer, "NoService/Encrypt", b"").await;
    app.expect(UNKNOWN, UNSUPPORTED, &[&revoked(&app.token_id)]);
}

#[tokio::test]
async fn json() {
    let app = Tenant::start().await;
    let batch = r#"{"items": [{"keyId": "alias/orders", "plaintext": "eA=="}]}"#;
    for (method, path, body, operation, outcome) in [
        ("POST", "Encrypt", "{canary", "Encrypt", INVALID),
        ("POST", "Encrypt", r#"{"keyId": "alias/orders"}"#, "Encrypt", INVALID),
        ("POST", "canary", "{}", UNKNOWN, UNSUPPORTED),
        ("GET", "Encrypt", "", UNKNOWN, UNSUPPORTED),
        ("POST", "GetCallerIdentity", "{}", "GetCallerIdentity", "OK"),
        ("POST", "EncryptBatch", batch, "EncryptBatch", "OK"),
    ] {
        app.https(method, path, body).await;
        app.expect(operation, outcome, &[&app.token_id]);
    }
    app.revoke().await;
    app.https("POST", "Encrypt", r#"{"keyId": "alias/orders", "plaintext": ""}"#).await;
    app.expect("Encrypt", REFUSED, &[&revoked(&app.token_id), &app.key]);
}

#[tokio::test]
async fn request_whose_body_never_arrives() {
    let app = Tenant::start().await;
    let body = StreamBody::new(futures::stream::pending::<Result<_, std::io::Error>>());
    let request = app.with_token("POST", "Encrypt").body(body).unwrap();
    let router = twinkeep_gateway::router(&app.node.operations, Default::default());
    assert!(router.oneshot(request).now_or_never().is_none());
    app.expect("Encrypt", "UNANSWERED", &[&app.token_id]);
}

/// These were recorded as INTERNAL, UNKNOWN or INVALID_ARGUMENT, like faults of either side.
#[tokio::test]
async fn request_whose_client_leaves_before_its_body_is_unanswered() {
    let app = Tenant::start().await;
    let broken = |after: Duration| {
        StreamBody::new(Box::pin(futures::stream::once(async move {
            tokio::time::sleep(after).await;
            Err::<_, std::io::Error>(std::io::ErrorKind::ConnectionReset.into())
        })))
    };
    for path in ["Encrypt", "transit/encrypt/orders"] {
        let request = app.with_token("POST", path).body(broken(Duration::ZERO)).unwrap();
        let router = twinkeep_gateway::router(&app.node.operations, Default::default());
        router.oneshot(request).await.unwrap();
        app.expect("Encrypt", "UNANSWERED", &[&app.token_id]);
    }
    for rpc in ["CryptoService/Encrypt", "KeyService/CreateKey", "AuditService/TailAudit"] {
        let before = app.node.recorded().len();
        let body = tonic::body::Body::new(broken(Duration::from_millis(200)));
        let request =
            Request::post(format!("/twinkeep.v1.{rpc}")).header("content-type", "application/grpc");
        drop(app.node.channel_as(&app.bearer).oneshot(request.body(body).unwrap()).await);
        crate::time::until(|| app.node.recorded().len() > before).await;
        app.expect(rpc.split_once('/').unwrap().1, "UNANSWERED", &[&app.token_id]);
    }
}

#[tokio::test]
async fn call_that_is_abandoned_while_it_waits_for_state() {
    let app = Tenant::start().await;
    let body = r#"{"minStateIndex": "999999", "plaintext": ""}"#;
    assert!(app.https("POST", "Encrypt", body).now_or_never().is_none());
    app.expect("Encrypt", "UNANSWERED", &[&app.token_id]);
}

#[tokio::test]
async fn aws_and_sts() {
    let app = Tenant::start().await;
    let (id, key) = (app.access_key_id.as_str(), app.key.as_str());
    app.aws("Encrypt", json!({"KeyId": key, "Plaintext": "canary!"})).await;
    app.expect("Encrypt", INVALID, &[id, key, "aws-action/Encrypt"]);
    for (action, shown) in [("CreateGrant", "aws-action/CreateGrant"), ("canary", "unknown")] {
        app.aws(action, json!({})).await;
        assert_eq!(
            app.expect(UNKNOWN, UNSUPPORTED, &[id, shown]).principal.kind,
            PrincipalKind::Caller
        );
    }
    let sts = |body| app.sigv4(Request::post("/"), "sts", body);
    let too_long = "x".repeat(400 << 10);
    for (body, operation, outcome) in [
        ("Action=GetSessionToken", UNKNOWN, UNSUPPORTED),
        (&too_long, UNKNOWN, INVALID),
        ("Action=GetCallerIdentity", "GetCallerIdentity", "OK"),
    ] {
        sts(body).await;
        app.expect(operation, outcome, &[id]);
    }
    let encrypt = json!({"KeyId": "alias/orders", "Plaintext": "eA=="});
    let made = app.aws("Encrypt", encrypt.clone()).await;
    app.expect("Encrypt", "OK", &[id]);
    app.revoke().await;
    for (action, body) in
        [("Encrypt", encrypt), ("Decrypt", json!({"CiphertextBlob": made["CiphertextBlob"]}))]
    {
        assert_eq!(app.aws(action, body).await["__type"], "UnrecognizedClientException");
        app.expect(action, REFUSED, &[&revoked(id), key, "signature/unverified"]);
    }
    sts("Action=GetCallerIdentity").await;
    app.expect("GetCallerIdentity", REFUSED, &[&revoked(id)]);
}

#[tokio::test]
async fn vault() {
    let app = Tenant::start().await;
    let (id, key) = (app.token_id.as_str(), app.key.as_str());
    for (method, path, operation, outcome, name) in [
        ("POST", "transit/encrypt/orders", "Encrypt", INVALID, key),
        ("GET", "transit/export/encryption-key/orders", UNKNOWN, UNSUPPORTED, "export/*key"),
        ("GET", "transit/backup/orders", UNKNOWN, UNSUPPORTED, key),
        ("GET", "sys/policy/canary", UNKNOWN, UNSUPPORTED, "policy/*name"),
        ("GET", "canary/x", UNKNOWN, UNSUPPORTED, "vault-path/unknown"),
        ("OPTIONS", "transit/keys", UNKNOWN, UNSUPPORTED, id),
        ("GET", "sys/mounts", "GetCallerIdentity", "OK", "vault-path/mounts"),
        ("GET", "auth/token/lookup-self", "GetCallerIdentity", "OK", id),
    ] {
        app.https(method, path, "{canary").await;
        app.expect(operation, outcome, &[id, name]);
    }
    app.revoke().await;
    for (method, path, operation, names) in [
        ("POST", "transit/decrypt/orders", "Decrypt", ["vault-path/decrypt/:name", key]),
        ("GET", "secret/data/db", "GetSecretValue", ["data/*path", "secret/db"]),
        ("GET", "transit/backup/orders", UNKNOWN, ["backup/:name", key]),
    ] {
        app.https(method, path, "{}").await;
        app.expect(operation, REFUSED, &[&revoked(id), names[0], names[1]]);
    }
}

#[tokio::test]
async fn mounts_that_a_cluster_wide_caller_reads_are_in_their_instance() {
    let app = Tenant::start().await;
    let created = app.node.ok("admin", "CreateToken", json!({"caller": "key-user"})).await;
    let request =
        Request::get("/v1/sys/mounts").header("x-vault-token", created["token"].as_str().unwrap());
    app.send(request.header("x-vault-namespace", "other"), "").await;
    let record = app.new_records().pop().unwrap();
    assert_eq!((record.instance, record.outcome.as_str()), (OTHER, "OK"));
}

#[tokio::test]
async fn alibaba_openapi() {
    let app = Tenant::start().await;
    let (id, params) = (app.access_key_id.as_str(), [("KeyId", "alias/orders"), ("canary", "1")]);
    app.openapi("Encrypt", &params).await;
    app.expect("Encrypt", INVALID, &[id, &app.key, "alibaba-action/Encrypt"]);
    app.openapi("canary", &[]).await;
    assert_eq!(app.expect(UNKNOWN, UNSUPPORTED, &[id]).principal.kind, PrincipalKind::Caller);
    app.revoke().await;
    app.openapi("Encrypt", &params).await;
    app.expect("Encrypt", REFUSED, &[&revoked(id), &app.key]);
}

#[tokio::test]
async fn alibaba_instance_api() {
    let app = Tenant::start().await;
    let (pair, id) = (app.add_client_key(), CLIENT_KEY.to_string());
    app.instance_api(&pair, "AdvanceEncrypt", b"\xff").await;
    app.expect("Encrypt", INVALID, &[&id]);
    app.instance_api(&pair, "canary", b"").await;
    assert_eq!(app.expect(UNKNOWN, UNSUPPORTED, &[&id]).principal.kind, PrincipalKind::Caller);
    app.node.clock.advance(Duration::from_secs(60));
    app.instance_api(&pair, "GenerateRandom", b"").await;
    app.expect("GenerateRandom", REFUSED, &[&id]);
    app.node.ok("admin", "DeleteClientKey", json!({"clientKeyId": id})).await;
    app.new_records();
    app.instance_api(&pair, "Encrypt", NAMES_KEY).await;
    app.expect("Encrypt", REFUSED, &[&revoked(&id), &app.key]);
}

#[tokio::test]
async fn xks_proxy() {
    let app = Tenant::start().await;
    let (id, encrypt) = (app.access_key_id.as_str(), format!("keys/{}/encrypt", app.key));
    let body = r#"{"requestMetadata": {"kmsOperation": "Test", "kmsRequestId": "1"}}"#;
    let xks = |path: &str| {
        app.sigv4(Request::post(format!("/{MAIN}/kms/xks/v1/{path}")), "kms-xks-proxy", body)
    };
    for (path, operation, outcome) in [
        (encrypt.as_str(), "Encrypt", INVALID),
        ("keys/canary/sign", UNKNOWN, UNSUPPORTED),
        ("health", "XksHealthCheck", "OK"),
    ] {
        xks(path).await;
        app.expect(operation, outcome, &[id]);
    }
    app.revoke().await;
    xks(&encrypt).await;
    app.expect("Encrypt", REFUSED, &[&revoked(id), &app.key]);
}

#[tokio::test]
async fn expired_credentials() {
    let (app, signer) = (Tenant::start().await, Signer::new("one"));
    let mut issuer = with_keys(json!([signer.jwk()]));
    issuer["issuer"]["rules"] =
        json!([{"claims": [{"name": "sub", "pattern": "ann"}], "caller": "app"}]);
    app.node.ok("admin", "PutJwtIssuer", issuer).await;
    app.node.clock.advance(Duration::from_hours(24 * 400));
    app.new_records();
    let jwt = signer.bearer(json!({"exp": START_MS / 1000 + 60}));
    for (caller, names) in
        [("app", &[][..]), (&app.bearer, &[app.token_id.as_str()]), (&jwt, &["jwt-subject/ann"])]
    {
        assert_eq!(app.node.reason(caller, "ListKeys", json!({})).await, "CREDENTIAL_EXPIRED");
        app.expect("ListKeys", REFUSED, names);
    }
    let wrong_secret = format!("{}0", app.bearer);
    for forged in [Signer::new("one").bearer(json!({})), wrong_secret] {
        app.node.call(&forged, "ListKeys", json!({})).await;
        let record = app.new_records().pop().unwrap();
        assert_eq!((record.instance, record.principal.name.as_str()), (InstanceId::CLUSTER, ""));
    }
}

#[tokio::test]
async fn health_checks_and_malformed_requests_of_strangers_leave_no_record() {
    let app = Tenant::start().await;
    app.https("GET", "sys/health", "").await;
    app.send(Request::get("/readyz").header("authorization", &app.bearer), "").await;
    app.node.call("Bearer junk", "Nothing", json!({})).await;
    app.grpc("", "CryptoService/Encrypt", b"\xff").await;
    assert_eq!(app.new_records(), []);
}

/// Returns how many records of a trail name a credential, and how many requests they stand for.
fn tally(records: &[Call], instance: InstanceId, credential: &str) -> (usize, u64) {
    let names_it = |one: &&Call| resources(one).iter().any(|name| name.ends_with(credential));
    let found = records.iter().filter(|one| one.instance == instance).filter(names_it);
    (found.clone().count(), found.map(|one| one.count.unwrap_or(1)).sum())
}

#[tokio::test]
async fn junk_hides_no_revoked_token_and_counts_keep_their_credential() {
    let app = Tenant::start().await;
    app.revoke().await;
    for (caller, times) in [("Bearer junk", 120), (&app.bearer, 130)] {
        for _ in 0..times {
            app.node.call(caller, "Encrypt", json!({"keyId": app.key})).await;
        }
    }
    app.node.operations.flush_refusals();
    assert_eq!(tally(&app.new_records(), MAIN, &revoked(&app.token_id)), (101, 130));
}

#[tokio::test]
async fn forged_signatures_are_counted_apart_from_the_real_key() {
    let app = Tenant::start().await;
    let forged = signed_uri((&app.access_key_id, "wrong"), "1", "ListKeys", &[]);
    for _ in 0..55 {
        app.node.get(&forged).await;
    }
    assert_eq!(tally(&app.new_records(), MAIN, "signature/unverified"), (50, 50));
    app.aws("Encrypt", json!({})).await;
    app.expect("Encrypt", INVALID, &[&app.access_key_id]);
    app.node.operations.flush_refusals();
    assert_eq!(app.expect("ListKeys", REFUSED, &[&app.access_key_id]).count, Some(5));
}

#[tokio::test]
async fn caller_cannot_fill_the_trail_of_another_tenant() {
    let app = Tenant::start().await;
    let theirs = app.node.key_in(OTHER, KeySpec::Aes256, KeyUsage::Unspecified).await.key_id;
    app.new_records();
    app.aws("Encrypt", json!({"KeyId": theirs})).await;
    app.expect("Encrypt", INVALID, &[]);
    app.node.call("app", "Sign", json!({"keyId": theirs, "messageCrc32c": 1})).await;
    app.expect("Sign", "DATA_LOSS", &[]);
    app.sigv4(Request::post(format!("/{OTHER}/kms/xks/v1/x")), "kms-xks-proxy", "").await;
    app.expect(UNKNOWN, UNSUPPORTED, &[]);

    // Invalid credentials share the strangers' budget there, and take none from the tenant's own.
    app.revoke().await;
    app.node.bind("bob", &[on_instance(Role::KeyUser, OTHER)]);
    app.node.clock.advance(Duration::from_hours(2));
    for (caller, times) in [("app", 80), (&app.bearer, 80), ("bob", 1)] {
        for _ in 0..times {
            app.node.call(caller, "Encrypt", json!({"keyId": theirs})).await;
        }
    }
    app.node.operations.flush_refusals();
    let records = app.new_records();
    assert_eq!([OTHER, MAIN].map(|id| tally(&records, id, &theirs)), [(101, 101), (160, 160)]);
}

#[tokio::test]
async fn record_has_the_digest_of_the_derivation_context() {
    const ABC: &str =
        "derivation-sha256/ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let app = Tenant::start().await;
    app.https("POST", "transit/keys/derived", r#"{"derived": true}"#).await;
    app.new_records();
    app.https("POST", "transit/encrypt/derived", r#"{"plaintext": "eA==", "context": "YWJj"}"#)
        .await;
    app.expect("Encrypt", "OK", &[ABC]);
    // Every RPC that takes one.
    let pool = prost_reflect::DescriptorPool::decode(twinkeep_proto::FILE_DESCRIPTOR_SET).unwrap();
    for message in pool.all_messages() {
        for field in message.fields().filter(|one| one.name().ends_with("derivation_context")) {
            let rpc = message.name().trim_end_matches("Request");
            app.node.call("app", rpc, json!({field.name(): "YWJj"})).await;
            assert_eq!(tally(&app.new_records(), MAIN, ABC), (1, 1), "{rpc}");
        }
    }
}
