//! Encrypt over Alibaba's OpenAPI, compared with unary gRPC. Each request has its own nonce and
//! ACS3 signature.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Uri};
use twinkeep_client::v1;
use twinkeep_report::Target;
use twinkeep_tests::Cluster;

use super::requests;
use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::load::closed::{Call, Heads};
use crate::subject::{Load, Subject};

const SIGNED: &str = "host;x-acs-action;x-acs-date;x-acs-signature-nonce;x-acs-version";

/// Shared, because several signers can have one AccessKey.
static NONCE: AtomicU64 = AtomicU64::new(0);

#[derive(Debug)]
pub(super) struct Signer {
    uri: Uri,
    action: &'static str,
    access_key_id: String,
    secret: hmac::Key,
}

impl Signer {
    /// The query must be sorted and percent-encoded.
    pub(super) fn new(
        address: SocketAddr,
        credential: &v1::CreateAccessKeyResponse,
        action: &'static str,
        query: &str,
    ) -> anyhow::Result<Self> {
        let access_key = credential.access_key.as_ref().context("no AccessKey")?;
        Ok(Self {
            uri: format!("https://{address}/?{query}").parse()?,
            action,
            access_key_id: access_key.access_key_id.clone(),
            secret: hmac::Key::new(hmac::HMAC_SHA256, credential.secret_access_key.as_bytes()),
        })
    }
}

/// Returns base64 that is percent-encoded.
pub(super) fn query_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes).replace('+', "%2B").replace('/', "%2F").replace('=', "%3D")
}

pub(super) fn sha256(text: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, text.as_bytes()))
}

impl Heads for Signer {
    fn next(&self) -> anyhow::Result<Request<()>> {
        let now = UNIX_EPOCH + Duration::from_millis(twinkeep_tests::unix_ms());
        let date = humantime::format_rfc3339_seconds(now).to_string();
        let nonce = format!("{:032x}", NONCE.fetch_add(1, Ordering::Relaxed));
        let host = self.uri.authority().context("no host")?.as_str();
        let mut request = Request::post(self.uri.clone());
        let mut canonical = format!("POST\n/\n{}\n", self.uri.query().context("no query")?);
        for (name, value) in SIGNED.split(';').zip([host, self.action, &date, &nonce, "2016-01-20"])
        {
            canonical.extend([name, ":", value, "\n"]);
            request = request.header(name, value);
        }
        canonical.extend(["\n", SIGNED, "\n", &sha256("")]);
        let text = format!("ACS3-HMAC-SHA256\n{}", sha256(&canonical));
        let (id, mac) =
            (&self.access_key_id, hex::encode(hmac::sign(&self.secret, text.as_bytes())));
        let authorization =
            format!("ACS3-HMAC-SHA256 Credential={id},SignedHeaders={SIGNED},Signature={mac}");
        Ok(request.header("authorization", authorization).body(())?)
    }
}

/// Returns a call that `app` signs with a new AccessKey. The query must be sorted and
/// percent-encoded.
pub(crate) async fn signed(
    cluster: &Cluster,
    address: SocketAddr,
    action: &'static str,
    query: &str,
) -> anyhow::Result<Call> {
    let request = v1::CreateAccessKeyRequest { caller: "app".to_owned(), ..Default::default() };
    let created = cluster.client("admin")?.create_access_key(request).await?;
    cluster.until_caught_up().await?;
    let signer = Signer::new(address, &created, action, query)?;
    Ok(Call { heads: Some(Arc::new(signer)), ..Call::same("/", Bytes::new()) })
}

/// Returns Encrypt of 1 KiB with a new AccessKey.
pub(super) async fn subject(bench: &Bench) -> anyhow::Result<Subject> {
    let cluster = bench.nodes.cluster();
    let key_id = cluster.first_key()?;
    let plaintext = query_base64(&requests::encrypt(&key_id, 1024).plaintext);
    let server = bench.nodes.https(&bench.follower)?;
    let query = format!("KeyId={key_id}&Plaintext={plaintext}");
    let call = signed(cluster, server.address, "Encrypt", &query).await?;
    Ok(Subject::alone(server, call, Load::Unary(64)))
}

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let (grpc, openapi) = (gate_pair(bench).await?.ours, subject(bench).await?);
    let [grpc, openapi] =
        bench.compare("Encrypt 1 KiB by gRPC, by OpenAPI", Effort::Gate, [&grpc, &openapi]).await?;
    bench.report.add(
        "Encrypt by OpenAPI, to unary gRPC",
        openapi.rate / grpc.rate,
        "×",
        Target::AtLeast(0.4),
    );
    Ok(())
}
