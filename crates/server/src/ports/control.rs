//! Implements the control plane over Raft: reads of the replicated state, and proposals.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use twinkeep_api::ports::{
    Committed, ControlError, ControlPlane, Freshness, Laggard, Leader, Reached, ReplicationStatus,
};
use twinkeep_core::command::Proposal;
use twinkeep_core::id::NodeId;
use twinkeep_core::outcome::{Outcome, Refusal};
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::state::{Fault, Read, RowMark};
use twinkeep_core::topology::NodeRole;
use twinkeep_raft::{CommandResult, Node, ProposalQueue, ProposeError, QueueError, WAITING_MAX};
use twinkeep_storage::StateDb;

/// The control plane of a data node.
pub(crate) struct Control {
    node: Node,
    queue: ProposalQueue,
    state: Arc<StateDb>,
    stopping: AtomicBool,
}

impl Control {
    /// Creates the control plane. Proposals go through `queue`.
    pub(crate) fn new(node: Node, queue: ProposalQueue, state: Arc<StateDb>) -> Self {
        Self { node, queue, state, stopping: AtomicBool::new(false) }
    }

    /// Refuses all further proposals, because the process is about to exit.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Returns this node's proposal queue.
    pub(crate) fn queue(&self) -> &ProposalQueue {
        &self.queue
    }

    /// Returns the Raft node.
    pub(crate) fn node(&self) -> &Node {
        &self.node
    }
}

#[tonic::async_trait]
impl ControlPlane for Control {
    fn view(&self) -> Box<dyn Read + Send + '_> {
        Box::new(self.state.latest())
    }

    fn applied_index(&self) -> u64 {
        self.node.applied_index().unwrap_or(0)
    }

    fn changed_at(&self, row: RowMark) -> u64 {
        self.node.changes().at(row)
    }

    fn shown_at(&self, row: RowMark) -> u64 {
        self.node.changes().shown_at(row)
    }

    fn usable_up_to(&self) -> u64 {
        self.node.replication().usable_up_to()
    }

    fn replication(&self) -> Option<ReplicationStatus> {
        let applied = self.node.replication().applied();
        let applied = applied.borrow();
        applied.has_modes.then(|| ReplicationStatus {
            mode: applied.mode.clone(),
            since_ms: applied.since_ms,
            revision: applied.revision.map_or(0, |revision| revision.get()),
            zone_complete_until_ms: self.node.sync_lease().map(|lease| lease.until_unix_ms),
        })
    }

    fn is_disk_confirmed(&self) -> bool {
        self.node.is_disk_confirmed()
    }

    fn freshness(&self) -> Freshness {
        match self.node.freshness() {
            twinkeep_raft::Freshness::Fresh => Freshness::Fresh,
            twinkeep_raft::Freshness::Stale { age } => Freshness::Stale { age },
        }
    }

    async fn everywhere(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Result<Vec<Laggard>, ControlError> {
        let laggards = self.node.revocation_barrier(index, deadline.into()).await;
        let laggards = laggards.map_err(|_| ControlError::Unknown)?;
        let laggard = |laggard: twinkeep_raft::Laggard| Laggard {
            node: laggard.node,
            lease_left_ms: laggard.lease_left_ms,
        };
        Ok(laggards.into_iter().map(laggard).collect())
    }

    async fn visible(&self, index: u64, deadline: Instant) -> Vec<NodeId> {
        self.node.await_visible(index, deadline.into()).await
    }

    async fn acknowledged(&self, deadline: Instant) -> Result<Reached, ControlError> {
        let (index, durability) =
            self.node.acknowledged(deadline.into()).await.map_err(|_| ControlError::Unknown)?;
        Ok(Reached { index, durability })
    }

    fn leader(&self) -> Option<Leader> {
        let leader = self.node.leader()?;
        // A leader that is about to transfer leadership names its successor, so that redirected
        // writes arrive there by the time it leads.
        let is_leaving = self.stopping.load(Ordering::Relaxed) && leader == self.node.id();
        let leader = if is_leaving { self.node.successor()? } else { leader };
        let node = NodeId::new(leader).ok()?;
        let record = self.node.roster().active(node.get())?;
        // A witness can be the leader briefly, but serves no callers.
        let serves = record.role == NodeRole::Data;
        serves.then_some(Leader { node, address: record.placement.client_address })
    }

    async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<(), ControlError> {
        let waited = self.node.wait_applied(index, deadline.into()).await;
        waited.map_err(|_| ControlError::Lagging { wanted: index, applied: self.applied_index() })
    }

    async fn catch_up(&self, deadline: Instant) -> Result<(), ControlError> {
        let index =
            self.node.read_index(deadline.into()).await.map_err(|_| ControlError::NoLeader)?;
        self.wait_applied(index, deadline).await
    }

    async fn wait_usable(&self, index: u64, deadline: Instant) -> bool {
        self.node.wait_usable(index, deadline.into()).await
    }

    async fn propose(
        &self,
        proposal: Proposal,
        deadline: Instant,
    ) -> Result<Committed, ControlError> {
        if self.stopping.load(Ordering::Relaxed) {
            return Err(ControlError::Stopping);
        }
        let needed = proposal.min_version();
        let present =
            ClusterRecord::load(&self.state.latest(), &())?.map(|cluster| cluster.version);
        if let Some(present) = present.filter(|present| *present < needed) {
            let outcome = Outcome::Refused(Refusal::VersionTooLow { present, needed });
            return Ok(Committed {
                outcome,
                reached: Reached { index: self.applied_index(), durability: None },
            });
        }
        match self.queue.propose(proposal, deadline.into()).await {
            Ok(CommandResult { outcome, index, durability }) => {
                Ok(Committed { outcome, reached: Reached { index, durability } })
            }
            Err(error) => Err(control_error(error)),
        }
    }
}

fn control_error(error: QueueError) -> ControlError {
    match error {
        QueueError::Sealed => ControlError::Sealed,
        QueueError::Busy => ControlError::Busy { waiting: WAITING_MAX },
        QueueError::Propose(ProposeError::NotLeader { .. } | ProposeError::NoLeader) => {
            ControlError::NoLeader
        }
        QueueError::Propose(ProposeError::Timeout) => ControlError::Unknown,
        // Sizes are checked earlier and this node builds the batches, so a rejection is a bug.
        error @ (QueueError::TooLarge { .. } | QueueError::Propose(ProposeError::Refused(_))) => {
            Fault::caused("a command of this node was refused", error).into()
        }
    }
}
