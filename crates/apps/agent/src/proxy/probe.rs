//! Tests the path that requests take. The client's own probes use the gRPC port, so they miss a
//! wrong `proxy.node-port` or `proxy.node-name`, and a firewall in front of the HTTPS port.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use tokio::time::{sleep, timeout};
use twinkeep_client::Client;

use super::upstream::Upstream;

/// Nodes neither audit nor rate-limit `/readyz`.
const INTERVAL: Duration = Duration::from_secs(2);
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Probe {
    passes: AtomicBool,
    /// Whether a node has served a request since the last round.
    has_served: AtomicBool,
}

impl Probe {
    pub(super) fn passes(&self) -> bool {
        self.passes.load(Relaxed)
    }

    /// Counts a served request as a pass, so that a probe that waits behind busy streams does not
    /// make a working proxy unready.
    pub(super) fn request_served(&self) {
        self.has_served.store(true, Relaxed);
    }

    pub(super) async fn repeat(&self, client: &Client, upstream: &Upstream) -> Infallible {
        let mut has_warned = false;
        loop {
            let result = find_ready_node(client, upstream).await;
            let passes = self.has_served.swap(false, Relaxed) || result.is_ok();
            self.passes.store(passes, Relaxed);
            if let (Err(error), false) = (result, passes || has_warned) {
                tracing::warn!(error = format!("{error:#}"), "no node is ready on its HTTPS port");
            }
            has_warned = !passes;
            sleep(INTERVAL).await;
        }
    }
}

/// Asks one node after another, so that an idle agent keeps only one connection.
async fn find_ready_node(client: &Client, upstream: &Upstream) -> anyhow::Result<()> {
    let mut result = Err(anyhow!("no node is reachable and unsealed"));
    for node in client.activity().nodes.into_iter().filter(|node| !node.is_ejected) {
        let asking = async {
            let mut connection = upstream.connect(&(node.address.clone(), None)).await?;
            let status = connection.readiness().await?.status();
            ensure!(status.is_success(), "/readyz returned {status}");
            Ok(())
        };
        let asked = timeout(NODE_TIMEOUT, asking).await.context("no response").flatten();
        result = asked.with_context(|| format!("node {}", node.address));
        if result.is_ok() {
            break;
        }
    }
    result
}
