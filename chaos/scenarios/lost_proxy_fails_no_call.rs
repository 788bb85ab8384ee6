//! A zone's key proxy stops responding, and then the rest of the zone loses power, while
//! applications in that zone use an external key. The proxy is the first node of each zone, so the
//! second node has to fail over.
//!
//! Guarantee: no crypto call fails, and afterwards every node decrypts again.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use twinkeep_client::{Client, v1};

use crate::load::{pinned, with_all_nodes};
use crate::machine::{MachineFault, OTHER_BUILD};
use crate::plan::{Node, Place};
use crate::router::{Effect, Link};
use crate::run::Runner;
use crate::testbed::{FaultSpec, caller, until};
use crate::wire::shell;

/// Creates and connects the instance on first use, and prints its key's id.
const PREPARE: &str = include_str!("lost_proxy.sh");
const PLAINTEXT: &str = "kept elsewhere";
const CALLERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(20);
/// Long enough for circuit breakers to open.
const PHASE: Duration = Duration::from_secs(3);
/// Longer than a node's restart plus a circuit breaker's longest backoff.
const BACK_MAX: Duration = Duration::from_secs(45);

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    if Path::new(OTHER_BUILD).exists() {
        runner.begin("skipped: nodes have no HTTPS listener beside another build".to_owned());
        return Ok(());
    }
    let (zone, plan) = (runner.zone(), runner.plan());
    let key = shell(&format!(
        "a={} b={}\n{PREPARE}",
        plan.https_address(Node::A1),
        plan.https_address(Node::B1)
    ))?
    .trim()
    .to_owned();
    let [proxy, other] = zone.nodes().collect::<Vec<_>>()[..] else {
        anyhow::bail!("zone {zone} does not have two nodes")
    };
    let client = runner
        .block_on(async { with_all_nodes(caller("app"), plan).zone(zone.to_string()).build() })?;
    let everywhere = async || {
        for node in Node::DATA {
            round_trip(&pinned(caller("app"), plan, node)?, &key)
                .await
                .with_context(|| format!("at {node}"))?;
        }
        anyhow::Ok(())
    };
    until(BACK_MAX, || runner.block_on(everywhere()))?;

    runner.begin(format!("{zone} without its key proxy, then without power"));
    let (application, used) = (client.clone(), key.clone());
    let load = runner.spawn(async move {
        try_join_all((0..CALLERS).map(|_| work(&application, &used, 2 * PHASE))).await.map(drop)
    });
    runner.hold([FaultSpec::Machine(proxy, MachineFault::Stopped)])?;
    let failed_over =
        runner.block_on(async { work(&pinned(caller("app"), plan, other)?, &key, PHASE).await });
    runner.hold([
        FaultSpec::Link(Link::between(Place::Zone(zone), zone.world(), Effect::Drop)),
        FaultSpec::Machine(other, MachineFault::PowerCut),
    ])?;
    let mut served = runner.block_on(load)?;
    while !runner.is_over() {
        served = served.and(runner.block_on(work(&client, &key, PHASE / 10)));
    }
    runner.release()?;
    runner.promise("the zone's other node uses the other zone's proxy", failed_over);
    runner.promise("no call with an external key fails", served);
    runner.promise(
        "the external key works on every node again",
        until(BACK_MAX, || runner.block_on(everywhere())),
    );
    Ok(())
}

async fn work(client: &Client, key: &str, time: Duration) -> anyhow::Result<()> {
    let began = Instant::now();
    while began.elapsed() < time {
        round_trip(client, key).await?;
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

async fn round_trip(client: &Client, key: &str) -> anyhow::Result<()> {
    let ciphertext = client
        .encrypt(v1::EncryptRequest {
            key_id: key.to_owned(),
            plaintext: PLAINTEXT.into(),
            ..Default::default()
        })
        .await?
        .ciphertext;
    ensure!(
        client.decrypt(v1::DecryptRequest { ciphertext, ..Default::default() }).await?.plaintext
            == PLAINTEXT,
        "Decrypt returned the wrong plaintext"
    );
    Ok(())
}
