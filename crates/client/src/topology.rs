//! Discovery of nodes, zones and the leader through `WatchTopology`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};
use tonic::Streaming;
use twinkeep_proto::v1;

use crate::client::{Client, Shared};
use crate::error::Error;
use crate::node::{HealthStatus, Node};
use crate::pool::Pool;

/// The delay before reopening the topology stream after it ends.
const BACKOFF: Duration = Duration::from_millis(500);
/// The shorter delay after the watched node is ejected.
const EJECTED_BACKOFF: Duration = Duration::from_millis(50);
/// The maximum delay while a certificate or the caller is refused; each refusal doubles the delay.
/// Until someone renews the certificate or grants a role, every client would otherwise make two
/// handshakes a second with every node.
const REFUSED_BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Spawns the task that watches the topology. It ends with the client.
pub(crate) fn follow(shared: Weak<Shared>) -> AbortHandle {
    tokio::spawn(run(shared)).abort_handle()
}

async fn run(shared: Weak<Shared>) {
    let mut backoff = BACKOFF;
    loop {
        let opened = open(&shared).await;
        backoff = match &opened {
            Some(Err(
                Error::CertificateRefused { .. } | Error::Denied(_) | Error::Unauthenticated(_),
            )) => (backoff * 2).min(REFUSED_BACKOFF_MAX),
            _ => BACKOFF,
        };
        match opened {
            Some(Ok((stream, node))) => match read(&shared, stream, &node).await {
                StopReason::Ended => {}
                // Other nodes know more than an unresponsive one, such as the next leader.
                StopReason::Ejected => backoff = EJECTED_BACKOFF,
                StopReason::ClientDropped => return,
            },
            Some(Err(error)) => tracing::debug!(%error, "cannot watch the topology"),
            None => return,
        }
        sleep(backoff).await;
    }
}

type Views = Streaming<v1::WatchTopologyResponse>;

/// Why reading the topology stream stopped.
enum StopReason {
    /// It ended or broke.
    Ended,
    /// Its node was ejected.
    Ejected,
    /// The client was dropped.
    ClientDropped,
}

/// Opens the stream; `None` if the client was dropped.
async fn open(shared: &Weak<Shared>) -> Option<Result<(Views, Arc<Node>), Error>> {
    let client = Client::new(shared.upgrade()?);
    let opened = client.watch_topology(v1::WatchTopologyRequest::default()).await;
    // Unwrap the `Answers`, which would keep the client alive.
    Some(opened.map(crate::exchange::Answers::into_inner))
}

async fn read(shared: &Weak<Shared>, mut stream: Views, node: &Node) -> StopReason {
    let Some(mut events) = shared.upgrade().map(|shared| shared.pool.events()) else {
        return StopReason::ClientDropped;
    };
    loop {
        let view = tokio::select! {
            view = stream.message() => view,
            changed = events.changed() => match changed {
                Ok(()) if node.status_at(Instant::now()) == HealthStatus::Ejected => {
                    return StopReason::Ejected;
                }
                Ok(()) => continue,
                Err(_) => return StopReason::ClientDropped,
            },
        };
        let Ok(Some(view)) = view else { return StopReason::Ended };
        let Some(shared) = shared.upgrade() else { return StopReason::ClientDropped };
        learn(&shared.pool, &view);
    }
}

/// Applies a node's view of the topology to the pool.
pub(crate) fn learn(pool: &Pool, view: &v1::WatchTopologyResponse) {
    let leader = view.endpoints.iter().find(|node| node.node_id == view.leader_node_id);
    let nodes: Vec<_> =
        view.endpoints.iter().map(|node| (node.address.clone(), node.zone.clone())).collect();
    pool.learn(&nodes, leader.map(|leader| leader.address.as_str()));
    for node in pool.nodes() {
        let mut draining = view.endpoints.iter().filter(|endpoint| endpoint.draining);
        node.set_draining(draining.any(|endpoint| endpoint.address == node.address));
    }
}
