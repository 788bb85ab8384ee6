//! A caller of the main instance with every kind of credential, and its requests to each front end.

use std::cell::Cell;

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256};
use aws_lc_rs::{digest, rand, rsa};
use bytes::Bytes;
use http::Request;
use http::request::Builder;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tower::ServiceExt as _;
use twinkeep_audit::call::Call;
use twinkeep_core::access::Role;
use twinkeep_core::access_point::{ClientKey, ClientKeyId};
use twinkeep_core::record::Record as _;
use twinkeep_proto::v1::KeySpec;

use crate::front_ends::{hex, signed_uri, signed_v4};
use crate::node::{Json, MAIN, START_MS, base64, caller, on_instance};

pub(super) const CLIENT_KEY: ClientKeyId = ClientKeyId::from_random([1; 16]);

/// The caller `app`, and its key `alias/orders`.
pub(crate) struct Tenant {
    pub(crate) node: Json,
    pub(super) key: String,
    pub(super) bearer: String,
    pub(super) token_id: String,
    pub(super) access_key_id: String,
    secret: String,
    seen: Cell<usize>,
}

pub(super) fn resources(record: &Call) -> Vec<String> {
    record.resources.listed().iter().map(ToString::to_string).collect()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

impl Tenant {
    pub(crate) async fn start() -> Self {
        let node = Json::start().await;
        node.ok("admin", "PutAccessPoint", json!({"accessPoint": {"name": "app"}})).await;
        node.bind("app", &[Role::KeyUser, Role::KeyAdmin].map(|role| on_instance(role, MAIN)));
        node.ok("admin", "SetXksProxy", json!({"instanceId": "main", "enabled": true})).await;
        let key = node.key(KeySpec::Aes256).await.key_id;
        node.ok("app", "CreateAlias", json!({"alias": "alias/orders", "keyId": key})).await;
        let token = node.ok("admin", "CreateToken", json!({"caller": "app"})).await;
        let bearer = format!("Bearer {}", text(&token["token"]));
        let identity = node.ok(&bearer, "GetCallerIdentity", json!({})).await;
        let created = node.ok("admin", "CreateAccessKey", json!({"caller": "app"})).await;
        Self {
            key,
            bearer,
            token_id: text(&identity["credentialId"]),
            access_key_id: text(&created["accessKey"]["accessKeyId"]),
            secret: text(&created["secretAccessKey"]),
            seen: Cell::new(node.recorded().len()),
            node,
        }
    }

    pub(crate) fn add_client_key(&self) -> rsa::KeyPair {
        let pair = rsa::KeyPair::generate(rsa::KeySize::Rsa2048).unwrap();
        let key = ClientKey {
            id: CLIENT_KEY,
            access_point: caller("app"),
            public_key: pair.public_key().as_der().unwrap().as_ref().to_vec(),
            created_by: caller("admin"),
            created_ms: START_MS,
            not_before_ms: START_MS,
            not_after_ms: START_MS + 60_000,
        };
        self.node.control.write(|state| key.store(state));
        pair
    }

    /// Revokes the token and the AccessKey.
    pub(super) async fn revoke(&self) {
        self.node.ok("admin", "RevokeToken", json!({"tokenId": self.token_id})).await;
        self.node.ok("admin", "RevokeAccessKey", json!({"accessKeyId": self.access_key_id})).await;
        self.new_records();
    }

    /// Returns the records since the last call of this function.
    pub(crate) fn new_records(&self) -> Vec<Call> {
        let mut all = self.node.recorded();
        all.split_off(self.seen.replace(all.len()))
    }

    /// Asserts that there is one new record, of `app` in the main instance, and that some of its
    /// resources end with `names`.
    #[track_caller]
    pub(crate) fn expect(&self, operation: &str, outcome: &str, names: &[&str]) -> Call {
        let [record]: [Call; 1] = self.new_records().try_into().unwrap();
        assert_eq!((record.operation.as_str(), record.outcome.as_str()), (operation, outcome));
        assert_eq!((record.instance, record.principal.name.as_str()), (MAIN, "app"));
        let all = resources(&record);
        assert!(names.iter().all(|name| all.iter().any(|one| one.ends_with(name))), "{all:?}");
        assert!(!format!("{record:?}").contains("canary"), "{record:?}");
        record
    }

    pub(super) async fn send(&self, request: Builder, body: impl AsRef<[u8]>) -> Bytes {
        let router = twinkeep_gateway::router(&self.node.operations, Default::default());
        let request = request.body(Full::new(Bytes::copy_from_slice(body.as_ref()))).unwrap();
        router.oneshot(request).await.unwrap().into_body().collect().await.unwrap().to_bytes()
    }

    /// Returns a request to the JSON or Vault API.
    pub(super) fn with_token(&self, method: &str, path: &str) -> Builder {
        let request = Request::builder().method(method).uri(format!("/v1/{path}"));
        match path.contains('/') {
            true => request.header("x-vault-token", self.bearer.trim_start_matches("Bearer ")),
            false => request.header("authorization", &self.bearer),
        }
    }

    pub(crate) async fn https(&self, method: &str, path: &str, body: &str) {
        self.send(self.with_token(method, path).header("content-type", "application/json"), body)
            .await;
    }

    /// Sends one gRPC message, and reads the whole response.
    pub(super) async fn grpc(&self, caller: &str, method: &str, message: &[u8]) {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let frame = Bytes::from([&[0][..], &length, message].concat());
        let request = Request::post(format!("/twinkeep.v1.{method}"))
            .header("content-type", "application/grpc");
        let request = request.body(tonic::body::Body::new(Full::new(frame))).unwrap();
        let response = self.node.channel_as(caller).oneshot(request).await.unwrap();
        drop(response.into_body().collect().await);
    }

    pub(super) async fn sigv4(&self, request: Builder, service: &str, body: &str) -> Bytes {
        let scope = format!("us-east-1/{service}");
        self.send(signed_v4((&self.access_key_id, &self.secret), request, &scope, body), body).await
    }

    pub(crate) async fn aws(&self, action: &str, body: Value) -> Value {
        let request = Request::post("/").header("x-amz-target", format!("TrentService.{action}"));
        serde_json::from_slice(&self.sigv4(request, "kms", &body.to_string()).await).unwrap()
    }

    pub(crate) async fn openapi(&self, action: &str, params: &[(&str, &str)]) -> Value {
        let uri = signed_uri((&self.access_key_id, &self.secret), "1", action, params);
        serde_json::from_slice(&self.send(Request::get(uri), "").await).unwrap()
    }

    pub(crate) async fn instance_api(&self, pair: &rsa::KeyPair, name: &str, body: &[u8]) {
        let (hash, id) =
            (hex(digest::digest(&digest::SHA256, body).as_ref()), CLIENT_KEY.to_string());
        let (mut request, mut lines) = (Request::post("/"), vec!["POST".to_owned()]);
        for (header, value) in [
            ("content-sha256", hash.as_str()),
            ("content-type", "application/x-protobuf"),
            ("date", "Fri, 15 Jan 2027 08:00:00 GMT"),
            ("x-kms-acccesskeyid", &id),
            ("x-kms-apiname", name),
            ("x-kms-apiversion", "dkms-gcs-0.2"),
            ("x-kms-signaturemethod", "RSA_PKCS1_SHA_256"),
        ] {
            request = request.header(header, value);
            let is_named = header.starts_with("x-kms-");
            lines.push(if is_named { format!("{header}:{value}") } else { value.to_owned() });
        }
        let (message, mut signature) = (lines.join("\n") + "\n/", [0; 256]);
        pair.sign(
            &RSA_PKCS1_SHA256,
            &rand::SystemRandom::new(),
            message.as_bytes(),
            &mut signature,
        )
        .unwrap();
        self.send(request.header("authorization", format!("Bearer {}", base64(signature))), body)
            .await;
    }
}
