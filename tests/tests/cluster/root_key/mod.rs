//! Root rotations and operator changes. `faults/root_key.rs` kills processes during them.

mod members;
mod old_keys;
mod seals;

use anyhow::{Context as _, ensure};
use twinkeep_client::v1;
use twinkeep_tests::{Cluster, Node, eventually};

fn encrypt_sample(cluster: &Cluster) -> anyhow::Result<()> {
    eventually(|| cluster.succeeds("echo kept | twinkeep crypto encrypt --key $KEY -o sample"))
        .map(drop)
}

fn until_decrypts(cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
    let decrypt = format!("twinkeep --endpoint {} crypto decrypt sample", node.client_address);
    let plaintext = eventually(|| cluster.succeeds(&decrypt));
    ensure!(plaintext.with_context(|| cluster.messages(node))? == "kept\n");
    Ok(())
}

/// Kills a data node, and returns the option with which a ceremony proceeds without it.
async fn lose(cluster: &Cluster, node: &Node) -> anyhow::Result<String> {
    cluster.until_caught_up().await?;
    let status =
        cluster.client_at("admin", node)?.get_status(v1::GetStatusRequest::default()).await?;
    cluster.kill([node])?;
    eventually(|| cluster.create_key())?;
    Ok(format!("--without {}", status.node_id))
}
