//! Encrypt through the client library: what an application gets, with checksums, deadlines and
//! retries, and what that costs beside a bare stream to the same node.

use std::time::Instant;

use anyhow::Context;
use futures::future::try_join_all;
use twinkeep_client::v1::crypto_stream_request::Body;

use super::{requests, unary};
use crate::bench::{Bench, Effort};
use crate::load::sample::Sample;
use crate::load::tally::Tally;
use crate::load::window::Window;
use crate::load::wire::CallError;
use crate::series::Series;
use crate::subject::{Load, OnServerCore, Subject};

/// Bytes of plaintext.
const SIZE: usize = 1024;
/// Calls in flight.
const IN_FLIGHT: usize = 64;

/// Encrypt of 1 KiB through one client, 64 in flight, beside the load generator's stream and the
/// unary echo.
pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let pair = unary::gate_pair(bench).await?;
    let request = requests::encrypt(&bench.nodes.cluster().first_key()?, SIZE);
    let call = requests::on_stream(&Body::Encrypt(request));
    let bare = Subject::alone(pair.ours.server.clone(), call, Load::Stream(IN_FLIGHT));
    let (mut ours, mut streams, mut echoes) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..bench.rounds(Effort::Gate) {
        ours.push(measure(bench, &pair.ours).await?);
        streams.push(bench.measure(&bare, Effort::Gate).await?);
        echoes.push(bench.measure(&pair.echo, Effort::Gate).await?);
    }
    let [ours, stream, echo] = [("twinkeepd", ours), ("raw stream", streams), ("echo", echoes)]
        .map(|(name, samples)| {
            println!("{:28} {name:14} {}", "library 1 KiB × 64", Sample::median(&samples));
            samples.iter().map(|sample| sample.rate).collect::<Series>()
        });
    bench.show("client library, 1 KiB × 64, to the echo", ours / echo, "×");
    bench.show("client library, 1 KiB × 64, to the load generator's stream", ours / stream, "×");
    bench.show("client library, 1 KiB × 64", ours, "/s");
    Ok(())
}

async fn measure(bench: &Bench, subject: &Subject) -> anyhow::Result<Sample> {
    let stage = OnServerCore::set(bench, subject)?;
    let client = bench.nodes.client(&bench.follower)?;
    let request = requests::encrypt(&bench.nodes.cluster().first_key()?, SIZE);
    let window = Window::new();
    let tally = Tally::new(&window);
    let (passed, _) = tokio::try_join!(
        stage.run(&window, bench.timing(Effort::Gate)),
        repeat(IN_FLIGHT, &tally, || client.encrypt(request.clone())),
    )?;
    Ok(Sample::of(&tally, &passed))
}

/// Keeps calls of the client library in flight until the window is over.
pub(super) async fn repeat<A, F: Future<Output = Result<A, twinkeep_client::Error>>>(
    in_flight: usize,
    tally: &Tally<'_>,
    call: impl Fn() -> F,
) -> anyhow::Result<()> {
    let lane = |_| async {
        while !tally.window().is_over() {
            let sent = Instant::now();
            call().await.context("the client library failed")?;
            tally.note(sent, sent, Ok::<_, CallError>(()))?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..in_flight).map(lane)).await.map(drop)
}
