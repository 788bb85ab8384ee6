//! Checks that the keys created during a zone loss work on every data node.

use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use twinkeep_client::Client;

use super::load::{self, CreatedKey};
use super::up;
use crate::layout::{DevNode, Layout};

/// Keys that are checked concurrently.
const CONCURRENCY: usize = 16;
/// The deadline for checking one key. It includes the time that a restarted node needs to catch up.
const CHECK_DEADLINE: Duration = Duration::from_secs(5);

/// Uses every key that was acknowledged on every data node; returns those that do not work, with
/// the reason.
pub(crate) async fn lost_keys(
    layout: &Layout,
    keys: &[&CreatedKey],
) -> anyhow::Result<Vec<String>> {
    let mut lost = Vec::new();
    for (node, client) in each_node(layout)? {
        let client = client.with_deadline(CHECK_DEADLINE);
        // A node that has not applied all of it yet waits until it has.
        client
            .require_state_index(keys.iter().map(|created| created.state_index).max().unwrap_or(0));
        let looks = stream::iter(keys).map(|created| {
            let client = &client;
            async move { (&created.key_id, load::verify_key(client, created).await.err()) }
        });
        let mut looks = looks.buffer_unordered(CONCURRENCY);
        while let Some((key_id, error)) = looks.next().await {
            lost.extend(error.map(|error| format!("{key_id} at node {}: {error:#}", node.name)));
        }
    }
    Ok(lost)
}

/// Returns each data node with a client that calls only that node.
pub(crate) fn each_node(layout: &Layout) -> anyhow::Result<Vec<(&DevNode, Client)>> {
    let nodes = layout.nodes().iter().filter(|node| !node.witness);
    nodes.map(|node| Ok((node, up::client_of(layout, up::CALLER, [node], &node.zone)?))).collect()
}
