//! Encrypt's p99 at one node, without and then with another tenant that lists keys, stops reading
//! its responses, or creates and deletes secrets there.
//!
//! The neighbor paces its writes at its rate limit: a flood would first have to use up the limit's
//! burst. The periods do not alternate, because erasure continues after the last deletion. The
//! node has its own core. The load generator sleeps between calls, unlike [`crate::load::open`], so
//! that it can have priority without starving the other nodes.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use twinkeep_client::{Client, v1};
use twinkeep_report::{Report, Target};

use super::{ScaleOptions, deletion, erasure, new_instance, new_secret};
use crate::cells::requests::{self, ENCRYPT};
use crate::load::sample::count;
use crate::load::tally::Tally;
use crate::load::window::{Timing, Window};
use crate::load::wire::{CallError, frame};
use crate::servers::Server;
use crate::servers::cluster::{APP, Nodes, SIGNER};
use crate::system::cores;
use crate::system::priority::HighPriority;

const NEIGHBOR: &str = "neighbor";
pub(super) const ENCRYPT_INTERVAL: Duration = Duration::from_millis(2);
pub(super) const WARM_UP: Duration = Duration::from_secs(1);
/// Calls of one tenant in flight. Further ones are skipped.
const IN_FLIGHT_MAX: usize = 128;
/// The gRPC code under which the neighbor's errors are counted.
const UNKNOWN: u32 = 2;
/// The neighbor's keys, which one page holds.
const LISTED: u32 = 1000;
/// The time between two of the neighbor's lists, or calls whose responses it does not read.
const READ_INTERVAL: Duration = Duration::from_millis(10);
const LARGE_SECRET: &str = "large";

pub(super) async fn run(
    nodes: &Nodes,
    options: &ScaleOptions,
    report: &mut Report,
) -> anyhow::Result<()> {
    let (cluster, (_, node)) = (nodes.cluster(), nodes.leader_and_follower().await?);
    cluster.client("admin")?.create_instance(new_instance(NEIGHBOR.to_owned())).await?;
    cluster.until_caught_up().await?;
    let neighbor = nodes.client(&node)?;
    fill(&neighbor).await?;
    let for_neighbor = nodes.server(&node, APP)?;
    let lister = for_neighbor.connect(1).await?[0].prepare("/twinkeep.v1.KeyService/ListKeys")?;
    let (instance_id, page_size) = (NEIGHBOR.to_owned(), LISTED);
    let list = frame(&v1::ListKeysRequest { instance_id, page_size, ..Default::default() });
    let server = nodes.server(&node, SIGNER)?;
    let prepared = server.connect(1).await?[0].prepare(ENCRYPT)?;
    let request = frame(&requests::encrypt(&cluster.first_key()?, 1024));
    let encrypt = |_: u64| prepared.call(request.clone());

    cores::pin(server.process, &[cores::SERVER])?;
    let _priority = HighPriority::raise();
    let timing = Timing { warm_up: WARM_UP, measure: Duration::from_secs(options.seconds) };
    let p99_beside = async |window: &Window, neighbor: LocalBoxFuture<'_, anyhow::Result<()>>| {
        let own = Tally::new(window);
        let encrypting = steadily(ENCRYPT_INTERVAL, &own, encrypt);
        tokio::try_join!(window.run(timing, &[], &[]), encrypting, neighbor)?;
        ensure!(own.first_refusal().is_none(), "Encrypt was refused: {:?}", own.first_refusal());
        Ok(own.latency_us(99.0))
    };
    let [quiet, listing, stalling, deleting] = std::array::from_fn(|_| Window::new());
    let [lists, pairs] = [&listing, &deleting].map(Tally::new);
    let without = p99_beside(&quiet, Box::pin(async { Ok(()) })).await?;
    report.add("p99 of Encrypt without the neighbor", without, "us", Target::None);
    let pair_interval = Duration::from_secs(2) / options.write_rate;
    let churn = |number| create_and_delete(&neighbor, number);
    for (name, window, load) in [
        (
            "lists",
            &listing,
            steadily(READ_INTERVAL, &lists, |_| lister.call(list.clone())).boxed_local(),
        ),
        ("stops reading", &stalling, stop_reading(&for_neighbor, &stalling).boxed_local()),
        ("deletes", &deleting, steadily(pair_interval, &pairs, churn).boxed_local()),
    ] {
        let name = format!("p99 of Encrypt while the neighbor {name}, to without");
        report.add(name, p99_beside(window, load).await? / without, "×", Target::AtMost(1.5));
    }
    ensure!(lists.responses() > 0, "every list was refused: {:?}", lists.first_refusal());
    if let Some(refusal) = pairs.first_refusal() {
        println!("{} of the neighbor's writes failed, first: {refusal}", pairs.refusals());
    }

    let rate = 2.0 * count(pairs.responses()) / timing.measure.as_secs_f64();
    let reached = Target::AtLeast(f64::from(options.write_rate * 9 / 10));
    report.add("the neighbor's writes", rate, "/s", reached);
    report.add("rewritten for its deletions", erasure::rewritten_kib(&node)?, "KiB", Target::None);
    let list_rate = count(lists.responses()) / timing.measure.as_secs_f64();
    report.add("the neighbor's lists", list_rate, "/s", Target::None);
    Ok(())
}

/// Creates the neighbor's keys and its large secret.
async fn fill(neighbor: &Client) -> anyhow::Result<()> {
    let value = vec![7; 64 << 10].into();
    let secret = v1::CreateSecretRequest { value, ..new_secret(NEIGHBOR, LARGE_SECRET.to_owned()) };
    neighbor.create_secret(secret).await?;
    for _ in 0..LISTED {
        let (instance_id, spec) = (NEIGHBOR.to_owned(), v1::KeySpec::Aes256.into());
        let usage = v1::KeyUsage::EncryptDecrypt.into();
        let request = v1::CreateKeyRequest { instance_id, spec, usage, ..Default::default() };
        neighbor.create_key(request).await?;
    }
    Ok(())
}

/// Requests the large secret and reads no response. Reconnects when the node closes the connection.
async fn stop_reading(server: &Server, window: &Window) -> anyhow::Result<()> {
    let (instance_id, name) = (NEIGHBOR.to_owned(), LARGE_SECRET.to_owned());
    let request = frame(&v1::GetSecretValueRequest { instance_id, name, ..Default::default() });
    while !window.is_over() {
        let get =
            server.connect(1).await?[0].prepare("/twinkeep.v1.SecretService/GetSecretValue")?;
        let mut unread = Vec::new();
        while !window.is_over() {
            sleep(READ_INTERVAL).await;
            let Ok(opened) = timeout(READ_INTERVAL, get.opened()).await else { continue };
            let Ok(response) = opened.and_then(|call| call.send(request.clone())) else { break };
            unread.push(response);
        }
    }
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
