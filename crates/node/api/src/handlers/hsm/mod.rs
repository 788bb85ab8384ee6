//! Hardware instances and imports: `twinkeep.v1.HsmService`.

mod access;
mod assign;
mod connect;
pub(super) mod describe;
mod import;
mod orphans;
mod seal;

use twinkeep_core::record::InstanceRecord;
use twinkeep_pipeline::change::Changes;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::{Ports, check_hardware};
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized};

pub(crate) use self::describe::describe_all;
use super::instances::named_or_only;
use super::keys::Keys;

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

/// Authorises a call on the hardware instance that it names.
fn on_hardware<'a>(
    call: &'a AdmittedCall,
    instance_id: &str,
) -> Result<Authorized<'a, Cached<InstanceRecord>>, CallError> {
    let instance = call.on_instance(named_or_only(call, instance_id)?)?;
    check_hardware(instance.resource())?;
    Ok(instance)
}
