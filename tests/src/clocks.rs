//! Clusters whose wall clocks a test sets.

use std::fs;

use anyhow::Context as _;
use twinkeep_client::v1::ReplicationMode;

use crate::{Cluster, Node, eventually, faketime};

/// One day in seconds.
pub const DAY_S: u64 = 86_400;

/// Starts a cluster whose nodes read their clock offsets from files; `None` without libfaketime.
pub async fn start_with_clocks(arguments: &[&str]) -> anyhow::Result<Option<Cluster>> {
    if faketime().is_none() {
        println!("skipped: wrong clocks need libfaketime");
        return Ok(None);
    }
    let cluster = Cluster::start_with(arguments).await?;
    set_clocks(&cluster, cluster.nodes(), 0)?;
    restart_with_clocks(&cluster, cluster.nodes())?;
    cluster.until_mode(ReplicationMode::Sync).await?;
    eventually(|| cluster.succeeds("twinkeep doctor"))?;
    Ok(Some(cluster))
}

/// Restarts nodes with the clocks of [`set_clocks`]. Does not wait for them.
pub fn restart_with_clocks<'a>(
    cluster: &Cluster,
    nodes: impl IntoIterator<Item = &'a Node>,
) -> anyhow::Result<()> {
    let library = faketime().context("libfaketime is missing")?;
    for node in nodes {
        let variables = format!(
            "export LD_PRELOAD={} FAKETIME_TIMESTAMP_FILE=$PWD/{}/clock FAKETIME_CACHE_DURATION=1 \
             FAKETIME_DONT_FAKE_MONOTONIC=1",
            library.display(),
            node.name
        );
        cluster.restart_after(node, &variables)?;
    }
    Ok(())
}

/// Sets the nodes' clocks ahead of the real time.
pub fn set_clocks<'a>(
    cluster: &Cluster,
    nodes: impl IntoIterator<Item = &'a Node>,
    ahead_s: u64,
) -> anyhow::Result<()> {
    for node in nodes {
        let folder = cluster.path(&node.name);
        fs::write(folder.join("clock.new"), format!("+{ahead_s}\n"))?;
        fs::rename(folder.join("clock.new"), folder.join("clock"))?;
    }
    Ok(())
}
