//! Observes a node's erasures, through its log and its metrics.

use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::sleep;
use twinkeep_tests::{Node, prometheus};

use crate::servers::cluster::Nodes;

const REWRITTEN_BYTES: &str = "twinkeep_storage_erasure_rewritten_bytes_total";
/// What a node logs at the end of each erasure.
const FINISHED: &str = "deleted key material was removed from this node's files";
/// The documented deadline.
const ERASURE_MAX: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the KiB that the node's erasures have rewritten so far.
pub(super) fn rewritten_kib(node: &Node) -> anyhow::Result<f64> {
    let page = prometheus::get(node.metrics_address, "/metrics")?;
    let samples = page.lines().filter(|line| line.starts_with(REWRITTEN_BYTES));
    let values = samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    Ok(values.sum::<f64>() / 1024.0)
}

/// Waits until the node has finished at least `wanted` erasures, and returns their number.
pub(super) async fn until_finished(
    nodes: &Nodes,
    node: &Node,
    wanted: usize,
) -> anyhow::Result<usize> {
    let began = Instant::now();
    loop {
        let finished = nodes.cluster().messages(node).matches(FINISHED).count();
        if finished >= wanted {
            return Ok(finished);
        }
        ensure!(began.elapsed() < ERASURE_MAX, "node {} does not finish its erasure", node.name);
        sleep(POLL_INTERVAL).await;
    }
}
