//! Disables the keys that a drill created, and measures how long that takes to be effective.

use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use futures::future::join_all;
use twinkeep_client::{Client, v1};

use crate::cluster::load::{self, CreatedKey};
use crate::cluster::verify::each_node;
use crate::layout::Layout;

/// The description of every key that a drill makes.
pub(super) const DESCRIPTION: &str = "made by twinkeep drill";

/// The result of disabling keys one at a time.
#[derive(Debug, Default)]
pub(super) struct Disabled {
    /// The time until the response confirmed that the disable is effective everywhere; `None` if it
    /// did not.
    pub(super) took: Vec<Option<Duration>>,
    /// Calls that nodes still served with the key afterwards.
    pub(super) used_after: usize,
}

/// Disables keys sequentially, and after each response tries the key on every data node.
pub(super) async fn disable(
    layout: &Layout,
    client: &Client,
    keys: &[&CreatedKey],
) -> anyhow::Result<Disabled> {
    let nodes = each_node(layout)?;
    let mut disabled = Disabled::default();
    for created in keys {
        let sent = Instant::now();
        let request =
            v1::DisableKeyRequest { key_id: created.key_id.clone(), ..Default::default() };
        let response = client.disable_key(request).await.context("a key was not disabled")?;
        let took = sent.elapsed();
        let was_told = disabled.took.contains(&None);
        if let Some(pending) = response.pending_in.first().filter(|_| !was_told) {
            eprintln!(
                "cannot time disables because they are not effective everywhere: a node in zone \
                 {} is unreachable, or was removed within the keys' grace period; start the nodes \
                 that `twinkeep dev status` shows as down, or retry after the grace period",
                pending.zone
            );
        }
        disabled.took.push(response.effective_everywhere.then_some(took));
        let uses = nodes.iter().map(|(_, at_node)| {
            load::encrypt(at_node, &created.key_id, Bytes::from_static(b"after the answer"))
        });
        let uses = join_all(uses).await;
        disabled.used_after += uses.iter().filter(|used| used.is_ok()).count();
    }
    Ok(disabled)
}
