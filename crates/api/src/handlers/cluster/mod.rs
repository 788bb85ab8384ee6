//! The cluster: `twinkeep.v1.ClusterService`.

mod clock;
mod deletions;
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

use crate::pipeline::change::Changes;
use crate::ports::{Backends, ClusterControl, Ports};
use crate::state::Caches;

/// `twinkeep.v1.ClusterService`.
pub(crate) struct Cluster {
    changes: Changes,
    caches: Arc<Caches>,
    cluster: Arc<dyn ClusterControl>,
    backends: Backends,
    audit: Arc<Log>,
}

impl Cluster {
    pub(crate) fn new(caches: Arc<Caches>, ports: &Ports) -> Self {
        let cluster = Arc::clone(&ports.cluster);
        Self {
            changes: Changes::new(ports),
            caches,
            cluster,
            backends: ports.backends.clone(),
            audit: Arc::clone(&ports.audit),
        }
    }
}
