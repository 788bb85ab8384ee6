//! Checks the membership entries of an `AppendEntries` request before Raft sees them, because a
//! membership takes effect as soon as it is appended (ADR 95).

use openraft::raft::AppendEntriesRequest;
use tonic::Status;
use twinkeep_core::state::Fault;
use twinkeep_core::topology::NodeRole;

use super::server::PeerServer;
use crate::codec::Applied;
use crate::membership::Rule;
use crate::observe::observe;
use crate::types::{LeaderId, LogId, Membership, Payload, TypeConfig};

/// What happens to a membership entry.
enum Verdict {
    Accept,
    /// This node must first apply earlier entries. The leader will send the entry again.
    Defer,
    /// No committed approval covers the entry.
    Refuse,
}

impl PeerServer {
    /// Truncates a request before the first membership that this node does not accept, and returns
    /// whether it did. The leader learns how many entries were accepted and sends the rest again.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` for the rest of its term, once a witness has sent a membership without
    /// an approval. Its heartbeats would otherwise keep the data nodes from electing another
    /// leader.
    pub(super) fn check_memberships(
        &self,
        request: &mut AppendEntriesRequest<TypeConfig>,
    ) -> Result<bool, Status> {
        let leader = request.vote.leader_id;
        if *self.unapproved_from.lock() == Some(leader) && self.is_witness(leader.node_id) {
            return Err(Status::permission_denied("this leader sent an unapproved membership"));
        }
        for (at, entry) in request.entries.iter().enumerate() {
            let Payload::Membership(members) = &entry.payload else { continue };
            let verdict = self.judge(entry.log_id, members, request.leader_commit);
            match verdict.map_err(|error| unreadable(&error))? {
                Verdict::Accept => continue,
                Verdict::Defer => {}
                Verdict::Refuse => self.note_unapproved(leader, entry.log_id.index),
            }
            request.entries.truncate(at);
            return Ok(true);
        }
        Ok(false)
    }

    fn judge(
        &self,
        id: LogId,
        proposed: &Membership,
        committed: Option<LogId>,
    ) -> Result<Verdict, Fault> {
        let (rule, applied) = self.rule_and_applied()?;
        let applied_index = applied.last_log_id.map(|id| id.index);
        // A new leader resends old entries. Raft ignores those that are already committed here.
        if Some(id.index) <= applied_index {
            return Ok(Verdict::Accept);
        }
        // The approval, the previous step or a new cluster version may be among these entries.
        if applied_index < committed.map(|id| id.index).min(id.index.checked_sub(1)) {
            return Ok(Verdict::Defer);
        }
        let applied = applied.membership.membership();
        if rule.is_enforced() {
            let is_approved = rule.approves(id.leader_id, applied, proposed);
            return Ok(if is_approved { Verdict::Accept } else { Verdict::Refuse });
        }
        // The effective membership may never be committed, and the next one then follows from the
        // applied one.
        let effective =
            observe(&self.shared.raft, |metrics| metrics.membership_config.membership().clone());
        let present = [applied.clone(), effective];
        let Some(node) = self.shared.roster.unrecorded(id.index, proposed, &present) else {
            return Ok(Verdict::Accept);
        };
        tracing::debug!(node, id.index, "a membership names a node that is not recorded here");
        Ok(Verdict::Defer)
    }

    /// Reads the rule and the applied position from one view of the state.
    fn rule_and_applied(&self) -> Result<(Rule, Applied), Fault> {
        self.shared.state.view(|state| {
            let applied = state.applied()?.map(|marker| Applied::decode(&marker.meta)).transpose();
            let applied =
                applied.map_err(|e| Fault::caused("the applied position is damaged", e))?;
            Ok((Rule::read(state)?, applied.unwrap_or_default()))
        })
    }

    /// Remembers the leader, and logs once although it may keep resending the entry.
    fn note_unapproved(&self, leader: LeaderId, index: u64) {
        if self.unapproved_from.lock().replace(leader) != Some(leader) {
            tracing::error!(
                peer = leader.node_id,
                term = leader.term,
                index,
                "refused a membership change without a signed approval; the peer may be \
                 compromised"
            );
        }
    }

    fn is_witness(&self, node: u64) -> bool {
        self.shared.roster.active(node).is_some_and(|record| record.role == NodeRole::Witness)
    }
}

fn unreadable(error: &Fault) -> Status {
    tracing::error!(%error, "the applied membership cannot be read");
    Status::internal("the applied membership cannot be read")
}
