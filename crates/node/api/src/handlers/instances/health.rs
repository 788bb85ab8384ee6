//! Which nodes can serve an instance now, for DescribeInstance and DNS. Nodes learn that from each
//! other's reports.

use std::net::IpAddr;

use twinkeep_core::id::InstanceId;
use twinkeep_core::name::ZoneName;
use twinkeep_core::network::Network;
use twinkeep_core::record::{InstanceKind, InstanceRecord};
use twinkeep_core::state::Fault;
use twinkeep_pipeline::state::peers::Report;
use twinkeep_pipeline::state::records::Cached;
use twinkeep_proto::v1;

use super::Instances;
use crate::handlers::Directory;

/// A data node, as an instance's callers would find it.
pub(super) struct Node {
    pub(super) zone: ZoneName,
    address: IpAddr,
    pub(super) is_serving: bool,
    pub(super) has_backend: bool,
    is_fresh: bool,
    is_drained: bool,
}

impl Instances {
    /// Returns the data nodes that serve the instance.
    pub(super) fn nodes(&self, instance: &InstanceRecord) -> Vec<Node> {
        let (topology, reports) = (self.ports.cluster.topology(), self.caches.peers.reports.read());
        let (topology, none) = (topology.borrow(), Report::default());
        let all = topology.endpoints.iter().map(|endpoint| {
            let report = reports.get(&endpoint.node).unwrap_or(&none);
            Node {
                zone: endpoint.zone.clone(),
                address: endpoint.address.ip(),
                is_serving: report.is_serving,
                has_backend: instance.kind == InstanceKind::Software
                    || report.hsms.iter().any(|id| id[..] == instance.id.as_bytes()[..]),
                is_fresh: report.is_fresh,
                is_drained: endpoint.draining,
            }
        });
        let mut nodes: Vec<_> = all.collect();
        // Otherwise the placement is abandoned, and all nodes serve the instance.
        if let Some(placement) = &instance.settings.placement
            && placement.subnets.iter().all(|one| nodes.iter().any(|node| node.zone == one.zone))
        {
            nodes.retain(|node| placement.is_served_in(&node.zone));
        }
        nodes
    }

    pub(super) fn health(&self, instance: &InstanceRecord) -> v1::InstanceHealth {
        let nodes = self.nodes(instance);
        let ready = || nodes.iter().filter(|node| node.is_serving);
        let healthy = || ready().filter(|node| node.has_backend);
        v1::InstanceHealth {
            nodes: nodes.len() as u32,
            ready_nodes: ready().count() as u32,
            healthy_nodes: healthy().count() as u32,
            fresh_nodes: healthy().filter(|node| node.is_fresh).count() as u32,
            sealed: self.ports.custody.generation().is_none(),
            audit_backlog_full: self.caches.delivery.refuses(instance.id),
        }
    }

    fn with_endpoint(&self, id: InstanceId) -> Result<Option<Cached<InstanceRecord>>, Fault> {
        // An expired instance keeps its name, so that callers learn why they are refused.
        Ok(self
            .caches
            .records
            .instance(id)?
            .filter(|instance| !instance.settings.awaits_enable && !instance.is_released()))
    }
}

/// Keeps only the nodes that are `wanted`, if there are any.
fn prefer(nodes: &mut Vec<Node>, wanted: impl Fn(&Node) -> bool) {
    if nodes.iter().any(&wanted) {
        nodes.retain(wanted);
    }
}

impl Directory<'_> {
    /// Tells whether an instance has a DNS name.
    #[must_use]
    pub fn has_endpoint(&self, instance: InstanceId) -> bool {
        self.instances.with_endpoint(instance).is_ok_and(|found| found.is_some())
    }

    /// Returns the addresses of the nodes that can serve an instance, those in the client's zone
    /// first. `rotation` rotates the order within a zone. `None` if the instance has no name, or
    /// none in the client's VPC.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn resolve(
        &self,
        instance: InstanceId,
        client: IpAddr,
        rotation: usize,
    ) -> Result<Option<Vec<IpAddr>>, Fault> {
        let Instances { caches, ports, .. } = self.instances;
        let Some(instance) = self.instances.with_endpoint(instance)? else { return Ok(None) };
        let (stored, derived) = (caches.records.network()?, &mut None);
        let network = match &stored {
            Some(stored) => &**stored,
            None => derived.insert(Network::current(&*ports.control.view())?),
        };
        if instance.settings.placement.is_some()
            && !network.covers(instance.settings.associated_vpcs(), client)
        {
            return Ok(None);
        }
        let mut nodes = self.instances.nodes(&instance);
        nodes.retain(|node| node.is_serving);
        prefer(&mut nodes, |node| node.has_backend);
        prefer(&mut nodes, |node| node.is_fresh);
        prefer(&mut nodes, |node| !node.is_drained);
        // A client outside all vSwitches is assumed to be near the node that it queried.
        let near = network.zone_of(client).or(caches.peers.zone(|| ports.control.view())?);
        let (mut first, mut rest): (Vec<_>, Vec<_>) =
            nodes.iter().partition(|node| Some(&node.zone) == near);
        for group in [&mut first, &mut rest] {
            let by = rotation.checked_rem(group.len()).unwrap_or(0);
            group.rotate_left(by);
        }
        Ok(Some(first.into_iter().chain(rest).map(|node| node.address).collect()))
    }
}
