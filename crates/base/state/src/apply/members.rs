//! Admits nodes, records them when they join, and promotes or removes them.

use std::collections::{BTreeMap, BTreeSet};

use twinkeep_core::address::{Addresses, Move};
use twinkeep_core::admission::{AdmissionOrder, Approval};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{NodeId, Revision};
use twinkeep_core::name::NodeName;
use twinkeep_core::network::{Network, members};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{Admission, ClusterRecord, NodeRecord, Record, RecoveryRecord};
use twinkeep_core::rules::{blocking_instances, moved, reserved};
use twinkeep_core::state::{Fault, Read};
use twinkeep_core::topology::{NodeNames, NodeRole, Standing, check_join, check_voters};

use super::{Apply, Stop, check_revision, next_revision, now_ms};
use crate::command::StandingChange;

impl Apply<'_> {
    pub(super) fn admit_node(
        &mut self,
        order: AdmissionOrder,
        approvals: &[Approval],
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let now = now_ms(self.state)?;
        order.check(approvals, cluster, now, self.verifier)?;
        self.check_no_ceremony()?;
        let AdmissionOrder { spki_sha256, role, zone, expires_ms, .. } = order;
        let nodes = NodeRecord::all(self.state)?;
        if nodes.iter().any(|node| node.spki_sha256 == spki_sha256) {
            return Err(Refusal::KeyJoined.into());
        }
        let open = self.drop_expired_admissions(now)?;
        if let Some(admission) = open.iter().find(|open| open.spki_sha256 == spki_sha256) {
            // The first response, with the pass, may have been lost. Only the key can use the pass,
            // so a repeated request gets the open admission with its expiry, and no second node id.
            if admission.role != role || admission.zone != zone {
                return Err(Refusal::KeyJoined.into());
            }
            return Ok(Applied::Admission(Box::new(admission.clone())));
        }
        if open.len() >= Admission::OPEN_MAX {
            let what = "open admissions".to_owned();
            return Err(Refusal::LimitReached { what, max: Admission::OPEN_MAX as u64 }.into());
        }
        let node = self.next_node_id(&nodes)?;
        let expires_ms = expires_ms.min(now.saturating_add(Admission::TTL_MAX_MS));
        let admission = Admission { spki_sha256, node, role, zone, expires_ms };
        admission.store(self.state);
        Ok(Applied::Admission(Box::new(admission)))
    }

    fn drop_expired_admissions(&mut self, now: UnixMs) -> Result<Vec<Admission>, Fault> {
        let (open, lapsed): (Vec<_>, Vec<_>) =
            Admission::all(self.state)?.into_iter().partition(|a| a.expires_ms > now);
        for admission in lapsed {
            self.state.delete(Admission::TABLE, &admission.own_row());
        }
        Ok(open)
    }

    /// Assigns the next id and stores it. The id of an expired admission is not reused.
    fn next_node_id(&mut self, nodes: &[NodeRecord]) -> Result<NodeId, Fault> {
        let given = given_node_id(self.state)?;
        let recorded = nodes.iter().map(|node| node.id).max();
        let last = recorded.max(given).ok_or_else(|| Fault::new("the cluster has no node"))?;
        let next = last.next().ok_or_else(|| Fault::new("all node ids are used up"))?;
        self.state.put(ClusterRecord::TABLE, NODE_ID_ROW, next.get().to_be_bytes().to_vec());
        Ok(next)
    }

    pub(super) fn join_node(
        &mut self,
        node: NodeRecord,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        // Asked first: a node that comes with its old key and an empty disk has no admission
        // either.
        if NodeRecord::load(self.state, &node.id)?.is_some() {
            return Err(Refusal::NodeIdTaken(node.id).into());
        }
        let Some(admission) = Admission::load(self.state, &node.spki_sha256)? else {
            return Err(Refusal::NotAdmitted.into());
        };
        let as_admitted = admission.node == node.id
            && admission.role == node.role
            && admission.zone == node.placement.zone
            && admission.expires_ms > now_ms(self.state)?
            && node.standing == Standing::Learner
            && node.incarnation == cluster.incarnation
            && node.revision == Revision::FIRST;
        if !as_admitted {
            return Err(Refusal::NotAdmitted.into());
        }
        let recorded = NodeRecord::all(self.state)?;
        let holders = blocking_instances(self.state, [&Addresses::of(&node)])?;
        if let Some(held) = reserved(&holders, &node) {
            return Err(held.into());
        }
        check_join(&recorded, node.role, &node.placement).map_err(Refusal::Misplaced)?;
        self.state.delete(Admission::TABLE, &admission.own_row());
        node.store(self.state);
        Network::refresh(self.state)?;
        Ok(Applied::Nodes(vec![node]))
    }

    pub(super) fn rename_node(
        &mut self,
        node: NodeId,
        name: NodeName,
        expected: Option<Revision>,
    ) -> Result<Applied, Stop> {
        let stored = NodeNames::load(self.state, &())?;
        let found = stored.as_ref().map(|stored| stored.revision);
        if found != expected {
            return Err(Refusal::RevisionMismatch { expected, found }.into());
        }
        let members = members(self.state)?;
        let is_member = |id: NodeId| members.iter().any(|member| member.id == id);
        if !is_member(node) {
            return Err(Refusal::NoNode(node).into());
        }
        let mut names = stored.map(|stored| stored.names).unwrap_or_default();
        names.retain(|id, other| is_member(*id) && *other != name);
        names.insert(node, name);
        let revision = found.map_or(Ok(Revision::FIRST), next_revision)?;
        NodeNames { names, revision }.store(self.state);
        Ok(Applied::Cluster)
    }

    pub(super) fn move_nodes(&mut self, moves: &[Move]) -> Result<Applied, Stop> {
        let holders = blocking_instances(self.state, moves.iter().map(|one| &one.to))?;
        let mut nodes =
            moved(&members(self.state)?, &holders, moves).map_err(|(_, refusal)| refusal)?;
        for node in &mut nodes {
            node.revision = next_revision(node.revision)?;
            node.store(self.state);
        }
        Ok(Applied::Nodes(nodes))
    }

    pub(super) fn set_standings(
        &mut self,
        changes: &[StandingChange],
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let mut nodes: BTreeMap<NodeId, NodeRecord> =
            NodeRecord::all(self.state)?.into_iter().map(|node| (node.id, node)).collect();
        let removed_ms = Some(self.removal_time()?);
        // Voters that are all in one zone, before and after, lose no tolerance by the change.
        let is_promoted =
            |id| changes.iter().any(|one| one.node == id && one.to == Standing::Voter);
        let voting =
            nodes.values().filter(|node| node.standing == Standing::Voter || is_promoted(node.id));
        let stays_in_one_zone = cluster.rules().allows_one_zone()
            && voting.map(|node| &node.placement.zone).collect::<BTreeSet<_>>().len() == 1;
        for change in changes {
            let node = nodes.get_mut(&change.node);
            let Some(node) = node.filter(|node| node.standing != Standing::Removed) else {
                return Err(Refusal::NoNode(change.node).into());
            };
            check_revision(node.revision, change.expected)?;
            node.standing = change.to;
            node.removed_ms = removed_ms.filter(|_| change.to == Standing::Removed);
            node.revision = next_revision(node.revision)?;
        }
        let voters = nodes.values().filter(|node| node.standing == Standing::Voter);
        // A witness has no keys and never leads.
        if !voters.clone().any(|node| node.role == NodeRole::Data) {
            return Err(Refusal::LastVoter.into());
        }
        let permanent = RecoveryRecord::permanent_preferred_zone(self.state, cluster)?;
        // A zone that is gone needs no majority, and the one that has it may need it still.
        let can_have_it = permanent
            .as_ref()
            .is_none_or(|zone| voters.clone().any(|node| node.placement.zone == *zone));
        if can_have_it
            && voters.clone().count() > 1
            && check_voters(voters.clone(), permanent.as_ref()).is_ok()
        {
            self.take_back_majority(cluster)?;
        } else if !stays_in_one_zone
            && let Err(misplaced) = check_voters(voters, cluster.preferred_zone.as_ref())
        {
            return Err(Refusal::Misplaced(misplaced).into());
        }
        let changed: Vec<_> =
            changes.iter().filter_map(|change| nodes.remove(&change.node)).collect();
        changed.iter().for_each(|node| node.store(self.state));
        Ok(Applied::Nodes(changed))
    }

    /// Returns the time that is kept of a removal. Revocations count the node's grace from it, so
    /// it must not be too early; and the replicated clock stands still just when the only other
    /// data node is silent.
    fn removal_time(&self) -> Result<UnixMs, Fault> {
        Ok(now_ms(self.state)?.max(self.signed_ms))
    }

    /// Takes the majority back from the zone that a recovery has lent it to, once no zone needs
    /// one.
    fn take_back_majority(&mut self, cluster: &ClusterRecord) -> Result<(), Fault> {
        let Some(recovery) = RecoveryRecord::load(self.state, &cluster.incarnation)? else {
            return Ok(());
        };
        if recovery.lends_majority {
            let (preferred_zone, revision) =
                (recovery.preferred_before.clone(), next_revision(cluster.revision)?);
            RecoveryRecord { lends_majority: false, preferred_before: None, ..recovery }
                .store(self.state);
            ClusterRecord { preferred_zone, revision, ..cluster.clone() }.store(self.state);
        }
        Ok(())
    }
}

/// The row with the highest node id that was ever assigned.
pub(crate) const NODE_ID_ROW: &[u8] = b"node-id";

/// Returns the highest node id that an admission was ever given.
pub(crate) fn given_node_id(state: &(impl Read + ?Sized)) -> Result<Option<NodeId>, Fault> {
    let Some(row) = state.get(ClusterRecord::TABLE, NODE_ID_ROW)? else { return Ok(None) };
    let bytes = row.try_into().map_err(|_| Fault::new("the last node id is not 8 bytes"))?;
    NodeId::new(u64::from_be_bytes(bytes))
        .map(Some)
        .map_err(|e| Fault::caused("the last node id is damaged", e))
}
