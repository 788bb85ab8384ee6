//! Conversions of other errors into [`CallError`].

use twinkeep_audit::Outage;
use twinkeep_core::external::ExternalRefusal;
use twinkeep_core::hsm::HsmRefusal;
use twinkeep_core::instance::InstanceRefusal;
use twinkeep_core::lifecycle::LifecycleRefusal;
use twinkeep_core::secret::{RotationRefusal, SecretRefusal};

use super::{CallError, ClusterError, ControlError, Invalid};

impl From<HsmRefusal> for CallError {
    fn from(refusal: HsmRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<LifecycleRefusal> for CallError {
    fn from(refusal: LifecycleRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<InstanceRefusal> for CallError {
    fn from(refusal: InstanceRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<ExternalRefusal> for CallError {
    fn from(refusal: ExternalRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<RotationRefusal> for CallError {
    fn from(refusal: RotationRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<SecretRefusal> for CallError {
    fn from(refusal: SecretRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<twinkeep_xks::InvalidSetting> for CallError {
    fn from(invalid: twinkeep_xks::InvalidSetting) -> Self {
        Invalid::Text { field: invalid.field, problem: invalid.problem.to_owned() }.into()
    }
}

impl From<ControlError> for CallError {
    fn from(error: ControlError) -> Self {
        match error {
            // The gate then checks the caller again, and repeats the handler under the new keys.
            ControlError::EpochChanged => Self::ConcurrentChange,
            error => Self::Control(error),
        }
    }
}

impl From<ClusterError> for CallError {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::Control(ControlError::EpochChanged) => Self::ConcurrentChange,
            error => Self::Cluster(error),
        }
    }
}

impl From<Outage> for CallError {
    fn from(outage: Outage) -> Self {
        Self::Audit(outage.into())
    }
}
