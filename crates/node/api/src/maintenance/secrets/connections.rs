//! Reads database connections.

use twinkeep_core::id::InstanceId;
use twinkeep_core::name::ConnectionName;
use twinkeep_core::record::Record as _;
use twinkeep_core::secret::{DatabaseConnection, RotationRefusal};
use twinkeep_core::state::Read;
use twinkeep_pipeline::error::CallError;

/// Reads a connection that must exist.
pub fn load(
    view: &dyn Read,
    instance: InstanceId,
    name: &ConnectionName,
) -> Result<DatabaseConnection, CallError> {
    DatabaseConnection::load(view, &(instance, name.clone()))?
        .ok_or_else(|| RotationRefusal::NoConnection(name.clone()).into())
}
