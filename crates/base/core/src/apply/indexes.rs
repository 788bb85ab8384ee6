//! Builds the secondary indexes when the cluster version is raised to 16 or 23.

use super::Apply;
use crate::access_key::AccessKey;
use crate::access_point::ClientKey;
use crate::audit::Destination;
use crate::credential::Credential;
use crate::lifecycle::Erasure;
use crate::lifecycle::index::separate_all_destroyed;
use crate::record::index::Indexed as _;
use crate::record::{InstanceRecord, Record as _, Reservation};
use crate::state::Fault;

impl Apply<'_> {
    pub(super) fn build_indexes(&mut self) -> Result<(), Fault> {
        InstanceRecord::build_index(self.state)?;
        Reservation::build_index(self.state)?;
        Destination::build_index(self.state)?;
        AccessKey::build_index(self.state)?;
        ClientKey::build_index(self.state)
    }

    pub(super) fn index_credentials_and_destroyed_keys(&mut self) -> Result<(), Fault> {
        if separate_all_destroyed(self.state)? {
            // An erasure compacts the deleted rows, which lists would otherwise step over.
            Erasure { index: self.index }.store(self.state);
        }
        Credential::build_index(self.state)
    }
}
