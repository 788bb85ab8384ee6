//! Builds the secondary indexes when the cluster version is raised to 16 or 23.

use twinkeep_core::access_key::AccessKey;
use twinkeep_core::access_point::ClientKey;
use twinkeep_core::audit::Destination;
use twinkeep_core::credential::Credential;
use twinkeep_core::lifecycle::Erasure;
use twinkeep_core::lifecycle::index::separate_all_destroyed;
use twinkeep_core::record::index::Indexed as _;
use twinkeep_core::record::{InstanceRecord, Record as _, Reservation};
use twinkeep_core::state::Fault;

use super::Apply;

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
