//! Encrypt over Alibaba Cloud's instance API, compared with an empty HTTPS call plus one RSA
//! verification.
//!
//! The protocol has no nonce, so one signed request is sent repeatedly. The node verifies it every
//! time.

use std::sync::Arc;

use anyhow::Context as _;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Request;
use p12_keystore::{KeyStore, Pkcs12ImportPolicy};
use prost::Message as _;
use twinkeep_client::v1;
use twinkeep_report::Target;

use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::servers::bare::Bare;
use crate::subject::{Load, Subject};

const PASSWORD: &str = "Benchmark";

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let encrypt = subject(bench, "bench").await?;
    let health = Request::get(format!("https://{}/healthz", encrypt.server.address)).body(())?;
    let health = Subject { call: repeating(health, Bytes::new()), ..encrypt.clone() };
    let title = "Encrypt 1 KiB, GET /healthz";
    let ([ours, empty], [rsa]) =
        bench.compare_with(title, Effort::Gate, [&encrypt, &health], [Bare::VerifyRsa2048]).await?;
    bench.show("RSA-2048 verification", rsa, "/s");
    let name = "instance API Encrypt, to RSA verification and an empty HTTPS call";
    bench.report.add(name, ours.rate / empty.rate.then(rsa), "×", Target::AtLeast(0.7));
    Ok(())
}

/// Returns Encrypt of 1 KiB as a new access point with this name.
pub(super) async fn subject(bench: &Bench, name: &str) -> anyhow::Result<Subject> {
    let server = bench.nodes.https(&bench.follower)?;
    // These two fields have the same numbers in both APIs.
    let message = v1::EncryptRequest {
        key_id: bench.nodes.cluster().first_key()?,
        plaintext: vec![0x5a; 1024].into(),
        ..Default::default()
    };
    let body = Bytes::from(message.encode_to_vec());
    let head = signed(bench, name, &format!("https://{}/", server.address), &body).await?;
    Ok(Subject::alone(server, repeating(head, body), Load::Unary(64)))
}

fn repeating(head: Request<()>, body: Bytes) -> Call {
    Call { heads: Some(Arc::new(head)), ..Call::same("/", body) }
}

/// Creates a client key and signs an Encrypt request with it.
async fn signed(bench: &Bench, name: &str, url: &str, body: &[u8]) -> anyhow::Result<Request<()>> {
    let cluster = bench.nodes.cluster();
    cluster.succeeds(&format!(
        "twinkeep --as admin access-point create-policy {name} --instance main --permission \
         key-user --resource 'key/*'
         twinkeep --as admin access-point create {name} --policy {name}",
    ))?;
    let request = v1::CreateClientKeyRequest {
        access_point: name.to_owned(),
        password: PASSWORD.to_owned(),
        ..Default::default()
    };
    let created = cluster.client("admin")?.create_client_key(request).await?;
    cluster.until_caught_up().await?;
    let store = KeyStore::from_pkcs12(&created.pkcs12, PASSWORD, Pkcs12ImportPolicy::Strict)?;
    let (id, chain) = store.private_key_chain().context("the file has no key")?;

    let hash: String =
        digest(&SHA256, body).as_ref().iter().map(|byte| format!("{byte:02X}")).collect();
    let date = cluster.succeeds("LC_ALL=C date -u '+%a, %d %b %Y %T GMT'")?;
    let (mut head, mut text) = (Request::post(url), "POST\n".to_owned());
    for (name, value) in [
        ("content-sha256", hash.as_str()),
        ("content-type", "application/x-protobuf"),
        ("date", date.trim()),
        ("x-kms-acccesskeyid", id),
        ("x-kms-apiname", "Encrypt"),
        ("x-kms-apiversion", "dkms-gcs-0.2"),
        ("x-kms-signaturemethod", "RSA_PKCS1_SHA_256"),
    ] {
        head = head.header(name, value);
        if name.starts_with("x-kms-") {
            text.extend([name, ":"]);
        }
        text.extend([value, "\n"]);
    }
    text.push('/');
    let (key, mut signature) = (RsaKeyPair::from_pkcs8(chain.key().as_der())?, [0; 256]);
    key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature)?;
    Ok(head.header("authorization", format!("Bearer {}", STANDARD.encode(signature))).body(())?)
}
