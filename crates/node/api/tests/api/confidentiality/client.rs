//! Sends a call through its front end, with the credential that the front end takes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;
use std::time::Duration;

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256};
use aws_lc_rs::{digest, rand, rsa};
use bytes::Bytes;
use http::Request;
use http::request::Builder;
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt as _;
use twinkeep_core::access_point::{AccessPointChange, AccessPointEdit, ClientKey, ClientKeyId};

use super::actions::{Action, Api, Schema};
use super::sessions;
use crate::front_ends::{hex, signed_uri, signed_v4};
use crate::node::{Json, START_MS, base64, caller};

/// Every client key and wrapping key.
static RSA_KEY: LazyLock<rsa::KeyPair> =
    LazyLock::new(|| rsa::KeyPair::generate(rsa::KeySize::Rsa2048).unwrap());

pub(super) fn rsa_public_key() -> Vec<u8> {
    RSA_KEY.public_key().as_der().unwrap().as_ref().to_vec()
}

/// A finished call.
pub(super) struct Call {
    pub(super) caller: &'static str,
    pub(super) action: &'static Action,
    pub(super) request: Value,
    pub(super) response: Value,
    pub(super) is_ok: bool,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { caller, action: Action { api, name, .. }, request, response, is_ok } = self;
        let outcome = if *is_ok { "ok" } else { "refused" };
        write!(f, "{outcome} {caller} {api:?} {name} {request} -> {:.600}", response.to_string())
    }
}

struct Credentials {
    token: String,
    access_key: [String; 2],
    client_key: ClientKeyId,
    /// If there are any, they take turns to sign AWS calls.
    sessions: Vec<[String; 3]>,
}

pub(super) struct Client {
    grpc: Channel,
    https: twinkeep_gateway::Router,
    credentials: BTreeMap<&'static str, Credentials>,
    nonce: u64,
}

/// Returns a string without quotes, and any other value as JSON.
pub(super) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

