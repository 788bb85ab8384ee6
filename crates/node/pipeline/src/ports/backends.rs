//! Selects the key backend of an instance.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use twinkeep_core::external::ExternalRefusal;
use twinkeep_core::hsm::HsmRefusal;
use twinkeep_core::record::{InstanceKind, InstanceRecord, InstanceStatus};
use twinkeep_crypto::KeyBackend;
use twinkeep_crypto::hsm::Hsm;
use twinkeep_xks::{Attribution, XksBackend};

use super::{Hsms, Proxies};
use crate::error::CallError;

/// The backends of this node, one for each kind.
#[derive(Clone)]
pub struct Backends {
    /// Keys in sealed records, used in this process.
    pub software: Arc<dyn KeyBackend>,
    /// Keys in the HSMs of their instances.
    pub hardware: Arc<dyn Hsms>,
    /// Keys behind the proxies of their instances.
    pub external: Arc<Proxies>,
}

impl Backends {
    /// Returns the backend of an instance. There is no other to fall back to.
    pub fn of(
        &self,
        instance: &InstanceRecord,
        attribution: impl FnOnce() -> Attribution,
    ) -> Result<Backend<'_>, CallError> {
        match instance.kind {
            InstanceKind::Software => Ok(Cow::Borrowed(&self.software)),
            InstanceKind::Hardware => Ok(Cow::Owned(self.hsm(instance)? as _)),
            InstanceKind::External => Ok(Cow::Owned(Arc::new(XksBackend::new(
                self.external.of(instance)?,
                attribution(),
            )) as _)),
        }
    }

    /// Returns the HSM cluster of a hardware instance that is connected.
    pub fn hsm(&self, instance: &InstanceRecord) -> Result<Arc<dyn Hsm>, CallError> {
        check_hardware(instance)?;
        check_connected(instance)?;
        self.hardware.of(instance)
    }
}

/// A backend for the length of a call. Borrowed where it can be: all threads would meet at its
/// count of references.
pub type Backend<'a> = Cow<'a, Arc<dyn KeyBackend>>;

/// Refuses an instance that is not a hardware instance.
pub fn check_hardware(instance: &InstanceRecord) -> Result<(), HsmRefusal> {
    match instance.kind {
        InstanceKind::Hardware => Ok(()),
        InstanceKind::Software | InstanceKind::External => {
            Err(HsmRefusal::NotHardware(instance.id))
        }
    }
}

/// Refuses an instance that is not connected to its key store.
pub fn check_connected(instance: &InstanceRecord) -> Result<(), CallError> {
    match instance.status {
        InstanceStatus::Connected => Ok(()),
        _ if instance.kind == InstanceKind::External => {
            Err(ExternalRefusal::NotConnected(instance.id).into())
        }
        status => Err(HsmRefusal::Status { instance: instance.id, status }.into()),
    }
}

impl fmt::Debug for Backends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backends").finish_non_exhaustive()
    }
}
