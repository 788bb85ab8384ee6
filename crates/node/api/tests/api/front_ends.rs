//! What the HTTPS front ends do with a request before and after its RPC.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::request::Builder;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tower::ServiceExt as _;
use twinkeep_core::access::Role;
use twinkeep_pipeline::Peer;
use twinkeep_proto::v1::KeySpec;

use crate::node::{Json, MAIN, OTHER, on_instance, principal};
use crate::time::until;

/// A node, and an AccessKey of one caller.
pub(crate) struct Site {
    pub(crate) node: Json,
    access_key_id: String,
    secret: String,
}

impl Site {
    pub(crate) async fn start(caller: &str) -> Self {
        Self::of(Json::start().await, caller).await
    }

    pub(crate) async fn of(node: Json, caller: &str) -> Self {
        node.ok("admin", "SetXksProxy", json!({"instanceId": "main", "enabled": true})).await;
        let created = node.ok("admin", "CreateAccessKey", json!({"caller": caller})).await;
        let access_key_id = text(&created["accessKey"]["accessKeyId"]).to_owned();
        Self { node, access_key_id, secret: text(&created["secretAccessKey"]).to_owned() }
    }

    /// Each request gets a new router, so a nonce may repeat.
    async fn respond(&self, request: Builder, body: &str) -> Response<String> {
        let router = twinkeep_gateway::router(&self.node.operations, Default::default());
        let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
        let (head, body) = router.oneshot(request).await.unwrap().into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        Response::from_parts(head, String::from_utf8_lossy(&body).into_owned())
    }

    /// Returns the status and the body.
    async fn send(&self, request: Builder, body: &str) -> (u16, String) {
        let response = self.respond(request, body).await;
        (response.status().as_u16(), response.into_body())
    }

    /// Calls an action of Alibaba's OpenAPI, and returns the response or the error.
    pub(crate) async fn openapi(&self, action: &str, params: &[(&str, &str)]) -> Value {
        let access_key = (self.access_key_id.as_str(), self.secret.as_str());
        let request = Request::get(signed_uri(access_key, "1", action, params));
        serde_json::from_str(&self.send(request, "").await.1).unwrap()
    }

    /// Calls the XKS proxy of the main instance, and returns the response or the error.
    async fn xks(&self, path: &str, mut body: Value) -> Value {
        body["requestMetadata"] = json!({"kmsOperation": "Test", "kmsRequestId": "1"});
        let request = Request::post(format!("/{MAIN}/kms/xks/v1/{path}"));
        self.send_sigv4(request, "us-east-1/kms-xks-proxy", &body).await
    }

    /// Signs a POST with all its headers for `REGION/SERVICE`, and returns the response's body.
    pub(crate) async fn send_sigv4(&self, request: Builder, scope: &str, body: &Value) -> Value {
        let body = body.to_string();
        let request = signed_v4((&self.access_key_id, &self.secret), request, scope, &body);
        serde_json::from_str(&self.send(request, &body).await.1).unwrap()
    }
}

/// Signs a POST with all its headers for `REGION/SERVICE`.
pub(crate) fn signed_v4(
    (id, secret): (&str, &str),
    request: Builder,
    scope: &str,
    body: &str,
) -> Builder {
    const DATE: &str = "20270115T080000Z";
    let scope = format!("20270115/{scope}/aws4_request");
    let request = request.header("host", "kms").header("x-amz-date", DATE);
    let (path, headers) = (request.uri_ref().unwrap(), request.headers_ref().unwrap());
    let mut names: Vec<_> = headers.keys().map(|name| name.as_str()).collect();
    names.sort_unstable();
    let line = |name: &&str| format!("{name}:{}\n", headers[*name].to_str().unwrap());
    let (lines, names) = (names.iter().map(line).collect::<String>(), names.join(";"));
    let hash = |text: &str| hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
    let canonical = format!("POST\n{path}\n\n{lines}\n{names}\n{}", hash(body));
    let to_sign = format!("AWS4-HMAC-SHA256\n{DATE}\n{scope}\n{}", hash(&canonical));
    let mut signature = format!("AWS4{secret}").into_bytes();
    for part in scope.split('/').chain([to_sign.as_str()]) {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &signature);
        signature = hmac::sign(&key, part.as_bytes()).as_ref().to_vec();
    }
    let authorization = format!(
        "AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={}",
        hex(&signature)
    );
    request.header("authorization", authorization)
}

