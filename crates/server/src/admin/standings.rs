//! Promotes, demotes and removes nodes, and waits until the Raft membership has followed.

use std::sync::Arc;
use std::time::Instant;

use twinkeep_core::id::{Epoch, NodeId};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Outcome, Refusal};
use twinkeep_core::record::{NodeRecord, Record as _};
use twinkeep_core::topology::Standing;
use twinkeep_pipeline::ports::{ClusterError, Committed, ControlError, ControlPlane as _};
use twinkeep_state::command::{Command, StandingChange};

use crate::ports::control::Control;

/// The membership changes of one call.
pub(crate) struct Standings {
    pub(crate) me: NodeId,
    pub(crate) control: Arc<Control>,
    pub(crate) epoch: Epoch,
    pub(crate) actor: CallerName,
    pub(crate) deadline: Instant,
}

impl Standings {
    /// Changes the nodes' membership state, and waits until the Raft membership matches.
    pub(crate) async fn set(
        &self,
        nodes: &[NodeId],
        to: Standing,
    ) -> Result<Committed, ClusterError> {
        let Self { me, control, epoch, actor, deadline } = self;
        let changes = nodes.iter().map(|node| {
            Ok(StandingChange { node: *node, to, expected: record(control, *node)?.revision })
        });
        let changes = changes.collect::<Result<_, ClusterError>>()?;
        let (applied, reached) =
            control.command(*epoch, actor, Command::SetStandings { changes }, *deadline).await?;
        // A removed node receives no more log entries. It is no longer a voter by now.
        if to != Standing::Removed || !nodes.contains(me) {
            control.wait_applied(reached.index, *deadline).await?;
            let followed = control.node().wait_membership_reconciled((*deadline).into()).await;
            followed.map_err(|_| ControlError::Unknown)?;
        }
        Ok(Committed { outcome: Outcome::Applied(applied), reached })
    }

    /// Removes a node that has passed the checks of [`super::removal`].
    pub(crate) async fn remove(self, node: NodeId) -> Result<Committed, ClusterError> {
        let members = self.control.node().status().members;
        let voters = members.iter().filter(|member| member.is_voter);
        let voters: Vec<_> = voters.map(|member| member.node).collect();
        if voters.contains(&node.get()) && (voters.len() == 2 || node == self.me) {
            // A removed node exits before the change of voters is complete. So it could neither
            // give the second of two votes, nor tell its caller when quorums no longer count it.
            self.set(&[node], Standing::Learner).await?;
        }
        self.set(&[node], Standing::Removed).await
    }
}

/// Returns the record of a node that is not removed.
pub(crate) fn record(control: &Control, node: NodeId) -> Result<NodeRecord, ClusterError> {
    let record = NodeRecord::load(&*control.view(), &node).map_err(ControlError::Fault)?;
    record
        .filter(|record| record.standing != Standing::Removed)
        .ok_or(ClusterError::Refused(Refusal::NoNode(node)))
}
