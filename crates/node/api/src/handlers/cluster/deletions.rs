//! The deletion hold: showing it, and ConfirmKeyDeletions.

use twinkeep_core::lifecycle::{Due, Hold, LifecycleChange, Task};
use twinkeep_core::record::{InstanceRecord, Record as _};
use twinkeep_core::secret::SecretDue;
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::InstanceSet;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Cluster;
use crate::handlers::convert;

const LISTED_MAX: usize = 1000;

impl Handle<op::ConfirmKeyDeletions> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ConfirmKeyDeletionsRequest,
    ) -> Result<v1::ConfirmKeyDeletionsResponse, CallError> {
        call.on_cluster()?;
        let confirm = LifecycleChange::ConfirmDeletions(request.hold_id);
        let (_, reached) = self.changes.propose(call, None, confirm.into()).await?.applied()?;
        Ok(v1::ConfirmKeyDeletionsResponse {
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

pub(super) fn hold(
    state: &dyn Read,
    instances: &InstanceSet,
) -> Result<Option<v1::DeletionHold>, Fault> {
    let Some(hold) = Hold::load(state, &())? else { return Ok(None) };
    let release = |instance: &InstanceRecord| {
        let due_unix_ms = instance.settings.pending_release_ms()?;
        Some(v1::HeldKey {
            instance_id: instance.id.to_string(),
            due_unix_ms,
            ..Default::default()
        })
    };
    let mut keys = Vec::new();
    for task in Task::HELD {
        keys.extend(Due::page(state, task, None, LISTED_MAX + 1)?);
    }
    keys.sort_by_key(|due| due.at_ms);
    let secret = |due: SecretDue| v1::HeldKey {
        instance_id: due.instance.to_string(),
        secret_name: due.name.to_string(),
        due_unix_ms: due.at_ms,
        ..Default::default()
    };
    // Instances first, so that many keys cannot hide one.
    let held: Vec<_> = instances
        .iter()
        .filter_map(release)
        .chain(keys.iter().map(convert::held_key))
        .chain(SecretDue::first(state, LISTED_MAX + 1)?.into_iter().map(secret))
        .collect();
    Ok(Some(v1::DeletionHold {
        hold_id: hold.id,
        cause: hold.cause.to_string(),
        keys: held.iter().take(LISTED_MAX).cloned().collect(),
        more_keys: held.len() > LISTED_MAX,
    }))
}
