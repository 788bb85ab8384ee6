//! Cryptographic calls through the client library while a node's disk stalls.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::join3;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};
use twinkeep_client::{Client, v1};
use twinkeep_testkit::crashfs::{CrashFs, DiskFaults};
use twinkeep_tests::{Cluster, Node};

/// Longest wait for a client to use a node again.
const RETURN_MAX: Duration = Duration::from_secs(60);

/// A node's data directory on the testbed's FUSE file system.
pub(crate) struct TestDisk<'a> {
    cluster: &'a Cluster,
    node: &'a Node,
    files: CrashFs,
}

impl<'a> TestDisk<'a> {
    /// Restarts a node on a copy of its data directory.
    pub(crate) fn of(cluster: &'a Cluster, node: &'a Node) -> anyhow::Result<Self> {
        cluster.kill([node])?;
        let data = cluster.data(node);
        let original = data.with_extension("original");
        fs::rename(&data, &original)?;
        fs::create_dir(&data)?;
        let disk = Self { cluster, node, files: CrashFs::mount_on(&data)? };
        copy(&original, &data)?;
        cluster.start_all()?;
        Ok(disk)
    }

    pub(crate) fn block(&self, syncs_hang: bool) {
        self.files.set_faults(DiskFaults { syncs_hang, ..DiskFaults::default() });
    }
}

impl Drop for TestDisk<'_> {
    fn drop(&mut self) {
        // The node must exit before the unmount, and cannot while a sync hangs.
        self.block(false);
        let _ = self.cluster.kill([self.node]);
    }
}

/// Copies directories and files with their modes, and skips sockets.
fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            fs::create_dir(&target)?;
            copy(&entry.path(), &target)?;
        } else if kind.is_file() {
            fs::write(&target, fs::read(entry.path())?)?;
            fs::set_permissions(&target, entry.metadata()?.permissions())?;
        }
    }
    Ok(fs::set_permissions(to, fs::metadata(from)?.permissions())?)
}

fn has_fuse() -> bool {
    let Err(error) = CrashFs::mount() else { return true };
    println!("skipped: disk stalls need FUSE (install fuse3 and allow /dev/fuse): {error}");
    false
}

#[derive(Debug, Clone, Copy)]
enum Operation {
    Sign,
    Encrypt,
    EncryptBatch,
}

#[derive(Clone)]
struct Keys {
    symmetric: String,
    signing: String,
}

impl Keys {
    async fn create(cluster: &Cluster) -> anyhow::Result<Self> {
        let (spec, usage) = (v1::KeySpec::EcP256.into(), v1::KeyUsage::SignVerify.into());
        let request = v1::CreateKeyRequest { spec, usage, ..cluster.new_key()? };
        let key = cluster.client("app")?.create_key(request).await?.key.context("no key")?;
        cluster.until_caught_up().await?;
        Ok(Self { symmetric: cluster.first_key()?, signing: key.key_id })
    }

    async fn call(&self, client: &Client, operation: Operation) -> anyhow::Result<()> {
        let (key_id, plaintext) = (self.symmetric.clone(), vec![7_u8; 1024].into());
        let encrypt = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
        match operation {
            Operation::Sign => {
                let (key_id, message) = (self.signing.clone(), encrypt.plaintext);
                client.sign(v1::SignRequest { key_id, message, ..Default::default() }).await?;
            }
            Operation::Encrypt => {
                client.encrypt(encrypt).await?;
            }
            Operation::EncryptBatch => {
                let batch = v1::EncryptBatchRequest { items: vec![encrypt; 8], min_state_index: 0 };
                let results = client.encrypt_batch(batch).await?.results;
                let is_ok = |item: &v1::EncryptResult| {
                    matches!(item.result, Some(v1::encrypt_result::Result::Ok(_)))
                };
                ensure!(results.iter().all(is_ok), "an item failed");
            }
        }
        Ok(())
    }
}

/// Returns a new client in a zone that hedges no earlier than `hedge_floor`.
fn client_in(cluster: &Cluster, zone: &str, hedge_floor: Duration) -> anyhow::Result<Client> {
    let file = |name: &str| cluster.path("callers").join(name);
    let mut builder = Client::builder()
        .root_file(file("endpoint-root.pem"))
        .identity_files(file("app.pem"), file("app.key"))
        .zone(zone)
        .follow_topology(false)
        .hedge_floor(hedge_floor);
    for node in cluster.data_nodes() {
        builder = builder.endpoint_in(&node.zone, node.client_address.to_string());
    }
    Ok(builder.build()?.with_deadline(Duration::from_secs(20)))
}

/// Returns how many attempts a node has served; only exact while no call is in flight.
fn served_by(client: &Client, node: &Node) -> u64 {
    let (nodes, address) = (client.activity().nodes, node.client_address.to_string());
    let found = nodes.iter().find(|activity| activity.address == address);
    found.map_or(0, |activity| activity.attempts.saturating_sub(activity.failures))
}

