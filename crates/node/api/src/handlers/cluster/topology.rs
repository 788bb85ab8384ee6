//! WatchTopology.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use tokio_stream::wrappers::WatchStream;
use twinkeep_core::id::NodeId;
use twinkeep_core::name::NodeName;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::Topology;
use twinkeep_pipeline::{AdmittedCall, HandleStream, ResponseStream, operation as op};
use twinkeep_proto::v1;

use super::Cluster;
use super::members::names;

impl HandleStream<op::WatchTopology> for Cluster {
    async fn open(
        &self,
        call: &AdmittedCall,
        _: &v1::WatchTopologyRequest,
    ) -> Result<ResponseStream<op::WatchTopology>, CallError> {
        // No resource is authorized: any caller with the permission may learn where to send calls.
        let control = std::sync::Arc::clone(call.records().control());
        let changes = WatchStream::new(self.cluster.topology());
        Ok(Box::pin(changes.map(move |topology| {
            let names = names(&*control.view())?;
            Ok(response(topology, &names, control.applied_index()))
        })))
    }
}

fn response(
    topology: Topology,
    names: &BTreeMap<NodeId, NodeName>,
    state_index: u64,
) -> v1::WatchTopologyResponse {
    let endpoints = topology.endpoints.into_iter().map(|endpoint| v1::Endpoint {
        node_id: endpoint.node.get(),
        name: names.get(&endpoint.node).map(ToString::to_string).unwrap_or_default(),
        zone: endpoint.zone.to_string(),
        address: endpoint.address.to_string(),
        reachable: endpoint.reachable,
        draining: endpoint.draining,
    });
    v1::WatchTopologyResponse {
        endpoints: endpoints.collect(),
        leader_node_id: topology.leader.map_or(0, |leader| leader.get()),
        state_index,
    }
}
