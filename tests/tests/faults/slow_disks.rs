//! With every sync delayed and default timing, a cluster under load keeps its leader, fails no
//! call, and elects in time after it loses the leader and after all nodes restart.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::sleep;
use twinkeep_client::{Client, v1};
use twinkeep_testkit::tier;
use twinkeep_tests::{Cluster, Node, until};

use crate::health::delay_syncs;
use crate::upgrade::{decrypt, read, write};

const WRITERS_PER_NODE: usize = 3;
/// How long the load runs after a fault. It begins a third of that before the fault.
const STEADY: Duration = Duration::from_secs(12);
const CALL_MAX: Duration = Duration::from_secs(30);
/// Longest time until a node campaigns. A node syncs dozens of times while it opens its databases.
const CAMPAIGN_MAX: Duration = Duration::from_secs(180);
const CAMPAIGNS: &str = "this node hears no leader and campaigns";
const LEADS: &str = "this node leads";

#[tokio::test(flavor = "multi_thread")]
async fn syncs_of_200_ms_fail_no_call_and_delay_no_election() -> anyhow::Result<()> {
    check(200).await
}

#[tokio::test(flavor = "multi_thread")]
async fn syncs_of_a_second_fail_no_call_and_delay_no_election() -> anyhow::Result<()> {
    check(1_000).await
}

async fn check(sync_ms: u32) -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1+1+1", "--sync-delay"]).await?;
    let leader = cluster.until_mode(v1::ReplicationMode::Sync).await?;
    let survivor = cluster.data_nodes().find(|node| node.name != leader.name).context("no peer")?;
    let term = cluster.status().await?.term;
    let delays = cluster.nodes().iter().map(|node| delay_syncs(&cluster, &node.name, sync_ms));
    let _delays = delays.collect::<anyhow::Result<Vec<_>>>()?;
    let loaded_machine = Duration::from_secs(tier::sized(3, 0));
    let limit = Duration::from_secs(1) + 6 * Duration::from_millis(sync_ms.into()) + loaded_machine;

    let mut ciphertexts = under_load(&cluster, &[leader, survivor], || Ok(())).await?;
    ensure!(cluster.status().await?.term == term, "there was an election without a fault");

    let lose_leader = || check_election(&cluster, limit, || cluster.kill([leader]));
    let created = under_load(&cluster, &[survivor], lose_leader).await;
    ciphertexts.extend(created.context("after the leader's loss")?);

    cluster.kill(cluster.nodes())?;
    block_in_place(|| check_election(&cluster, limit, || cluster.start_all()))
        .context("after the restart of all nodes")?;
    for node in cluster.data_nodes() {
        let client = client_at(&cluster, node)?;
        until(async || Ok(client.create_key(cluster.new_key()?).await?)).await?;
        try_join_all(ciphertexts.iter().map(|ciphertext| decrypt(&client, ciphertext.clone())))
            .await
            .with_context(|| node.name.clone())?;
    }
    Ok(())
}

fn client_at(cluster: &Cluster, node: &Node) -> anyhow::Result<Client> {
    Ok(cluster.client_at("app", node)?.with_deadline(CALL_MAX))
}

/// Runs overlapping writes and crypto calls on some nodes before, during and after an event. No
/// call may fail. Returns a ciphertext of each new key.
async fn under_load(
    cluster: &Cluster,
    nodes: &[&Node],
    event: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Vec<Bytes>> {
    let (running, stopped) = watch::channel(());
    let (mut writers, mut readers) = (Vec::new(), Vec::new());
    for node in nodes {
        let client = client_at(cluster, node)?;
        for _ in 0..WRITERS_PER_NODE {
            writers.push(tokio::spawn(write(client.clone(), cluster.new_key()?, stopped.clone())));
        }
        readers.push(tokio::spawn(read(client, cluster.first_key()?, stopped.clone())));
    }
    sleep(STEADY / 3).await;
    block_in_place(event)?;
    sleep(STEADY).await;
    drop(running);
    for reader in readers {
        let calls = reader.await??;
        ensure!(calls >= 4, "too little load: {calls} calls");
    }
    let mut ciphertexts = Vec::new();
    for writer in writers {
        ciphertexts.extend(writer.await??);
    }
    Ok(ciphertexts)
}

/// Causes an election, and checks the time from the first campaign until a node leads.
fn check_election(
    cluster: &Cluster,
    limit: Duration,
    cause: impl FnOnce() -> anyhow::Result<()> + Send,
) -> anyhow::Result<()> {
    let count = |text: &str| -> usize {
        cluster.nodes().iter().map(|node| cluster.messages(node).matches(text).count()).sum()
    };
    let until_more = |text: &str, before: usize, within: Duration| {
        let began = Instant::now();
        while count(text) == before {
            ensure!(began.elapsed() < within, "no node logs `{text}` within {within:?}");
            thread::sleep(Duration::from_millis(10));
        }
        Ok(began.elapsed())
    };
    let (campaigns, leaders) = (count(CAMPAIGNS), count(LEADS));
    thread::scope(|threads| {
        let cause = threads.spawn(cause);
        until_more(CAMPAIGNS, campaigns, CAMPAIGN_MAX)?;
        let took = until_more(LEADS, leaders, limit)?;
        println!("a node leads {took:?} after the first campaign");
        cause.join().expect("it does not panic")
    })
}
