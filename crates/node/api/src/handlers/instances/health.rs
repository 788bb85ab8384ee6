//! Which nodes can serve an instance now, for DescribeInstance and DNS. Nodes learn that from each
//! other's reports.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tokio::time::{Instant, sleep};
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::ZoneName;
use twinkeep_core::network::Network;
use twinkeep_core::record::{InstanceKind, InstanceRecord};
use twinkeep_core::state::Fault;
use twinkeep_pipeline::ports::{Freshness, Ports};
use twinkeep_pipeline::state::Caches;
use twinkeep_pipeline::state::peers::{Demand, ENTRIES_MAX, Report};
use twinkeep_pipeline::state::records::Cached;
use twinkeep_proto::v1;

use super::Instances;
use crate::handlers::Directory;

const TICK: Duration = Duration::from_millis(250);

/// Publishes this node's health and load, and reads the others', until the node stops.
pub async fn exchange_reports(ports: Ports, caches: Arc<Caches>) {
    let bytes = |id: &InstanceId| Bytes::copy_from_slice(id.as_bytes());
    let mut last = Instant::now();
    while ports.stop.run_until_cancelled(sleep(TICK)).await.is_some() {
        let demand = caches.quotas.tick(std::mem::replace(&mut last, Instant::now()).elapsed());
        let own = Report {
            is_serving: caches.peers.is_serving.load(Ordering::Relaxed),
            is_fresh: ports.control.freshness() == Freshness::Fresh,
            hsms: ports
                .backends
                .hardware
                .serving()
                .iter()
                .chain(&ports.backends.external.serving())
                .take(ENTRIES_MAX)
                .map(bytes)
                .collect(),
            demand: demand
                .iter()
                .take(ENTRIES_MAX)
                .map(|(id, rate)| Demand { instance: bytes(id), rate: *rate })
                .collect(),
        };
        let mut reports = HashMap::new();
        let mut others: HashMap<InstanceId, u32> = HashMap::new();
        for (node, report) in ports.cluster.exchange_reports(own.encode_to_vec().into()) {
            let Ok(report) = Report::decode(report) else { continue };
            for Demand { instance, rate } in report.demand.iter().take(ENTRIES_MAX) {
                let Ok(id) = instance[..].try_into() else { continue };
                let sum = others.entry(InstanceId::from_bytes(id)).or_default();
                *sum = sum.saturating_add(*rate);
            }
            reports.insert(node, report);
        }
        caches.quotas.set_others(&others);
        reports.insert(caches.peers.me, own);
        *caches.peers.reports.write() = reports;
    }
}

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
