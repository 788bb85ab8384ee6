//! The former bodies of commands, which only old log entries reach.

use twinkeep_core::access_point::{AccessPointEdit, Catalog};
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::policy::Usage;
use twinkeep_core::record::{Binding, Record as _};

use crate::apply::{Apply, Stop, next_revision};

impl Apply<'_> {
    /// Edits the one row that held all access points, policies and network rules.
    pub(in crate::apply) fn edit_catalog(
        &mut self,
        edit: &AccessPointEdit,
        expected: Option<Revision>,
    ) -> Result<Applied, Stop> {
        let old = Catalog::stored(self.state)?;
        if old.revision != expected {
            return Err(Refusal::RevisionMismatch { expected, found: old.revision }.into());
        }
        let revision = Some(expected.map_or(Ok(Revision::FIRST), next_revision)?);
        let new = Catalog { revision, ..old.edited(edit, true)? };
        self.update_dependents(edit, &old, &new)?;
        new.store(self.state);
        Ok(Applied::Cluster)
    }

    /// Stores the revision after `found` of a binding, which counts against no quota.
    pub(in crate::apply) fn save_uncounted_binding(
        &mut self,
        binding: &mut Binding,
        found: Option<Revision>,
    ) -> Result<(), Stop> {
        if found.is_none()
            && Usage::of(self.state, InstanceId::CLUSTER)?.bindings >= Usage::BINDINGS_MAX
        {
            return Err(Refusal::limit("callers with roles", Usage::BINDINGS_MAX).into());
        }
        binding.revision = found.map_or(Ok(Revision::FIRST), next_revision)?;
        binding.store(self.state);
        Ok(())
    }
}
