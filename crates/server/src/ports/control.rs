//! Implements the control plane over Raft: reads of the replicated state, and proposals.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use twinkeep_core::id::{Epoch, NodeId};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Outcome, Refusal};
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::state::{Fault, Read, RowMark};
use twinkeep_core::topology::NodeRole;
use twinkeep_pipeline::ports::{
    ClusterError, Committed, ControlError, ControlPlane, Freshness, Laggard, Leader, Reached,
    ReplicationStatus,
};
use twinkeep_raft::{CommandResult, Node, ProposalQueue, ProposeError, QueueError, WAITING_MAX};
use twinkeep_state::command::{Command, Proposal};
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

    /// Tells whether the process is about to exit.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Returns this node's proposal queue.
    pub(crate) fn queue(&self) -> &ProposalQueue {
        &self.queue
    }

    /// Returns the Raft node.
    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// Proposes a caller's command, for the epoch in which the caller was checked.
    pub(crate) async fn command(
        &self,
        epoch: Epoch,
        actor: &CallerName,
        command: Command,
        deadline: Instant,
    ) -> Result<(Applied, Reached), ClusterError> {
        let proposal = Proposal::new(Some(actor.clone()), command);
        let committed = self.propose_in(epoch, proposal, deadline).await?;
        match committed.outcome {
            Outcome::Applied(applied) => Ok((applied, committed.reached)),
            Outcome::Refused(refusal) => Err(refusal.into()),
        }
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
        applied.is_initialized.then(|| ReplicationStatus {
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

    fn keep_serving_left(&self) -> std::time::Duration {
        self.node.keep_serving_left()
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
            synced_index: laggard.synced_index,
            has_stopped: laggard.has_stopped,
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
        let epoch = self.epoch()?;
        match self.propose_in(epoch, proposal.clone(), deadline).await {
            Err(ControlError::EpochChanged) => {
                let epoch = self.epoch()?;
                self.propose_in(epoch, proposal, deadline).await
            }
            result => result,
        }
    }

    async fn propose_in(
        &self,
        epoch: Epoch,
        proposal: Proposal,
        deadline: Instant,
    ) -> Result<Committed, ControlError> {
        if self.stopping.load(Ordering::Relaxed) {
            return Err(ControlError::Stopping);
        }
        let needed = proposal.min_version();
        let cluster = ClusterRecord::load(&self.state.latest(), &())?;
        let (present, current) = cluster.map(|cluster| (cluster.version, cluster.epoch)).unzip();
        if let Some(present) = present.filter(|present| *present < needed) {
            let outcome = Outcome::Refused(Refusal::VersionTooLow { present, needed });
            return Ok(Committed {
                outcome,
                reached: Reached { index: self.applied_index(), durability: None },
            });
        }
        // `apply` would refuse an outdated record too, but only once it is in the log.
        let is_outdated = current.is_some_and(|current| current != epoch)
            || has_outdated_record(&proposal.command, epoch);
        let result = match is_outdated {
            true => Err(QueueError::EpochChanged),
            false => self.queue.propose_in(epoch, proposal, deadline.into()).await,
        };
        if may_be_a_switch(&result) {
            // The next attempt then starts from the new keys.
            self.catch_up(deadline).await?;
            if self.epoch()? > Epoch::FIRST {
                return Err(ControlError::EpochChanged);
            }
        }
        let CommandResult { outcome, index, durability } = result.map_err(control_error)?;
        Ok(Committed { outcome, reached: Reached { index, durability } })
    }
}

fn has_outdated_record(command: &Command, epoch: Epoch) -> bool {
    epoch > Epoch::FIRST
        && command.sealed().iter().any(|record| record.blob.epoch() != Some(epoch.get()))
}

/// Tells whether a command changed nothing, for a reason that a switch of the root key explains.
/// The leader may have applied the switch before or after this node.
fn may_be_a_switch(result: &Result<CommandResult, QueueError>) -> bool {
    matches!(
        result.as_ref().map(|done| &done.outcome),
        Ok(Outcome::Refused(Refusal::EpochChanged | Refusal::Unsigned))
            | Err(QueueError::EpochChanged | QueueError::Propose(ProposeError::Refused(_)))
    )
}

fn control_error(error: QueueError) -> ControlError {
    match error {
        QueueError::Sealed => ControlError::Sealed,
        QueueError::EpochChanged => ControlError::EpochChanged,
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