/// Returns the URI of a GET request for an action of Alibaba's OpenAPI.
pub(crate) fn signed_uri(
    (id, secret): (&str, &str),
    nonce: &str,
    action: &str,
    params: &[(&str, &str)],
) -> String {
    let mut all = vec![
        ("AccessKeyId", id),
        ("Action", action),
        ("SignatureMethod", "HMAC-SHA1"),
        ("SignatureNonce", nonce),
        ("SignatureVersion", "1.0"),
        ("Timestamp", "2027-01-15T08:00:00Z"),
        ("Version", "2016-01-20"),
    ];
    all.extend_from_slice(params);
    all.sort_unstable();
    let pairs: Vec<_> =
        all.iter().map(|(name, value)| format!("{name}={}", escaped(value))).collect();
    let query = pairs.join("&");
    let secret = format!("{secret}&");
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    let signature =
        STANDARD.encode(hmac::sign(&key, format!("GET&%2F&{}", escaped(&query)).as_bytes()));
    format!("/?{query}&Signature={}", escaped(&signature))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

fn escaped(text: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

fn as_admin(rpc: &str) -> Builder {
    Request::post(format!("/v1/{rpc}"))
        .header("content-type", "application/json")
        .extension(Arc::new(Peer { principal: principal("admin"), ..Peer::default() }))
}

#[tokio::test]
async fn wrong_method_is_told_the_right_one_and_head_gets_no_body() {
    let site = Site::start("key-user").await;
    for (request, allowed) in
        [(Request::get("/v1/Encrypt"), "POST"), (Request::post("/readyz"), "GET,HEAD")]
    {
        let response = site.respond(request, "").await;
        assert!(response.status() == 405 && response.headers()["allow"] == allowed, "{response:?}");
    }
    let response = site.respond(Request::head("/healthz"), "").await;
    assert!(response.body().is_empty() && response.headers()["content-length"] == "3");
}

#[tokio::test]
async fn json_field_that_is_given_twice_is_refused() {
    let site = Site::start("key-user").await;
    let target = r#""target":{"caller":"shop","instanceId":"main"}"#;
    for (fields, name) in [
        (format!(r#"{target},"resources":["alias/a"],"resources":["*"]"#), "resources"),
        (format!(r#"{target},"resources":["alias/a"],"resource\u0073":null"#), "resources"),
        (format!("{target},{target}"), "target"),
        (target.replace('}', r#","instance_id":"other"}"#), "instance_id"),
    ] {
        let body = format!(r#"{{"template":"encrypt-only",{fields}}}"#);
        let (status, error) = site.send(as_admin("PutPolicy"), &body).await;
        assert!(status == 400 && error.contains(&format!("`{name}` is given twice")), "{error}");
    }
    let body = format!(r#"{{"template":"encrypt-only",{target},"resources":["key/*"]}}"#);
    let (status, response) = site.send(as_admin("PutPolicy"), &body).await;
    assert_eq!(status, 200, "{response}");
}

#[tokio::test]
async fn encryption_context_with_a_key_twice_is_refused() {
    let site = Site::start("key-user").await;
    let key = site.node.key(KeySpec::Aes256).await.key_id;
    let twice = [("KeyId", key.as_str()), ("EncryptionContext", r#"{"t":"a","t":"b"}"#)];
    let error = site.openapi("GenerateDataKey", &twice).await;
    assert_eq!(error["Code"], "InvalidParameter", "{error}");
    assert!(text(&error["Message"]).starts_with("EncryptionContext: `t` is given twice"));
    let distinct = [twice[0], ("EncryptionContext", r#"{"t":"a","T":"b"}"#)];
    assert_eq!(site.openapi("GenerateDataKey", &distinct).await["KeyId"], key);
}

#[tokio::test]
async fn header_with_two_values_is_refused_by_every_front_end() {
    let site = Site::start("key-user").await;
    for (request, name) in [
        (as_admin("ListInstances"), "authorization"),
        (as_admin("ListInstances"), "x-twinkeep-timeout-ms"),
        (Request::post("/"), "x-acs-action"),
        (Request::post("/"), "x-kms-apiname"),
        (Request::post(format!("/{MAIN}/kms/xks/v1/health")), "x-amz-date"),
    ] {
        let request = request.header(name, "60000").header(name, "50000");
        let (status, error) = site.send(request, "").await;
        assert!(status == 400 && error.contains(&format!("{name} has several values")), "{error}");
    }
    let harmless = as_admin("ListInstances")
        .header("content-type", "application/json")
        .header("via", "one")
        .header("via", "two");
    assert_eq!(site.send(harmless, "").await.0, 200);
}

#[tokio::test]
async fn openapi_returns_every_plaintext_unchanged() {
    let site = Site::start("key-user").await;
    let key = site.node.key(KeySpec::Aes256).await.key_id;
    let other = site.node.key(KeySpec::Aes256).await.key_id;
    let context = r#"{"tenant":"acme"}"#;
    // What the OpenAPI is given, and what the other APIs decrypt.
    for (given, native) in [
        ("aGk=", "hi"),
        ("db.password=hunter2", "db.password=hunter2"),
        ("pass\r\nword\n", "pass\r\nword\n"),
        ("aGk=\n", "aGk=\n"),
        ("aGk", "aGk"),
        ("aGl=", "aGl="),
        (" 密钥 ", " 密钥 "),
    ] {
        let params =
            [("KeyId", key.as_str()), ("Plaintext", given), ("EncryptionContext", context)];
        let made = site.openapi("Encrypt", &params).await;
        let blob = ("CiphertextBlob", text(&made["CiphertextBlob"]));
        let decrypted = site.openapi("Decrypt", &[blob, ("EncryptionContext", context)]).await;
        assert_eq!(decrypted["Plaintext"], given, "{decrypted}");
        assert_eq!(site.openapi("Decrypt", &[blob]).await["Reason"], "INVALID_CIPHERTEXT");

        let params =
            [blob, ("SourceEncryptionContext", context), ("DestinationKeyId", other.as_str())];
        let moved = site.openapi("ReEncrypt", &params).await;
        let moved = text(&moved["CiphertextBlob"]);
        assert_eq!(site.openapi("Decrypt", &[("CiphertextBlob", moved)]).await["Plaintext"], given);
        let decrypted = site.node.ok("key-user", "Decrypt", json!({"ciphertext": moved})).await;
        assert_eq!(decrypted["plaintext"], STANDARD.encode(native));

        let mut flipped = STANDARD.decode(moved).unwrap();
        assert_eq!(flipped[3], u8::from(given == native));
        flipped[3] ^= 1;
        let flipped = STANDARD.encode(flipped);
        let error = site.openapi("Decrypt", &[("CiphertextBlob", flipped.as_str())]).await;
        assert_eq!(error["Reason"], "INVALID_CIPHERTEXT", "{error}");
    }
}

#[tokio::test]
async fn openapi_refuses_data_whose_line_breaks_no_encoder_added() {
    let site = Site::start("key-user").await;
    let key = ("KeyId", "alias/none");
    for (action, name, others) in [
        ("AsymmetricEncrypt", "Plaintext", [key, ("Algorithm", "RSAES_OAEP_SHA_256")]),
        ("GenerateMac", "Message", [key, ("Algorithm", "HMAC_SHA_256")]),
        ("CreateSecret", "SecretData", [("SecretName", "db"), ("SecretDataType", "binary")]),
    ] {
        let params = [others[0], others[1], (name, "pass\r\nword\n")];
        let error = site.openapi(action, &params).await;
        let expected = format!("{name} must be base64 on one line");
        assert!(text(&error["Message"]).starts_with(&expected), "{error}");
    }
}

#[tokio::test]
async fn xks_integrity_value_is_returned_only_for_a_ciphertext_that_decrypts() {
    let site = Site::start("shop").await;
    site.node.template("shop", "main", "encrypt-only", &[]).await;
    let path = format!("keys/{}/encrypt", site.node.key(KeySpec::Aes256Gcm).await.key_id);
    let request = json!({
        "plaintext": "aGk=",
        "additionalAuthenticatedData": "YWFk",
        "encryptionAlgorithm": "AES_GCM",
        "ciphertextDataIntegrityValueAlgorithm": "SHA_256",
    });
    let response = site.xks(&path, request.clone()).await;
    assert!(response["ciphertextDataIntegrityValue"].is_string(), "{response}");

    site.node.backend.corrupts.store(true, Ordering::Relaxed);
    let error = site.xks(&path, request).await;
    assert_eq!(error["errorName"], "InternalException", "{error}");

    let records = site.node.recorded();
    let calls: Vec<_> = records
        .iter()
        .filter(|record| record.principal.name.as_str() == "shop")
        .map(|record| (record.operation.as_str(), record.outcome.as_str()))
        .collect();
    assert_eq!(calls, [("Encrypt", "OK"), ("Encrypt", "INTERNAL")]);
}

#[tokio::test]
async fn grant_by_another_tenant_does_not_change_an_openapi_list() {
    let site = Site::start("shop").await;
    let node = &site.node;
    node.bind("eve", &[on_instance(Role::Admin, OTHER)]);
    for (caller, instance, name) in [("shop", "main", "db"), ("eve", "other", "bait")] {
        node.template(caller, instance, "secret-admin", &[]).await;
        node.ok(caller, "CreateSecret", json!({"name": name, "value": "eA=="})).await;
    }
    let grants = json!([{"role": "ROLE_AUDITOR", "instanceId": "other"}]);
    node.ok("eve", "GrantRoles", json!({"caller": "shop", "grants": grants})).await;
    let list = site.openapi("ListSecrets", &[]).await;
    assert_eq!(list["TotalCount"], 1, "{list}");
    assert_eq!(list["SecretList"]["Secret"][0]["SecretName"], "db");
}

/// Returns a site on a stopped clock. `key-admin` may write once a second, and `left` times now.
async fn rate_limited(left: usize) -> Site {
    let site = Site::start("key-admin").await;
    site.node.clock.stop();
    site.node.ok("admin", "SetRateLimits", json!({"callerWritesPerS": 1})).await;
    let key = json!({"spec": "KEY_SPEC_AES_256", "instanceId": "main"});
    for _ in left..30 {
        site.node.ok("key-admin", "CreateKey", key.clone()).await;
    }
    site
}

#[tokio::test]
async fn rate_limited_request_gets_429_and_a_retry_delay() {
    let (site, main) = (rate_limited(0).await, MAIN.to_string());
    let peer = Arc::new(Peer { principal: principal("key-admin"), ..Peer::default() });
    let native =
        Request::post("/v1/CreateKey").header("content-type", "application/json").extension(peer);
    let key = r#"{"spec": "KEY_SPEC_AES_256", "instanceId": "main"}"#;
    let access_key = (site.access_key_id.as_str(), site.secret.as_str());
    let uri = signed_uri(access_key, "1", "CreateKey", &[("DKMSInstanceId", main.as_str())]);
    for (request, body, (header, delay), (field, code)) in [
        (native, key, ("retry-after", "1"), ("reason", "RATE_LIMITED")),
        (Request::get(uri), "", ("x-acs-retry-after", "1000"), ("Code", "Rejected.Throttling")),
    ] {
        let response = site.respond(request, body).await;
        let error: Value = serde_json::from_str(response.body()).unwrap();
        assert_eq!((response.status().as_u16(), text(&error[field])), (429, code), "{error}");
        assert_eq!(response.headers()[header], delay);
    }
}

#[tokio::test(start_paused = true)]
async fn openapi_action_that_has_begun_waits_for_the_rate_limit() {
    let (site, main) = (rate_limited(1).await, MAIN.to_string());
    let params =
        [("DKMSInstanceId", main.as_str()), ("Tags", r#"[{"TagKey":"team","TagValue":"a"}]"#)];
    let refill_after_refusal = async {
        let calls = || site.node.recorded().into_iter();
        until(|| calls().any(|call| call.operation.as_str() == "TagKey")).await;
        site.node.clock.advance(Duration::from_secs(1));
        std::future::pending::<Value>().await
    };
    let created = tokio::select! {
        created = site.openapi("CreateKey", &params) => created,
        never = refill_after_refusal => never,
    };
    assert!(created.get("Code").is_none(), "{created}");
    let key = json!({"keyId": created["KeyMetadata"]["KeyId"]});
    let described = site.node.ok("key-admin", "DescribeKey", key).await;
    assert_eq!(described["key"]["tags"], json!([{"key": "team", "value": "a"}]));
}
