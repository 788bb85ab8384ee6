//! The cluster: `twinkeep.v1.ClusterService`.

mod access_changes;
mod cas;
mod clock;
mod deletions;
mod diagnose;
mod exposed_secret;
mod exposure;
mod members;
mod old_callers;
pub(super) mod rate_limits;
mod root;
mod seal;
mod snapshot;
mod snapshot_schedule;
mod status;
mod timing;
mod topology;
mod version;
mod zones;

use std::sync::Arc;

use twinkeep_audit::Log;
use twinkeep_core::clock::Clock;
use twinkeep_outbound::Guard;
use twinkeep_pipeline::change::Changes;
use twinkeep_pipeline::ports::{Backends, CallerIssuer, ClusterControl, Ports};
use twinkeep_pipeline::state::Caches;

use crate::maintenance::dependencies::Dependencies;

/// `twinkeep.v1.ClusterService`.
pub(crate) struct Cluster {
    changes: Changes,
    caches: Arc<Caches>,
    dependencies: Arc<Dependencies>,
    cluster: Arc<dyn ClusterControl>,
    backends: Backends,
    issuer: Arc<dyn CallerIssuer>,
    audit: Arc<Log>,
    clock: Arc<dyn Clock>,
    outbound: Arc<Guard>,
    ports: Ports,
}

impl Cluster {
    pub(crate) fn new(caches: Arc<Caches>, dependencies: Arc<Dependencies>, ports: &Ports) -> Self {
        let cluster = Arc::clone(&ports.cluster);
        Self {
            changes: Changes::new(ports),
            caches,
            dependencies,
            cluster,
            backends: ports.backends.clone(),
            issuer: Arc::clone(&ports.issuer),
            audit: Arc::clone(&ports.audit),
            clock: Arc::clone(&ports.clock),
            outbound: Arc::clone(&ports.outbound),
            ports: ports.clone(),
        }
    }
}
