//! A node that stops cleanly returns its freshness lease.

use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::{Signal, kill_process};
use tokio::sync::watch;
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

/// With default settings, a revocation would otherwise wait 30 s for each node.
#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_fails_no_revocation() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let (app, key_id) = (cluster.client("app")?, cluster.first_key()?);
    let nodes = cluster.data_nodes().map(|node| cluster.client_at("app", node));
    let nodes = nodes.collect::<anyhow::Result<Vec<_>>>()?;
    // The revocations go on while somebody counts them.
    let (count, mut counts) = watch::channel(0);
    let revoking = tokio::spawn(async move {
        while !count.is_closed() {
            let disable = v1::DisableKeyRequest { key_id: key_id.clone(), ..Default::default() };
            let response = app.with_deadline(Duration::from_secs(25)).disable_key(disable).await?;
            ensure!(response.effective_everywhere, "{:?}", response.pending_in);
            for node in &nodes {
                let encrypt = v1::EncryptRequest { key_id: key_id.clone(), ..Default::default() };
                let node = node.any_state().with_deadline(Duration::from_millis(300));
                ensure!(node.encrypt(encrypt).await.is_err(), "a node used the disabled key");
            }
            let enable = v1::EnableKeyRequest { key_id: key_id.clone(), ..Default::default() };
            app.enable_key(enable).await?;
            count.send_modify(|count| *count += 1);
        }
        Ok(())
    });
    // The second revocation from now is the first that starts afterwards.
    let mut two_more = async || {
        let before = *counts.borrow();
        drop(counts.wait_for(|count| *count >= before + 2).await);
    };
    for node in cluster.nodes() {
        two_more().await;
        kill_process(cluster.pid(node).context("a node has exited")?, Signal::TERM)?;
        eventually(|| cluster.pid(node).is_none().then_some(()).context("still running"))?;
        two_more().await;
        cluster.start_all()?;
        cluster.until_mode(v1::ReplicationMode::Sync).await?;
    }
    drop(counts);
    revoking.await?
}
