//! Both cores are saturated for a minute, by calls and by spinning threads, and leadership does not
//! change.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::time::sleep;
use twinkeep_client::v1::{self, ReplicationMode};
use twinkeep_client::{Client, Error};
use twinkeep_tests::Cluster;

/// How long the machine is kept busy.
const BUSY: Duration = Duration::from_secs(60);
/// Threads that do nothing but compute, for each core.
const SPINNERS_PER_CORE: usize = 2;
/// Calls in flight at each data node.
const CALLERS: usize = 32;
/// Enough responses to show that the load reached the nodes: about a dozen per caller. This is not
/// a speed target.
const RESPONSES_MIN: u64 = 1_500;

/// Computes until told to stop.
fn spin(stop: &AtomicBool) -> u64 {
    let mut x = 1_u64;
    while !stop.load(Ordering::Relaxed) {
        for _ in 0..1_000 {
            x = std::hint::black_box(x.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        }
    }
    x
}

/// Encrypts until told to stop. An overloaded node may refuse a call with that reason.
async fn encrypt(client: Client, key_id: String, stop: Arc<AtomicBool>, served: Arc<AtomicU64>) {
    while !stop.load(Ordering::Relaxed) {
        let request = v1::EncryptRequest {
            key_id: key_id.clone(),
            plaintext: vec![7; 1024].into(),
            ..v1::EncryptRequest::default()
        };
        let response: Result<_, Error> = client.encrypt(request).await;
        served.fetch_add(u64::from(response.is_ok()), Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_leadership_is_stable_while_both_cores_are_busy_for_a_minute() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    cluster.until_mode(ReplicationMode::Sync).await?;
    let before = cluster.status().await?;
    let key_id = cluster.first_key()?;
    let (stop, served) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let cores = std::thread::available_parallelism()?.get();
    let spinners: Vec<_> = (0..cores * SPINNERS_PER_CORE)
        .map(|_| {
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || spin(&stop))
        })
        .collect();
    let mut callers = Vec::new();
    for node in cluster.data_nodes() {
        let client = cluster.client_at("app", node)?;
        for _ in 0..CALLERS {
            let (stop, served) = (Arc::clone(&stop), Arc::clone(&served));
            callers.push(tokio::spawn(encrypt(client.clone(), key_id.clone(), stop, served)));
        }
    }
    sleep(BUSY).await;
    stop.store(true, Ordering::Relaxed);
    for caller in callers {
        caller.await?;
    }
    for spinner in spinners {
        spinner.join().map_err(|_| anyhow::anyhow!("a spinner panicked"))?;
    }
    let after = cluster.status().await.context("the cluster does not respond afterwards")?;
    let leader = (after.leader_node_id, after.term);
    ensure!(
        leader == (before.leader_node_id, before.term),
        "node {} led in term {}, now node {} in term {}",
        before.leader_node_id,
        before.term,
        after.leader_node_id,
        after.term
    );
    let mode = after.replication.context("there is no mode")?.mode();
    ensure!(mode == ReplicationMode::Sync, "{mode:?}");
    let served = served.load(Ordering::Relaxed);
    ensure!(served >= RESPONSES_MIN, "the nodes served only {served} calls");
    println!("{} s of both cores busy: {served} calls, 0 elections", BUSY.as_secs());
    Ok(())
}
