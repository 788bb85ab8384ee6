//! Polls every data node, and records each change of its reported state.
//!
//! Timestamps are those of the responses, so their resolution is [`POLL_INTERVAL`].

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::task::AbortHandle;
use tokio::time::{MissedTickBehavior, interval};
use twinkeep_client::{Client, v1};

use crate::cluster::up;
use crate::layout::{DevNode, Layout};

/// The pause between two polls of a node.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The deadline of one poll.
const RESPONSE_MAX: Duration = Duration::from_millis(250);

/// A node's reported state, and when it began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Observation {
    pub(super) at: Instant,
    pub(super) node: String,
    pub(super) zone: String,
    /// `None` while the node is unreachable.
    pub(super) state: Option<NodeState>,
}

/// A node's reported state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeState {
    /// Whether it takes itself for the leader.
    pub(super) leads: bool,
    /// The replication mode.
    pub(super) mode: v1::ReplicationMode,
    /// How often the mode has changed.
    pub(super) revision: u64,
}

/// The polling tasks, which stop on drop.
#[derive(Debug)]
pub(super) struct Watch {
    observations: Arc<Mutex<Vec<Observation>>>,
    tasks: Vec<AbortHandle>,
}

impl Watch {
    /// Starts polling the data nodes.
    pub(super) fn start(layout: &Layout) -> anyhow::Result<Self> {
        let mut watch = Self { observations: Arc::default(), tasks: Vec::new() };
        for node in layout.nodes().iter().filter(|node| !node.witness) {
            let client = up::client_of(layout, up::ADMIN, [node], &node.zone)?;
            let client = client.any_state().with_deadline(RESPONSE_MAX);
            let task = tokio::spawn(poll(client, node.clone(), Arc::clone(&watch.observations)));
            watch.tasks.push(task.abort_handle());
        }
        Ok(watch)
    }

    /// Returns what was seen so far, in order.
    pub(super) fn observations(&self) -> Vec<Observation> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

async fn poll(client: Client, node: DevNode, observations: Arc<Mutex<Vec<Observation>>>) {
    let mut pace = interval(POLL_INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = None;
    loop {
        pace.tick().await;
        let response = client.get_status(v1::GetStatusRequest::default()).await;
        let state = response.ok().as_ref().map(NodeState::of);
        if last != Some(state) {
            last = Some(state);
            let (name, zone) = (node.name.clone(), node.zone.clone());
            let mut observations = observations.lock().unwrap_or_else(PoisonError::into_inner);
            // The time is taken under the lock, so that they are in order.
            observations.push(Observation { at: Instant::now(), node: name, zone, state });
        }
    }
}

impl NodeState {
    fn of(status: &v1::GetStatusResponse) -> Self {
        let replication = status.replication.clone().unwrap_or_default();
        Self {
            leads: status.leader_node_id == status.node_id,
            mode: replication.mode(),
            revision: replication.revision,
        }
    }
}
