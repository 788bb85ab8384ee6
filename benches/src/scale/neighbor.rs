//! Encrypt's p99 at one node, without and then with another tenant that creates and deletes secrets
//! there.
//!
//! The neighbor paces itself at its rate limit: a flood would first have to use up the limit's
//! burst. The two periods do not alternate, because erasure continues after the last deletion. The
//! node has its own core. The load generator sleeps between calls, unlike [`crate::load::open`], so
//! that it can have priority without starving the other nodes.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{MissedTickBehavior, interval};
use twinkeep_client::Client;
use twinkeep_report::{Report, Target};

use super::{ScaleOptions, deletion, erasure, new_instance, new_secret};
use crate::cells::requests::{self, ENCRYPT};
use crate::load::sample::count;
use crate::load::tally::Tally;
use crate::load::window::{Timing, Window};
use crate::load::wire::{CallError, frame};
use crate::servers::cluster::{Nodes, SIGNER};
use crate::system::cores;
use crate::system::priority::HighPriority;

const NEIGHBOR: &str = "neighbor";
pub(super) const ENCRYPT_INTERVAL: Duration = Duration::from_millis(2);
pub(super) const WARM_UP: Duration = Duration::from_secs(1);
/// Calls of one tenant in flight. Further ones are skipped.
const IN_FLIGHT_MAX: usize = 128;
/// The gRPC code under which the neighbor's errors are counted.
const UNKNOWN: u32 = 2;

pub(super) async fn run(
    nodes: &Nodes,
    options: &ScaleOptions,
    report: &mut Report,
) -> anyhow::Result<()> {
    let (cluster, (_, node)) = (nodes.cluster(), nodes.leader_and_follower().await?);
    cluster.client("admin")?.create_instance(new_instance(NEIGHBOR.to_owned())).await?;
    cluster.until_caught_up().await?;
    let neighbor = nodes.client(&node)?;
    // The first secret creates the default key.
    neighbor.create_secret(new_secret(NEIGHBOR, "first".to_owned())).await?;
    let server = nodes.server(&node, SIGNER)?;
    let prepared = server.connect(1).await?[0].prepare(ENCRYPT)?;
    let request = frame(&requests::encrypt(&cluster.first_key()?, 1024));
    let encrypt = |_: u64| prepared.call(request.clone());

    cores::pin(server.process, &[cores::SERVER])?;
    let _priority = HighPriority::raise();
    let timing = Timing { warm_up: WARM_UP, measure: Duration::from_secs(options.seconds) };
    let (first, second) = (Window::new(), Window::new());
    let [alone, beside, pairs] = [&first, &second, &second].map(Tally::new);
    tokio::try_join!(first.run(timing, &[], &[]), steadily(ENCRYPT_INTERVAL, &alone, encrypt))?;
    let pair_interval = Duration::from_secs(2) / options.write_rate;
    tokio::try_join!(
        second.run(timing, &[], &[]),
        steadily(ENCRYPT_INTERVAL, &beside, encrypt),
        steadily(pair_interval, &pairs, |number| create_and_delete(&neighbor, number)),
    )?;
    let refusal = alone.first_refusal().or(beside.first_refusal());
    ensure!(refusal.is_none(), "Encrypt was refused: {refusal:?}");
    if let Some(refusal) = pairs.first_refusal() {
        println!("{} of the neighbor's writes failed, first: {refusal}", pairs.refusals());
    }

    let rate = 2.0 * count(pairs.responses()) / timing.measure.as_secs_f64();
    let reached = Target::AtLeast(f64::from(options.write_rate * 9 / 10));
    report.add("the neighbor's writes", rate, "/s", reached);
    report.add("rewritten for its deletions", erasure::rewritten_kib(&node)?, "KiB", Target::None);
    let (without, with) = (alone.latency_us(99.0), beside.latency_us(99.0));
    report.add("p99 of Encrypt without the neighbor", without, "us", Target::None);
    let name = "p99 of Encrypt with the neighbor, to without";
    report.add(name, with / without, "×", Target::AtMost(1.5));
    Ok(())
}

/// Starts numbered calls at a fixed rate, and times each from when it was sent.
pub(super) async fn steadily<A, F: Future<Output = Result<A, CallError>>>(
    every: Duration,
    tally: &Tally<'_>,
    call: impl Fn(u64) -> F,
) -> anyhow::Result<()> {
    let timed = |call: F| async move {
        let sent = Instant::now();
        tally.note(sent, sent, call.await)
    };
    let (mut tick, mut number) = (interval(every), 0);
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut calls = FuturesUnordered::from_iter([timed(call(number))]);
    while !tally.window().is_over() {
        tokio::select! {
            _ = tick.tick(), if calls.len() < IN_FLIGHT_MAX => {
                number += 1;
                calls.push(timed(call(number)));
            }
            Some(noted) = calls.next() => noted?,
        }
    }
    Ok(())
}

async fn create_and_delete(client: &Client, number: u64) -> Result<(), CallError> {
    let name = format!("churn/{number}");
    let refused = |error: twinkeep_client::Error| CallError::Refused {
        code: UNKNOWN,
        message: error.to_string(),
    };
    client.create_secret(new_secret(NEIGHBOR, name.clone())).await.map_err(refused)?;
    client.delete_secret(deletion(NEIGHBOR, name)).await.map(drop).map_err(refused)
}
