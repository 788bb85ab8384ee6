//! The cluster: `twinkeep.v1.ClusterService`.

mod clock;
mod diagnose;
mod members;
mod seal;
mod snapshot;
mod status;
mod topology;
mod version;
mod zones;

use std::sync::Arc;

use twinkeep_audit::Log;
use twinkeep_proto::v1::cluster_service_server::ClusterService;

use crate::authorize::Gate;
use crate::change::Changes;
use crate::grpc::forward;
use crate::handles::Handles;
use crate::ports::{Backends, ClusterControl, Ports};

/// `twinkeep.v1.ClusterService`.
pub(crate) struct Cluster {
    gate: Arc<Gate>,
    changes: Changes,
    handles: Arc<Handles>,
    cluster: Arc<dyn ClusterControl>,
    backends: Backends,
    audit: Arc<Log>,
}

impl Cluster {
    pub(crate) fn new(gate: Arc<Gate>, handles: Arc<Handles>, ports: &Ports) -> Self {
        let cluster = Arc::clone(&ports.cluster);
        Self {
            gate,
            changes: Changes::new(ports),
            handles,
            cluster,
            backends: ports.backends.clone(),
            audit: Arc::clone(&ports.audit),
        }
    }
}

twinkeep_proto::cluster_service_rpcs!(forward { ClusterService for Cluster });
