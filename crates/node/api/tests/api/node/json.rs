//! Calls any unary RPC by name, through the JSON API.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tower::ServiceExt as _;
use twinkeep_core::id::InstanceId;
use twinkeep_pipeline::Peer;

use super::{LONG_TIMEOUT, TestNode, principal};

type Send = Box<dyn Fn(http::Request<Full<Bytes>>) -> BoxFuture<'static, Value>>;

/// A node with the instances `main` and `other`.
pub(crate) struct Json {
    node: TestNode,
    send: Send,
    /// Where calls come from.
    pub(crate) source: SocketAddr,
    /// The instance whose endpoint is called.
    pub(crate) endpoint: Option<InstanceId>,
}

impl Deref for Json {
    type Target = TestNode;

    fn deref(&self) -> &TestNode {
        &self.node
    }
}

pub(crate) fn base64(bytes: impl AsRef<[u8]>) -> String {
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

fn add_empty_data(rpc: &str, body: &mut Value) {
    if let Some(single) = rpc.strip_suffix("Batch") {
        let items = body.get_mut("items").and_then(Value::as_array_mut);
        return items.into_iter().flatten().for_each(|item| add_empty_data(single, item));
    }
    let field = match rpc {
        "Encrypt" => "plaintext",
        "Sign" | "GenerateMac" => "message",
        _ => return,
    };
    if let Some(fields) = body.as_object_mut() {
        fields.entry(field).or_insert_with(|| "".into());
    }
}

fn ask_to_replace(rpc: &str, body: &mut Value) {
    let is_put = rpc.starts_with("Put") && rpc != "PutSecretValue";
    if let Some(fields) = body.as_object_mut()
        && (is_put || matches!(rpc, "ValidatePolicy" | "EnableAuditDelivery"))
    {
        fields.entry("replace").or_insert(true.into());
    }
}

impl Json {
    pub(crate) async fn start() -> Self {
        Self::of(TestNode::start().await)
    }

    pub(crate) fn of(node: TestNode) -> Self {
        let router = twinkeep_gateway::router(&node.operations, Default::default());
        let send: Send = Box::new(move |request| {
            let responding = router.clone().oneshot(request);
            Box::pin(async move {
                serde_json::from_slice(
                    &responding.await.unwrap().into_body().collect().await.unwrap().to_bytes(),
                )
                .unwrap()
            })
        });
        Self { node, send, source: "10.1.2.3:4000".parse().unwrap(), endpoint: None }
    }

    /// Returns the response or the error. `caller` is a name, `Bearer TOKEN`, or `NAME with Bearer
    /// TOKEN`. A request without the data to encrypt or sign gets empty data, and one without
    /// `replace` sets it.
    pub(crate) async fn call(&self, caller: &str, rpc: &str, body: Value) -> Value {
        self.call_within(LONG_TIMEOUT, caller, rpc, body).await
    }

    pub(crate) async fn call_within(
        &self,
        timeout: Duration,
        caller: &str,
        rpc: &str,
        mut body: Value,
    ) -> Value {
        add_empty_data(rpc, &mut body);
        ask_to_replace(rpc, &mut body);
        let request = http::Request::post(format!("/v1/{rpc}"))
            .header("content-type", "application/json")
            .header("x-twinkeep-timeout-ms", timeout.as_millis().to_string());
        let (request, name) = if caller.starts_with("Bearer ") {
            (request.header("authorization", caller), "")
        } else if let Some((name, header)) = caller.split_once(" with ") {
            (request.header("authorization", header), name)
        } else {
            (request, caller)
        };
        let peer = Peer {
            principal: principal(name),
            remote: Some(self.source),
            instance: self.endpoint,
            ..Peer::default()
        };
        (self.send)(
            request.extension(Arc::new(peer)).body(Full::new(body.to_string().into())).unwrap(),
        )
        .await
    }

    /// Sends a GET request without a credential of the connection, and returns the JSON response.
    pub(crate) async fn get(&self, uri: &str) -> Value {
        (self.send)(http::Request::get(uri).body(Full::default()).unwrap()).await
    }

    pub(crate) async fn reason(&self, caller: &str, rpc: &str, body: Value) -> String {
        self.call(caller, rpc, body).await["reason"].as_str().unwrap_or("OK").to_owned()
    }

    pub(crate) async fn ok(&self, caller: &str, rpc: &str, body: Value) -> Value {
        let response = self.call(caller, rpc, body).await;
        assert!(response.get("reason").is_none(), "{rpc} as {caller}: {response}");
        response
    }

    /// Asserts that a call fails with a reason and these words.
    pub(crate) async fn fails(
        &self,
        caller: &str,
        rpc: &str,
        body: Value,
        reason: &str,
        words: &str,
    ) {
        let response = self.call(caller, rpc, body.clone()).await;
        assert!(
            response["reason"] == reason && response["message"].as_str().unwrap().contains(words),
            "{rpc} {body:.300} as {caller}: {response}"
        );
    }

    /// Attaches these statements as `admin`.
    pub(crate) async fn policy(&self, target: Value, statements: Value) -> Value {
        self.ok(
            "admin",
            "PutPolicy",
            json!({"target": target, "document": json!({"Statement": statements}).to_string()}),
        )
        .await
    }

    pub(crate) async fn template(
        &self,
        caller: &str,
        instance: &str,
        template: &str,
        resources: &[&str],
    ) {
        self.ok(
            "admin",
            "PutPolicy",
            json!({
                "target": {"caller": caller, "instanceId": instance},
                "template": template,
                "resources": resources,
            }),
        )
        .await;
    }
}
