//! Builds the secondary indexes when the cluster version is raised to 16.

use super::Apply;
use crate::access_key::AccessKey;
use crate::access_point::ClientKey;
use crate::audit::Destination;
use crate::record::index::Indexed as _;
use crate::record::{InstanceRecord, Reservation};
use crate::state::Fault;

impl Apply<'_> {
    pub(super) fn build_indexes(&mut self) -> Result<(), Fault> {
        InstanceRecord::build_index(self.state)?;
        Reservation::build_index(self.state)?;
        Destination::build_index(self.state)?;
        AccessKey::build_index(self.state)?;
        ClientKey::build_index(self.state)
    }
}
