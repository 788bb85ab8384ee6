//! Observes a node's erasures through its metrics.

use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::sleep;
use twinkeep_client::v1;
use twinkeep_tests::{Node, prometheus};

use crate::servers::cluster::Nodes;

const REWRITTEN_BYTES: &str = "twinkeep_storage_erasure_rewritten_bytes_total";
const ERASED_INDEX: &str = "twinkeep_raft_erased_index";
/// The documented deadline.
const ERASURE_MAX: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the sum of a metric's samples.
fn sum(node: &Node, metric: &str) -> anyhow::Result<f64> {
    let page = prometheus::get(node.metrics_address, "/metrics")?;
    let samples = page.lines().filter(|line| line.starts_with(metric));
    Ok(samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
}

/// Returns the KiB that the node's erasures have rewritten since it started.
pub(super) fn rewritten_kib(node: &Node) -> anyhow::Result<f64> {
    Ok(sum(node, REWRITTEN_BYTES)? / 1024.0)
}

pub(super) async fn until_erased(node: &Node, index: u64) -> anyhow::Result<()> {
    let began = Instant::now();
    while sum(node, ERASED_INDEX)? < index as f64 {
        ensure!(began.elapsed() < ERASURE_MAX, "node {} does not finish its erasure", node.name);
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits until the node has erased the deletion at `index`, and returns [`rewritten_kib`]. Then
/// restarts the node, which ends its pause of up to two minutes before the next erasure.
pub(super) async fn finish(nodes: &Nodes, node: &Node, index: u64) -> anyhow::Result<f64> {
    until_erased(node, index).await?;
    let (rewritten, cluster) = (rewritten_kib(node)?, nodes.cluster());
    cluster.kill([node])?;
    cluster.start_all()?;
    cluster.until_mode(v1::ReplicationMode::Sync).await?;
    // A restarted node rewrites its log again, which must not count for the next deletion.
    until_erased(node, index).await?;
    Ok(rewritten)
}
