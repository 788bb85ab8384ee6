//! Hardware instances and imports: `twinkeep.v1.HsmService`.

mod access;
mod assign;
mod connect;
mod describe;
mod import;
mod orphans;
mod seal;

use std::sync::Arc;

use twinkeep_core::id::NodeId;
use twinkeep_core::record::InstanceRecord;
use twinkeep_pipeline::change::Changes;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::{Ports, check_hardware};
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized};

pub(crate) use self::describe::describe_all;
use super::instances::named_or_only;
use super::keys::Keys;
use super::objects::EncryptionCounter;

/// `twinkeep.v1.HsmService`.
pub(crate) struct Hardware {
    changes: Changes,
    keys: Keys,
    ports: Ports,
}

impl Hardware {
    pub(crate) fn new(ports: &Ports) -> Self {
        let keys = Keys::new(ports);
        Self { changes: Changes::new(ports), keys, ports: ports.clone() }
    }
}

/// Runs background HSM maintenance until the node stops.
pub async fn maintain(ports: Ports, counter: Arc<EncryptionCounter>, me: NodeId) {
    let all = futures::future::join3(
        counter.report_for_ever(&ports),
        counter.rotate_for_ever(&ports),
        orphans::sweep_for_ever(&ports, me),
    );
    ports.stop.run_until_cancelled(all).await;
}

/// Authorises a call on the hardware instance that it names.
fn on_hardware<'a>(
    call: &'a AdmittedCall,
    instance_id: &str,
) -> Result<Authorized<'a, Cached<InstanceRecord>>, CallError> {
    let instance = call.on_instance(named_or_only(call, instance_id)?)?;
    check_hardware(instance.resource())?;
    Ok(instance)
}
