//! DrainZone, UndrainZone and PreferZone: which zones may hold leadership.

use twinkeep_core::health::{Disk, Survey};
use twinkeep_core::leadership::{Leadership, RemainingVoters};
use twinkeep_core::name::ZoneName;
use twinkeep_core::record::{LeadershipRecord, NodeRecord, Record as _};
use twinkeep_core::state::{Fault, Read};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::{LeadershipChange, LeadershipStatus};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Cluster;
use crate::handlers::convert;

impl Handle<op::DrainZone> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DrainZoneRequest,
    ) -> Result<v1::DrainZoneResponse, CallError> {
        let zone: ZoneName = field::parse("zone", &request.zone)?;
        let change = LeadershipChange::Drain(zone.clone());
        let LeadershipStatus { leader, moved, reached } =
            self.change_leadership(call, change).await?;
        let view = self.changes.control().view();
        let nodes = NodeRecord::all(&*view)?;
        let survey = Survey::of(&[self.cluster.status().health], &[]);
        // A node whose disk hangs responds, but neither stores writes nor serves calls.
        let is_reachable = |node: &NodeRecord| {
            let id = node.id.get();
            survey.running.contains(&id) && survey.disks.get(&id) != Some(&Disk::Hung)
        };
        let stays = |id| nodes.iter().any(|n| n.id.get() == id && n.placement.zone != zone);
        let faults = survey.faults(stays, |node| node).into_iter();
        let faults = faults.map(|fault| format!("{fault}, so writes may stop sooner"));
        Ok(v1::DrainZoneResponse {
            leadership: Some(leadership(&*view)?),
            leader_node_id: leader.map_or(0, |leader| leader.get()),
            lead_moved: moved,
            at_risk: at_risk(&nodes, &zone, is_reachable).into_iter().chain(faults).collect(),
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::UndrainZone> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::UndrainZoneRequest,
    ) -> Result<v1::UndrainZoneResponse, CallError> {
        let change = LeadershipChange::Undrain(field::parse("zone", &request.zone)?);
        let LeadershipStatus { reached, .. } = self.change_leadership(call, change).await?;
        let leadership = Some(leadership(&*self.changes.control().view())?);
        let durability = convert::durability(reached);
        Ok(v1::UndrainZoneResponse { leadership, durability, state_index: reached.index })
    }
}

impl Handle<op::PreferZone> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::PreferZoneRequest,
    ) -> Result<v1::PreferZoneResponse, CallError> {
        let zone = (!request.zone.is_empty()).then(|| field::parse("zone", &request.zone));
        let change = LeadershipChange::Prefer(zone.transpose()?);
        let LeadershipStatus { reached, .. } = self.change_leadership(call, change).await?;
        let leadership = Some(leadership(&*self.changes.control().view())?);
        let durability = convert::durability(reached);
        Ok(v1::PreferZoneResponse { leadership, durability, state_index: reached.index })
    }
}

impl Cluster {
    /// Commits a change, and waits until this node has applied it.
    async fn change_leadership(
        &self,
        call: &AdmittedCall,
        change: LeadershipChange,
    ) -> Result<LeadershipStatus, CallError> {
        call.on_cluster()?;
        self.changes.still_allowed(call).await?;
        let lead = self.cluster.change_leadership(call.caller(), change, call.deadline()).await?;
        self.changes.caught_up(call, lead.reached).await?;
        Ok(lead)
    }
}

/// Returns which zone shall lead, and which shall not, as callers see it.
pub(super) fn leadership(view: &(impl Read + ?Sized)) -> Result<v1::Leadership, Fault> {
    let (Leadership { preferred, drained }, revision) = Leadership::read(view)?;
    let name = |zone: Option<ZoneName>| zone.map(|zone| zone.to_string()).unwrap_or_default();
    Ok(v1::Leadership {
        preferred_zone: name(preferred),
        drained_zone: name(drained),
        drained_unix_ms: LeadershipRecord::load(view, &())?.map_or(0, |record| record.drained_ms),
        revision: revision.map_or(0, |revision| revision.get()),
    })
}

