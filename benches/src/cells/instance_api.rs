//! Encrypt over Alibaba Cloud's instance API, compared with an empty HTTPS call plus one RSA verification.
//!
//! The protocol has no nonce, so one signed request is sent repeatedly. The node verifies it every time.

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

use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::servers::bare::Bare;
use crate::subject::Subject;

const PASSWORD: &str = "Benchmark";

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let mut subject = gate_pair(bench).await?.ours;
    subject.server.address =
        bench.follower.https_address.context("the node has no HTTPS listener")?;
    let url = format!("https://{}/", subject.server.address);
    // These two fields have the same numbers in both APIs.
    let message = v1::EncryptRequest {
        key_id: bench.nodes.cluster().first_key()?,
        plaintext: vec![0x5a; 1024].into(),
        ..Default::default()
    };
    let body = Bytes::from(message.encode_to_vec());
    let encrypt = signed(bench, &url, &body).await?;
    let health = Request::get(format!("{url}healthz")).body(())?;

    let repeating = |head: Request<()>, body| Subject {
        call: Call { heads: Some(Arc::new(head)), ..Call::same("/", body) },
        ..subject.clone()
    };
    let subjects = [&repeating(encrypt, body), &repeating(health, Bytes::new())];
    let [ours, empty] =
        bench.compare("Encrypt 1 KiB, GET /healthz", Effort::Gate, subjects).await?;
    let rsa = Bare::VerifyRsa2048.rate(bench.timing(Effort::Gate).measure)?;
    bench.show("RSA-2048 verification", rsa, "/s");
    let together = 1.0 / (1.0 / empty.rate + 1.0 / rsa);
    let name = "instance API Encrypt, to RSA verification and an empty HTTPS call";
    bench.report.add(name, ours.rate / together, "×", Target::AtLeast(0.7));
    Ok(())
}

/// Creates a client key and signs an Encrypt request with it.
async fn signed(bench: &Bench, url: &str, body: &[u8]) -> anyhow::Result<Request<()>> {
    let cluster = bench.nodes.cluster();
    cluster.succeeds(
        "twinkeep --as admin access-point create-policy bench --instance main --permission key-user --resource 'key/*'
         twinkeep --as admin access-point create bench --policy bench",
    )?;
    let request = v1::CreateClientKeyRequest {
        access_point: "bench".to_owned(),
        password: PASSWORD.to_owned(),
        ..Default::default()
    };
    let created = cluster.client("admin")?.create_client_key(request).await?;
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
