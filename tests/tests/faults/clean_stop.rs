//! A node that stops cleanly returns its freshness lease.

use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::{Signal, kill_process};
use twinkeep_client::v1;
use twinkeep_tests::{Cluster, create_fail_closed, eventually};

/// Otherwise a disable would wait out the stopped node's lease, and every rolling restart would
/// stall it.
#[tokio::test(flavor = "multi_thread")]
async fn revocation_after_a_clean_stop_does_not_wait_out_the_lease() -> anyhow::Result<()> {
    let cluster =
        Cluster::start_with(&["--topology", "1+1+1", "--freshness-lease", "50000ms"]).await?;
    let key_id = create_fail_closed(&cluster.client("app")?, cluster.new_key()?).await?;
    // A leader can return its lease only to its successor.
    let leader = cluster.until_mode(v1::ReplicationMode::Sync).await?;
    kill_process(cluster.pid(leader).context("the leader has exited")?, Signal::TERM)?;
    eventually(|| cluster.pid(leader).is_none().then_some(()).context("still running"))?;

    let other = cluster.data_nodes().find(|node| node.name != leader.name).context("no node")?;
    let client = cluster.client_at("app", other)?.with_deadline(Duration::from_secs(20));
    let disable = |key_id| v1::DisableKeyRequest { key_id, ..Default::default() };
    let response = client.disable_key(disable(key_id)).await?;
    ensure!(response.effective_everywhere, "{:?}", response.pending_in);
    // The node has given up its grace periods too.
    let response = client.disable_key(disable(cluster.first_key()?)).await?;
    ensure!(response.effective_everywhere, "{:?}", response.pending_in);
    Ok(())
}