/// A call must leave a blocked disk without a hedge. Otherwise it waits for the hedge delay, or for
/// the disk if the retry budget is empty.
#[tokio::test(flavor = "multi_thread")]
async fn calls_leave_a_blocked_disk_without_a_hedge_and_return_afterwards() -> anyhow::Result<()> {
    if !has_fuse() {
        return Ok(());
    }
    let cluster = Cluster::small().await?;
    let keys = Keys::create(&cluster).await?;
    let leader = cluster.until_mode(v1::ReplicationMode::Sync).await?;
    let node = cluster.data_nodes().find(|node| node.name != leader.name).context("no follower")?;
    let disk = TestDisk::of(&cluster, node)?;
    let new_client = || client_in(&cluster, &node.zone, Duration::from_millis(500));

    disk.block(true);
    let mut client = new_client()?;
    // Sign goes first: its record finds the disk blocked.
    for operation in [Operation::Sign, Operation::Encrypt, Operation::EncryptBatch] {
        // A busy machine can slow the other node too, and then a hedge is the right remedy.
        let mut tries = 0;
        loop {
            client = new_client()?;
            keys.call(&client, operation).await?;
            if client.activity().nodes.iter().all(|activity| activity.hedges == 0) {
                break;
            }
            tries += 1;
            ensure!(tries < 6, "{operation:?} always needed a hedge");
        }
        ensure!((served_by(&client, node), served_by(&client, leader)) == (0, 1), "{operation:?}");
    }

    // A client that knows only this node waits for the disk.
    disk.files
        .set_faults(DiskFaults { sync_takes: Duration::from_millis(100), ..DiskFaults::default() });
    let alone = cluster.client_at("app", node)?.with_deadline(RETURN_MAX);
    keys.call(&alone, Operation::Sign).await?;

    disk.block(false);
    let unblocked = Instant::now();
    while served_by(&client, node) == 0 {
        ensure!(unblocked.elapsed() < RETURN_MAX, "the client does not return to {}", node.name);
        keys.call(&client, Operation::Sign).await?;
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Calls at a fixed rate for ten seconds. Prints the latencies, which count from each call's
/// scheduled time, and returns the number of failures.
async fn measure(keys: &Keys, client: &Client, operation: Operation, per_second: u32) -> usize {
    let (mut calls, mut ticks) = (JoinSet::new(), interval(Duration::from_secs(1) / per_second));
    for _ in 0..10 * per_second {
        let (due, keys, client) = (ticks.tick().await, keys.clone(), client.clone());
        calls.spawn(async move {
            let failed = keys.call(&client, operation).await.is_err();
            (due.elapsed(), failed)
        });
    }
    let mut calls = calls.join_all().await;
    calls.sort_unstable();
    let [p99, p999, max] =
        [990, 999, 1000].map(|permille| calls[(calls.len() - 1) * permille / 1000].0.as_millis());
    let (all, failures) = (calls.len(), calls.iter().filter(|(_, failed)| *failed).count());
    println!(
        "  {operation:?}: p99 {p99} ms, p99.9 {p999} ms, max {max} ms, {failures} of {all} failed"
    );
    failures
}

/// Blocks the disks for 250 ms of every second.
async fn stall(disks: &[TestDisk<'_>]) {
    for _ in 0..10 {
        sleep(Duration::from_millis(750)).await;
        disks.iter().for_each(|disk| disk.block(true));
        sleep(Duration::from_millis(250)).await;
        disks.iter().for_each(|disk| disk.block(false));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "prints latencies, and so must run alone: run `make test-full`"]
async fn no_call_fails_in_a_zone_loss_with_disk_stalls() -> anyhow::Result<()> {
    if !has_fuse() {
        return Ok(());
    }
    let cluster = Cluster::start().await?;
    let keys = Keys::create(&cluster).await?;
    let disks = cluster.zone("a").map(|node| TestDisk::of(&cluster, node));
    let disks = disks.collect::<anyhow::Result<Vec<_>>>()?;
    cluster.until_mode(v1::ReplicationMode::Sync).await?;
    cluster.kill(cluster.zone("b"))?;
    cluster.until_mode(v1::ReplicationMode::Degraded).await?;

    let mut failures = 0;
    for (case, stalled, hedge_floor) in [
        ("no disk stalls", 0, Duration::ZERO),
        ("one disk stalls", 1, Duration::ZERO),
        ("one disk stalls, and no hedges, as with an empty retry budget", 1, Duration::MAX),
        ("both disks stall together", 2, Duration::ZERO),
    ] {
        println!("{case}");
        let client = client_in(&cluster, "a", hedge_floor)?;
        // Opens the connections, and finds that zone b is lost.
        for _ in 0..200 {
            keys.call(&client, Operation::Encrypt).await?;
        }
        let load = join3(
            measure(&keys, &client, Operation::Encrypt, 400),
            measure(&keys, &client, Operation::Sign, 100),
            measure(&keys, &client, Operation::EncryptBatch, 20),
        );
        let ((encrypt, sign, batch), ()) = tokio::join!(load, stall(&disks[..stalled]));
        failures += encrypt + sign + batch;
    }
    ensure!(failures == 0, "{failures} calls failed");
    Ok(())
}
