//! The crypto stream beside its limits: the bare stream and the bare envelope one after the other,
//! and the bare library.

use twinkeep_client::v1::crypto_stream_request::Body;
use twinkeep_client::v1::{Algorithm, KeySpec};
use twinkeep_report::Target;

use super::requests::{self, CRYPTO_STREAM};
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::wire::{Connection, FRAME_HEADER_BYTES};
use crate::series::Series;
use crate::servers::Server;
use crate::servers::bare::Bare;
use crate::servers::cluster::APP;
use crate::servers::echo;
use crate::subject::{Load, Subject};

/// Bytes of plaintext; the second one has the target.
const SIZES: [usize; 3] = [32, 1024, 4096];
const GATE_SIZE: usize = 1024;
/// Messages in flight: as many as a node takes of one stream.
const IN_FLIGHT: Load = Load::Stream(256);

/// Encrypt of each size, then signatures.
pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    for size in SIZES {
        encrypt(bench, size).await?;
    }
    for (what, spec, algorithm, bare, target) in [
        ("P-256", KeySpec::EcP256, Algorithm::EcdsaSha256, Bare::SignP256, Target::AtLeast(0.75)),
        ("Ed25519", KeySpec::Ed25519, Algorithm::Ed25519Sha512, Bare::SignEd25519, Target::None),
        (
            "RSA-2048",
            KeySpec::Rsa2048,
            Algorithm::RsassaPkcs1V15Sha256,
            Bare::SignRsa2048,
            Target::AtLeast(0.95),
        ),
    ] {
        let key_id = bench.nodes.create_key(&bench.follower, spec).await?;
        let ours = ours(bench, &Body::Sign(requests::sign(&key_id, algorithm)))?;
        let (rate, bare) = beside(bench, &ours, bare).await?;
        let title = format!("Sign {what} on the stream, to the library");
        bench.report.add(title, rate / bare, "×", target);
    }
    Ok(())
}

/// Sign with ML-DSA-65.
pub(super) async fn ml_dsa(bench: &mut Bench) -> anyhow::Result<()> {
    let key_id = bench.nodes.create_key(&bench.follower, KeySpec::MlDsa65).await?;
    let ours = ours(bench, &Body::Sign(requests::sign(&key_id, Algorithm::MlDsaShake256)))?;
    let (rate, bare) = beside(bench, &ours, Bare::SignMlDsa65).await?;
    let title = "Sign ML-DSA-65 on the stream, to the library";
    bench.report.add(title, rate / bare, "×", Target::AtLeast(0.8));
    Ok(())
}

/// Encrypt on the stream, the bare stream with messages as long, and the bare envelope, in turns.
async fn encrypt(bench: &mut Bench, size: usize) -> anyhow::Result<()> {
    let key_id = bench.nodes.cluster().first_key()?;
    let ours = ours(bench, &Body::Encrypt(requests::encrypt(&key_id, size)))?;
    let response_bytes = response_bytes(&ours.server, &ours.call).await?;
    let message = echo::message_as_long_as(ours.call.frames[0].len(), response_bytes);
    let call = Call::same(echo::STREAM, message);
    let bare = Subject::alone(bench.echo.server().clone(), call, IN_FLIGHT);
    let effort = if size == GATE_SIZE { Effort::Gate } else { Effort::Glance };
    let title = format!("stream {size} B × 256");
    let ([ours, stream], [seal]) =
        bench.compare_with(&title, effort, [&ours, &bare], [Bare::Seal(size)]).await?;
    let both = stream.rate.then(seal);
    let target = if size == GATE_SIZE { Target::AtLeast(0.7) } else { Target::None };
    let name = format!("Encrypt {size} B on the stream, to bare stream and envelope together");
    bench.report.add(name, ours.rate / both, "×", target);
    bench.show(format!("Encrypt {size} B on the stream"), ours.rate, "/s");
    bench.show(format!("bare stream {size} B"), stream.rate, "/s");
    bench.show(format!("bare envelope {size} B"), seal, "/s");
    Ok(())
}

/// Compares a subject with a function of the library, and returns both rates.
async fn beside(bench: &Bench, ours: &Subject, bare: Bare) -> anyhow::Result<(Series, Series)> {
    let title = format!("stream {bare:?} × 256");
    let ([ours], [bare]) = bench.compare_with(&title, Effort::Gate, [ours], [bare]).await?;
    Ok((ours.rate, bare))
}

fn ours(bench: &Bench, body: &Body) -> anyhow::Result<Subject> {
    let server = bench.nodes.server(&bench.follower, APP)?;
    Ok(Subject::alone(server, requests::on_stream(body), IN_FLIGHT))
}

/// Sends one message and returns the length of the framed answer.
async fn response_bytes(server: &Server, call: &Call) -> anyhow::Result<usize> {
    let connection = Connection::open(server.address, server.tls.as_ref()).await?;
    let (mut send, mut responses) = connection.prepare(CRYPTO_STREAM)?.stream().await?;
    send.send_data(call.frames[0].clone(), true)?;
    let mut response = Vec::new();
    while let Some(piece) = responses.data().await {
        response.extend_from_slice(&piece?);
    }
    let message = response.get(FRAME_HEADER_BYTES..).unwrap_or_default();
    if let Some((code, why)) = requests::stream_refusal(message) {
        anyhow::bail!("the stream answered with status {code}: {why}");
    }
    anyhow::ensure!(!message.is_empty(), "the stream did not answer");
    Ok(response.len())
}
