//! Records the approval of a change of the Raft membership.

use twinkeep_core::id::{NodeId, Revision};
use twinkeep_core::membership::{MembershipApproval, MembershipRecord};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{NodeRecord, Record};

use super::{Apply, Stop, next_revision};

impl Apply<'_> {
    pub(super) fn approve_membership(
        &mut self,
        approval: MembershipApproval,
        expected: Option<Revision>,
    ) -> Result<Applied, Stop> {
        let found = MembershipRecord::load(self.state, &())?.map(|record| record.revision);
        if found != expected {
            return Err(Refusal::RevisionMismatch { expected, found }.into());
        }
        // Only operators admit nodes. A removed node keeps its record, and leaves in a later
        // change.
        for node in approval.target.nodes.keys() {
            let node = NodeId::new(*node).map_err(|_| Refusal::Malformed)?;
            NodeRecord::load(self.state, &node)?.ok_or(Refusal::NoNode(node))?;
        }
        let revision = found.map_or(Ok(Revision::FIRST), next_revision)?;
        MembershipRecord { approval: Some(approval), revision }.store(self.state);
        Ok(Applied::Cluster)
    }
}
