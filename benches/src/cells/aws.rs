//! Encrypt over the AWS KMS API, compared with unary gRPC. Each request has its own invocation id
//! and signature.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Request, Uri};
use serde_json::{Value, json};
use twinkeep_client::v1;
use twinkeep_report::Target;
use twinkeep_tests::Node;

use super::alibaba_openapi::sha256;
use super::requests;
use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::load::closed::{Call, Heads};
use crate::servers::cluster::{APP, Nodes};
use crate::subject::{Load, Subject};

const SIGNED: &str = "amz-sdk-invocation-id;content-type;host;x-amz-date;x-amz-target";

/// Signs with one time, which is valid for longer than the cell runs. That keeps the load generator
/// faster than the node.
#[derive(Debug)]
struct Signer {
    uri: Uri,
    target: String,
    access_key_id: String,
    time: String,
    scope: String,
    key: hmac::Key,
    body_sha256: String,
    invocation: AtomicU64,
}

impl Signer {
    fn new(uri: Uri, credential: &v1::CreateAccessKeyResponse, action: &str, body: &str) -> Self {
        let now = UNIX_EPOCH + Duration::from_millis(twinkeep_tests::unix_ms());
        let time = humantime::format_rfc3339_seconds(now).to_string().replace(['-', ':'], "");
        let scope = format!("{}/us-east-1/kms/aws4_request", &time[..8]);
        let secret = format!("AWS4{}", credential.secret_access_key);
        let mut key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        for part in scope.split('/') {
            key = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
        }
        let access_key_id = credential.access_key.clone().unwrap_or_default().access_key_id;
        Self {
            uri,
            target: format!("TrentService.{action}"),
            access_key_id,
            time,
            scope,
            key,
            body_sha256: sha256(body),
            invocation: 0.into(),
        }
    }
}

impl Heads for Signer {
    fn next(&self) -> anyhow::Result<Request<()>> {
        let Self { access_key_id, time, scope, .. } = self;
        let invocation = format!("{:036x}", self.invocation.fetch_add(1, Ordering::Relaxed));
        let host = self.uri.authority().context("no host")?.as_str();
        let values = [invocation.as_str(), "application/x-amz-json-1.1", host, time, &self.target];
        let (mut request, mut canonical) =
            (Request::post(self.uri.clone()), "POST\n/\n\n".to_owned());
        for (name, value) in SIGNED.split(';').zip(values) {
            canonical.extend([name, ":", value, "\n"]);
            request = request.header(name, value);
        }
        canonical.extend(["\n", SIGNED, "\n", &self.body_sha256]);
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(&canonical));
        let mac = hex::encode(hmac::sign(&self.key, text.as_bytes()));
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={access_key_id}/{scope}, SignedHeaders={SIGNED}, \
             Signature={mac}"
        );
        Ok(request.header("authorization", authorization).body(())?)
    }
}

/// Returns a call that an AccessKey signs.
pub(super) fn signed(
    address: SocketAddr,
    credential: &v1::CreateAccessKeyResponse,
    action: &str,
    body: &Value,
) -> anyhow::Result<Call> {
    let body = body.to_string();
    let signer = Signer::new(format!("https://{address}/").parse()?, credential, action, &body);
    Ok(Call { heads: Some(Arc::new(signer)), ..Call::same("/", body.into()) })
}

/// Returns Encrypt of 1 KiB with a new AccessKey.
pub(super) async fn subject(nodes: &Nodes, node: &Node) -> anyhow::Result<Subject> {
    let cluster = nodes.cluster();
    let request = v1::CreateAccessKeyRequest { caller: APP.to_owned(), ..Default::default() };
    let credential = cluster.client("admin")?.create_access_key(request).await?;
    cluster.until_caught_up().await?;
    let request = v1::DescribeKeyRequest { key_id: cluster.first_key()?, ..Default::default() };
    let key = cluster.client(APP)?.describe_key(request).await?.key.context("no key")?;
    let plaintext = STANDARD.encode(requests::encrypt(&key.key_id, 1024).plaintext);
    let body = json!({"KeyId": key.aws_arn, "Plaintext": plaintext});
    let server = nodes.https(node)?;
    let call = signed(server.address, &credential, "Encrypt", &body)?;
    Ok(Subject::alone(server, call, Load::Unary(64)))
}

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let (grpc, aws) = (gate_pair(bench).await?.ours, subject(&bench.nodes, &bench.follower).await?);
    let [grpc, aws] =
        bench.compare("Encrypt 1 KiB by gRPC, by AWS", Effort::Gate, [&grpc, &aws]).await?;
    bench.report.add(
        "Encrypt by the AWS API, to unary gRPC",
        aws.rate / grpc.rate,
        "×",
        Target::AtLeast(0.6),
    );
    Ok(())
}
