//! Finds a `cluster.zone` that no node is in. The agent then works, but prefers no zone.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use twinkeep_client::Client;

const DISCOVERY_WAIT: Duration = Duration::from_secs(2);

/// Compares the zone with those of the configured endpoints, if each endpoint has a zone.
pub(crate) fn check(zone: &str, client: &Client) -> anyhow::Result<()> {
    node_zones(client).collect::<Option<_>>().map_or(Ok(()), |known| compare(zone, known))
}

/// Warns once, after the client has had time to discover the nodes.
pub(crate) async fn warn_if_unknown(zone: String, client: Client) {
    let mut known = BTreeSet::new();
    while known.is_empty() {
        tokio::time::sleep(DISCOVERY_WAIT).await;
        known.extend(node_zones(&client).flatten());
    }
    if let Err(error) = compare(&zone, known) {
        tracing::warn!(%error, "the agent prefers no zone");
    }
}

fn node_zones(client: &Client) -> impl Iterator<Item = Option<String>> {
    client.activity().nodes.into_iter().map(|node| node.zone)
}

fn compare(zone: &str, known: BTreeSet<String>) -> anyhow::Result<()> {
    ensure!(
        known.contains(zone),
        "cluster.zone: no endpoint is in zone {zone:?}; use one of {:?}, add an endpoint in that \
         zone, or remove the key",
        Vec::from_iter(known)
    );
    Ok(())
}
