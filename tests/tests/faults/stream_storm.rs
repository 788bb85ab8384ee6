//! A million calls over streams, about one in a hundred cancelled, while nodes are killed: each
//! call completes once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use twinkeep_client::{Client, Error, v1};
use twinkeep_tests::Cluster;

/// The total number of calls.
const CALLS: u64 = 1_000_000;
/// Calls in flight: a node's limit for one stream.
const CALLERS: u64 = 256;
/// One call in this many is cancelled at a random moment in its first two milliseconds. Half of
/// those complete first.
const CANCELLED_ONE_IN: u32 = 50;
/// Deadline of a call: longer than a failover takes on a busy machine.
const CALL_LIMIT: Duration = Duration::from_secs(20);

/// The counts of call outcomes.
#[derive(Default)]
struct Outcomes {
    begun: AtomicU64,
    served: AtomicU64,
    cancelled: AtomicU64,
    failed: AtomicU64,
}

impl Outcomes {
    fn sum(&self) -> u64 {
        [&self.served, &self.cancelled, &self.failed]
            .map(|count| count.load(Ordering::Relaxed))
            .iter()
            .sum()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_each_of_a_million_calls_completes_once_while_nodes_are_killed() -> anyhow::Result<()>
{
    let cluster = Cluster::start().await?;
    // The client starts with one node and discovers the rest, so that nearly all calls share one
    // stream.
    let client = cluster.client("app")?.with_deadline(CALL_LIMIT);
    let key_id = cluster.first_key()?;
    let outcomes = Arc::new(Outcomes::default());
    let began = Instant::now();
    let callers: Vec<_> = (0..CALLERS)
        .map(|seed| tokio::spawn(call(client.clone(), key_id.clone(), seed, Arc::clone(&outcomes))))
        .collect();

    let mut memory = Vec::new();
    let mut killed = 0;
    let mut killings = [20, 45, 70].into_iter().peekable();
    while outcomes.sum() < CALLS && !callers.iter().all(tokio::task::JoinHandle::is_finished) {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let done = outcomes.sum() * 100 / CALLS;
        if killings.next_if(|at| done >= *at).is_some() {
            let node = cluster.data_nodes().nth(killed).context("a node to kill")?;
            cluster.kill([node])?;
            killed += 1;
            tokio::time::sleep(Duration::from_millis(500)).await;
            tokio::task::block_in_place(|| cluster.start_all())?;
        }
        memory.push((done, own_memory_kib()?));
    }
    for caller in callers {
        caller.await??;
    }

    let [begun, served, cancelled, failed] =
        [&outcomes.begun, &outcomes.served, &outcomes.cancelled, &outcomes.failed]
            .map(|count| count.load(Ordering::Relaxed));
    let rate = CALLS as f64 / began.elapsed().as_secs_f64();
    println!(
        "{begun} calls, {killed} nodes killed: {served} served, {cancelled} cancelled, {failed} \
         failed with a typed error; {rate:.0}/s"
    );
    ensure!(
        begun == CALLS && served + cancelled + failed == CALLS,
        "a call completed twice or never"
    );
    ensure!(killed == 3, "{killed} nodes were killed");
    // Killing a node fails no call: another node serves it.
    ensure!(failed == 0, "{failed} calls failed");
    let expected = CALLS / u64::from(CANCELLED_ONE_IN);
    ensure!(
        (expected / 20..=expected * 2).contains(&cancelled),
        "{cancelled} calls were cancelled"
    );

    let mean = |range: std::ops::Range<u64>| {
        let some: Vec<_> =
            memory.iter().filter(|(done, _)| range.contains(done)).map(|(_, kib)| *kib).collect();
        some.iter().sum::<u64>() / (some.len() as u64).max(1)
    };
    let (early, late) = (mean(10..30), mean(80..101));
    println!("memory of the client: {early} KiB early, {late} KiB late");
    for node in cluster.data_nodes() {
        let pid = cluster.pid(node).context("the node runs")?;
        println!("memory of {}: {} KiB", node.name, memory_kib(&pid.as_raw_nonzero().to_string())?);
    }
    ensure!(late < early + early / 4 + 8 * 1024, "the client's memory grows");
    Ok(())
}

async fn call(
    client: Client,
    key_id: String,
    seed: u64,
    outcomes: Arc<Outcomes>,
) -> Result<(), Error> {
    let mut random = StdRng::seed_from_u64(seed);
    let request = v1::EncryptRequest { key_id, plaintext: "storm".into(), ..Default::default() };
    while outcomes.begun.fetch_add(1, Ordering::Relaxed) < CALLS {
        let calling = client.encrypt(request.clone());
        let end = if random.random_range(0..CANCELLED_ONE_IN) == 0 {
            let patience = Duration::from_micros(random.random_range(0..2000));
            match tokio::time::timeout(patience, calling).await {
                Ok(result) => result,
                Err(_) => {
                    outcomes.cancelled.fetch_add(1, Ordering::Relaxed);
                    continue;
                }
            }
        } else {
            calling.await
        };
        match end {
            Ok(_) => outcomes.served.fetch_add(1, Ordering::Relaxed),
            Err(error) => {
                eprintln!("failed: {error}");
                outcomes.failed.fetch_add(1, Ordering::Relaxed)
            }
        };
    }
    outcomes.begun.fetch_sub(1, Ordering::Relaxed);
    Ok(())
}

fn own_memory_kib() -> anyhow::Result<u64> {
    memory_kib("self")
}

/// Returns the resident memory of a process.
fn memory_kib(process: &str) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let number = line.and_then(|line| line.split_whitespace().next());
    Ok(number.context("no VmRSS")?.parse()?)
}
