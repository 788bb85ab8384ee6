//! Heavy but healthy work makes no leader resign and no zone leave sync mode.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use futures::future::try_join_all;
use twinkeep_client::{Client, v1};
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::{Cluster, Node, prometheus};

const SECRET_BYTES: usize = 64 << 10;
/// Together 1 GiB.
const SECRETS: u64 = 16 << 10;
const WRITERS: usize = 32;
/// Only a cluster that is stuck takes this long.
const WRITE_MAX: Duration = Duration::from_secs(60);
const STEP_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
struct Load {
    written: AtomicU64,
    is_over: AtomicBool,
}

impl Load {
    /// Writes as fast as possible: first the large secrets, and then small ones.
    async fn write(self: Arc<Self>, client: Client, instance_id: String) -> anyhow::Result<()> {
        while !self.is_over.load(Relaxed) {
            let number = self.written.fetch_add(1, Relaxed);
            let value = Bytes::from(vec![7; if number < SECRETS { SECRET_BYTES } else { 16 }]);
            let (name, instance_id) = (format!("s{number}"), instance_id.clone());
            let request =
                v1::CreateSecretRequest { name, instance_id, value, ..Default::default() };
            let durability = client.create_secret(request).await?.durability();
            ensure!(durability != v1::Durability::SingleZone, "write {number} is in one zone");
            if number > SECRETS {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        Ok(())
    }
}

/// Returns the sum of the series that start with `series`.
fn metric(node: &Node, series: &str) -> f64 {
    let text = prometheus::get(node.metrics_address, "/metrics").unwrap_or_default();
    let lines = text.lines().filter(|line| line.starts_with(series));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

fn wait_for(what: &str, holds: impl Fn() -> bool) -> anyhow::Result<()> {
    let began = Instant::now();
    while !holds() {
        ensure!(began.elapsed() < STEP_MAX, "{what} takes too long");
        std::thread::sleep(Duration::from_millis(500));
    }
    println!("{what}: {:.0?}", began.elapsed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn full_load_erasure_large_snapshot_and_root_rotation() -> anyhow::Result<()> {
    let mut cluster = Cluster::small().await?.without_rate_limits()?;
    cluster.twinkeep(&["--as", "admin", "instance", "upgrade", "main", "--secrets", "250000"])?;
    let (client, instance_id) = (cluster.client("app")?, cluster.first_instance()?);
    let (client, load) = (client.with_deadline(WRITE_MAX), Arc::new(Load::default()));
    let alarms = |cluster: &Cluster| -> f64 {
        let series = ["twinkeep_raft_resignations_total", "twinkeep_raft_mode_changes_total"];
        cluster.nodes().iter().flat_map(|node| series.map(|name| metric(node, name))).sum()
    };
    cluster.until_mode(v1::ReplicationMode::Sync).await?;
    let before = alarms(&cluster);
    let writer = |_| Arc::clone(&load).write(client.clone(), instance_id.clone());
    let writers = tokio::spawn(try_join_all((0..WRITERS).map(writer)));
    wait_for("writing 1 GiB", || load.written.load(Relaxed) > SECRETS || writers.is_finished())?;

    let (name, force) = ("s0".to_owned(), true);
    let request = v1::DeleteSecretRequest { name, instance_id, force, ..Default::default() };
    client.delete_secret(request).await?;
    let has_erased = |node| metric(node, "twinkeep_raft_erased_index") > 0.0;
    wait_for("the erasure", || cluster.data_nodes().all(has_erased))?;

    cluster.add_node("b2", "b")?;
    let learner = cluster.node("b2")?;
    wait_for("the snapshot", || cluster.messages(learner).contains("a snapshot was installed"))?;
    ensure!(metric(learner, "twinkeep_storage_snapshot_bytes") > f64::from(1 << 30));

    let rotated = Ceremony::rotate_root(&cluster, "rotation").complete();
    load.is_over.store(true, Relaxed);
    writers.await??;
    rotated?;
    ensure!(alarms(&cluster) <= before, "{}", cluster.last_messages());
    Ok(())
}
