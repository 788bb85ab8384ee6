//! Approval rules and their requests: `twinkeep.v1.ApprovalService`. The pipeline gates the writes.

mod access;
mod preview;
mod requests;
mod rules;

use std::sync::Arc;

use twinkeep_core::clock::Clock;
use twinkeep_core::id::InstanceId;
use twinkeep_pipeline::change::Changes;
use twinkeep_pipeline::ports::Ports;

pub(crate) use self::preview::preview;

/// `twinkeep.v1.ApprovalService`.
pub(crate) struct Approvals {
    changes: Changes,
    clock: Arc<dyn Clock>,
}

impl Approvals {
    pub(crate) fn new(ports: &Ports) -> Self {
        Self { changes: Changes::new(ports), clock: Arc::clone(&ports.clock) }
    }
}

fn instance_id(scope: InstanceId) -> String {
    if scope == InstanceId::CLUSTER { String::new() } else { scope.to_string() }
}