impl Client {
    /// Issues credentials to callers that are access points.
    pub(super) async fn new(node: &Json, callers: [&'static str; 3]) -> Self {
        node.backend.rsa_key.set(RSA_KEY.as_der().unwrap().as_ref().to_vec()).unwrap();
        let mut credentials = BTreeMap::new();
        for (name, number) in callers.into_iter().zip(1..) {
            let token =
                text(&node.ok("admin", "CreateToken", json!({"caller": name})).await["token"]);
            let created = node.ok("admin", "CreateAccessKey", json!({"caller": name})).await;
            let access_key =
                [&created["accessKey"]["accessKeyId"], &created["secretAccessKey"]].map(text);
            let client_key = ClientKeyId::from_random([number; 16]);
            let edit = AccessPointEdit::AddClientKey(ClientKey {
                id: client_key,
                access_point: caller(name),
                public_key: rsa_public_key(),
                created_by: caller("admin"),
                created_ms: START_MS,
                not_before_ms: START_MS,
                not_after_ms: START_MS + 3_600_000,
            });
            let as_of = Some(node.control.applied());
            node.control
                .apply(Some("admin"), AccessPointChange { edit, expected: None, as_of }.into());
            credentials
                .insert(name, Credentials { token, access_key, client_key, sessions: Vec::new() });
        }
        let https = twinkeep_gateway::router(&node.operations, Default::default());
        Self { grpc: node.channel.clone(), https, credentials, nonce: 0 }
    }

    /// Replaces the bearer token of a caller.
    pub(super) fn set_token(&mut self, caller: &str, token: &str) {
        self.credentials.get_mut(caller).unwrap().token = token.to_owned();
    }

    /// Gives each caller all STS sessions that it can get.
    pub(super) async fn assume_roles(&mut self, node: &Json) {
        sessions::create_roles(node).await;
        for (caller, credentials) in &mut self.credentials {
            credentials.sessions = sessions::assume_all(node, &credentials.access_key).await;
            assert!(!credentials.sessions.is_empty(), "{caller} has no session");
        }
    }

    pub(super) async fn send(
        &mut self,
        caller: &'static str,
        action: &'static Action,
        request: Value,
    ) -> Call {
        self.nonce += 1;
        let (head, body) = self.encode(&self.credentials[caller], action, &request);
        let sent = head.body(Body::new(Full::new(Bytes::from(body)))).unwrap();
        let (head, mut body) = if action.api == Api::Grpc {
            self.grpc.clone().oneshot(sent).await.unwrap().into_parts()
        } else {
            self.https.clone().oneshot(sent).await.unwrap().map(tonic::body::Body::new).into_parts()
        };
        let mut bytes = Vec::new();
        let reading = async {
            while let Some(Ok(frame)) = body.frame().await {
                bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
            }
        };
        // Such a stream may never end. Only the oracle sees what has arrived.
        let is_endless = action.rpc.server_streaming && !action.rpc.client_streaming;
        if is_endless {
            tokio::time::timeout(Duration::from_millis(50), reading).await.unwrap_or_default();
        } else {
            reading.await;
        }
        let status = tonic::Status::from_header_map(&head.headers);
        let is_ok = head.status.is_success() && status.is_none();
        let response = match (status, action.api, &action.schema) {
            (Some(status), ..) => json!([status.message(), base64(status.details())]),
            (_, Api::Grpc | Api::Instance, Schema::Messages(_, output)) if is_ok && !is_endless => {
                let message =
                    bytes.get(if action.api == Api::Grpc { 5 } else { 0 }..).unwrap_or_default();
                json!(DynamicMessage::decode(output.clone(), message).unwrap())
            }
            _ => serde_json::from_slice(&bytes).unwrap_or_else(|_| base64(&bytes).into()),
        };
        let item_errors = ["/error", "/results/0/error", "/data/batch_results/0/error"];
        let is_ok = is_ok && item_errors.iter().all(|path| response.pointer(path).is_none());
        Call { caller, action, request, response, is_ok }
    }

    fn encode(
        &self,
        credentials: &Credentials,
        action: &Action,
        fields: &Value,
    ) -> (Builder, Vec<u8>) {
        let Credentials { token, access_key: [id, secret], client_key, sessions } = credentials;
        let (name, json) = (action.name.as_str(), fields.to_string());
        let protobuf = || {
            let Schema::Messages(input, _) = &action.schema else { unreachable!() };
            let message = DynamicMessage::deserialize(input.clone(), fields);
            message.unwrap_or_else(|error| panic!("{name} {json}: {error}")).encode_to_vec()
        };
        let native = |path: &str, content_type: &str| {
            Request::post(path)
                .header("authorization", format!("Bearer {token}"))
                .header("content-type", content_type)
        };
        match action.api {
            Api::Grpc => {
                let message = protobuf();
                let length = u32::try_from(message.len()).unwrap().to_be_bytes();
                (
                    native(action.rpc.path, "application/grpc"),
                    [&[0][..], &length, &message].concat(),
                )
            }
            Api::Json => (native(&format!("/v1/{name}"), "application/json"), json.into()),
            Api::Aws => {
                let head =
                    Request::post("/").header("x-amz-target", format!("TrentService.{name}"));
                let (id, secret, head) =
                    match sessions.get(self.nonce as usize % sessions.len().max(1)) {
                        Some([id, secret, token]) => {
                            (id, secret, head.header("x-amz-security-token", token))
                        }
                        None => (id, secret, head),
                    };
                (signed_v4((id, secret), head, "us-east-1/kms", &json), json.into())
            }
            Api::Vault => {
                let (head, body) = vault_request(name, fields);
                (head.header("x-vault-token", token), body)
            }
            Api::Alibaba => {
                let fields = fields.as_object().unwrap().iter();
                let texts: Vec<_> =
                    fields.map(|(name, value)| (name.replace(".N", ".1"), text(value))).collect();
                let pairs: Vec<_> = texts.iter().map(|(name, value)| (&**name, &**value)).collect();
                (
                    Request::get(signed_uri((id, secret), &self.nonce.to_string(), name, &pairs)),
                    Vec::new(),
                )
            }
            Api::Instance => instance_request(name, *client_key, protobuf()),
        }
    }
}

/// Moves the path's arguments and the namespace out of the fields.
fn vault_request(action: &str, fields: &Value) -> (Builder, Vec<u8>) {
    let (method, pattern) = action.split_once(' ').unwrap();
    let mut fields = fields.as_object().unwrap().clone();
    let segments = pattern.split('/').filter_map(|segment| match segment.starts_with([':', '*']) {
        true => fields.remove(segment).map(|value| text(&value).replace(' ', "%20")),
        false => Some(segment.to_owned()),
    });
    let path = segments.collect::<Vec<_>>().join("/");
    let query = fields
        .remove("version")
        .map(|number| format!("?version={}", text(&number)))
        .unwrap_or_default();
    let mut head = Request::builder().method(method).uri(format!("/v1/{path}{query}"));
    if let Some(namespace) = fields.remove("namespace") {
        head = head.header("x-vault-namespace", text(&namespace));
    }
    if method == "PATCH" {
        head = head.header("content-type", "application/merge-patch+json");
    }
    (head, serde_json::to_vec(&fields).unwrap())
}

fn instance_request(action: &str, key: ClientKeyId, body: Vec<u8>) -> (Builder, Vec<u8>) {
    let (mut head, mut signed) = (Request::post("/"), "POST\n".to_owned());
    for (name, value) in [
        ("content-sha256", hex(digest::digest(&digest::SHA256, &body).as_ref()).as_str()),
        ("content-type", "application/x-protobuf"),
        ("date", "Fri, 15 Jan 2027 08:00:00 GMT"),
        ("x-kms-acccesskeyid", &key.to_string()),
        ("x-kms-apiname", action),
        ("x-kms-apiversion", "dkms-gcs-0.2"),
        ("x-kms-signaturemethod", "RSA_PKCS1_SHA_256"),
    ] {
        head = head.header(name, value);
        signed += &if name.starts_with("x-") {
            format!("{name}:{value}\n")
        } else {
            format!("{value}\n")
        };
    }
    let (signed, mut signature) = (signed + "/", [0; 256]);
    RSA_KEY
        .sign(&RSA_PKCS1_SHA256, &rand::SystemRandom::new(), signed.as_bytes(), &mut signature)
        .unwrap();
    (head.header("authorization", format!("Bearer {}", base64(signature))), body)
}