/// Returns one sentence for each risk while a zone's nodes are stopped. Unreachable nodes count as
/// stopped too.
fn at_risk(
    nodes: &[NodeRecord],
    zone: &ZoneName,
    is_reachable: impl Fn(&NodeRecord) -> bool,
) -> Vec<String> {
    let living = nodes.iter().filter(|node| node.standing != Standing::Removed);
    let others = living.filter(|node| node.placement.zone != *zone);
    let (others, silent): (Vec<_>, Vec<_>) = others.partition(|node| is_reachable(node));
    let silent = silent.into_iter().filter(|node| node.standing == Standing::Voter);
    let silent: Vec<_> = silent.collect();
    let all = RemainingVoters::zone(nodes, zone);
    let without = RemainingVoters { left: all.left - silent.len(), ..all };
    let RemainingVoters { voters, left, .. } = without;
    let mut risks: Vec<_> = silent
        .iter()
        .map(|node| {
            let place = &node.placement.zone;
            let id = node.id;
            format!("node {id} of zone {place} is unreachable or its disk hangs; it is not counted")
        })
        .collect();
    risks.push(match without.slack() {
        None => format!(
            "once zone {zone} is stopped, {left} of {voters} voters are left, which is not a \
             majority: writes stop until it is back, and keys remain usable for their grace period"
        ),
        Some(0) => format!(
            "once zone {zone} is stopped, {left} of {voters} voters are left: losing one more, \
             the witness included, stops writes"
        ),
        Some(slack) => format!(
            "once zone {zone} is stopped, {left} of {voters} voters are left: losing more than \
             {slack} of them stops writes"
        ),
    });
    let serving: Vec<_> = others.iter().filter(|node| node.role == NodeRole::Data).collect();
    if let [only] = serving.as_slice() {
        risks.push(format!(
            "node {} of zone {} is then the only one that can use keys",
            only.id, only.placement.zone
        ));
    }
    risks.push(format!(
        "once zone {zone} is stopped, writes are stored in one zone (SINGLE_ZONE) until it is \
         back and has caught up"
    ));
    risks
}

#[cfg(test)]
mod tests {
    use twinkeep_testkit::records::node_record;

    use super::*;

    fn voter(id: u64, zone: &str, role: NodeRole) -> NodeRecord {
        let mut node = NodeRecord { role, standing: Standing::Voter, ..node_record(id) };
        node.placement.zone = zone.parse().unwrap();
        node
    }

    fn risks(nodes: &[NodeRecord]) -> String {
        risks_when_silent(nodes, &[])
    }

    fn risks_when_silent(nodes: &[NodeRecord], silent: &[u64]) -> String {
        let is_reachable = |node: &NodeRecord| !silent.contains(&node.id.get());
        at_risk(nodes, &"a".parse().unwrap(), is_reachable).join("\n")
    }

    fn five_nodes() -> Vec<NodeRecord> {
        let (data, witness) = (NodeRole::Data, NodeRole::Witness);
        let of_a = [1, 2].map(|id| voter(id, "a", data));
        let others = [voter(5, "w", witness), voter(3, "b", data), voter(4, "b", data)];
        of_a.into_iter().chain(others).collect()
    }

    #[test]
    fn unreachable_voters_are_not_counted() {
        let text = risks_when_silent(&five_nodes(), &[4]);
        assert!(text.contains("node 4 of zone b is unreachable"), "{text}");
        assert!(text.contains("2 of 5 voters are left, which is not a majority"), "{text}");
        assert!(text.contains("node 3 of zone b is then the only one that can use"), "{text}");
        // Nodes of the drained zone may already be unreachable, and so may a learner.
        let learner = NodeRecord { standing: Standing::Learner, ..voter(6, "b", NodeRole::Data) };
        let six: Vec<_> = five_nodes().into_iter().chain([learner]).collect();
        let text = risks_when_silent(&six, &[1, 6]);
        assert!(text.contains("3 of 5 voters are left: losing one more"), "{text}");
        assert!(!text.contains("is unreachable"), "{text}");
    }

    #[test]
    fn risks_depend_on_the_remaining_nodes() {
        let (data, mut nodes) = (NodeRole::Data, five_nodes());
        let text = risks(&nodes);
        assert!(text.contains("3 of 5 voters are left: losing one more"), "{text}");
        assert!(text.contains("SINGLE_ZONE") && !text.contains("the only one"), "{text}");
        nodes.extend([voter(6, "b", data), voter(7, "b", data)]);
        assert!(
            risks(&nodes).contains("5 of 7 voters are left: losing more than 1"),
            "{}",
            risks(&nodes)
        );
        let three = [nodes[0].clone(), nodes[1].clone(), nodes[3].clone()];
        let text = risks(&three);
        assert!(text.contains("1 of 3 voters are left, which is not a majority"), "{text}");
        assert!(text.contains("node 3 of zone b is then the only one"), "{text}");
    }
}
