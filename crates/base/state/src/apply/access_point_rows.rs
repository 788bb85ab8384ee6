//! Edits access points, policies and network rules in their own rows.
//!
//! A command names the log index that its proposer had applied, and is refused if its definition
//! has changed since. A definition that does not exist counts as changed by the last deletion in
//! its scope: a policy's instance, or else the cluster. A replayed command therefore restores
//! nothing.

use twinkeep_core::access_point::{
    AccessPoint, AccessPointEdit, Catalog, Definition, DefinitionRow, NamedPolicy, NetworkRule,
    Quota, Row,
};
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::Record as _;
use twinkeep_core::record::index::{Indexed as _, load_number, store_number};
use twinkeep_core::state::Fault;

use super::{Apply, Stop};

/// Returns the row with the log index of a scope's last deletion.
fn deletion_row(scope: InstanceId) -> Vec<u8> {
    [b"access-point-deleted/".as_slice(), scope.as_bytes()].concat()
}

impl Apply<'_> {
    pub(super) fn edit_definition(
        &mut self,
        edit: &AccessPointEdit,
        as_of: Option<u64>,
    ) -> Result<Applied, Stop> {
        let old = Catalog::around(self.state, edit)?;
        let changed_at = self.last_change(edit, &old)?;
        // Without an index, the command was built before the cluster version was raised.
        if as_of.is_none_or(|as_of| as_of < changed_at) {
            let expected = as_of.and_then(|as_of| Revision::new(as_of).ok());
            let found = Revision::new(changed_at).ok();
            return Err(Refusal::RevisionMismatch { expected, found }.into());
        }
        let new = old.edited(edit, false)?;
        let mut counts = Vec::new();
        for (quota, change) in Quota::changes(&old, &new) {
            let count = load_number(self.state, &quota.row())?.saturating_add_signed(change);
            let (max, what) = quota.limit();
            if count > max {
                return Err(Refusal::limit(&what, max).into());
            }
            counts.push((quota.row(), count));
        }
        self.update_dependents(edit, &old, &new)?;
        counts.iter().for_each(|(row, count)| store_number(self.state, row, *count));
        self.write_edit(edit, &old, &new)?;
        Ok(Applied::Cluster)
    }

    /// Returns the log index at which an edit's definition last changed.
    fn last_change(&self, edit: &AccessPointEdit, old: &Catalog) -> Result<u64, Fault> {
        let cluster = InstanceId::CLUSTER;
        match edit {
            AccessPointEdit::AccessPoint(name, _) => self.changed_at::<AccessPoint>(name, cluster),
            AccessPointEdit::Policy(name, new) => {
                let scope = new.as_ref().map_or(cluster, |new| new.instance);
                self.changed_at::<NamedPolicy>(name, scope)
            }
            AccessPointEdit::NetworkRule(name, _) => self.changed_at::<NetworkRule>(name, cluster),
            // The only access point that was loaded is the client key's.
            AccessPointEdit::AddClientKey(_) | AccessPointEdit::DeleteClientKey(_) => {
                let owner = old.access_points.keys().next();
                owner.map_or(Ok(0), |name| self.changed_at::<AccessPoint>(name, cluster))
            }
        }
    }

    fn changed_at<T: Definition>(&self, name: &T::Name, scope: InstanceId) -> Result<u64, Fault> {
        match Row::<T>::load(self.state, name)? {
            Some(row) => Ok(row.changed_at),
            None => load_number(self.state, &deletion_row(scope)),
        }
    }

    fn write_edit(
        &mut self,
        edit: &AccessPointEdit,
        old: &Catalog,
        new: &Catalog,
    ) -> Result<(), Fault> {
        let deleted_in = match edit {
            AccessPointEdit::AccessPoint(name, point) => {
                self.write_definition::<AccessPoint>(name, new)?;
                point.is_none().then_some(InstanceId::CLUSTER)
            }
            AccessPointEdit::Policy(name, policy) => {
                self.write_definition::<NamedPolicy>(name, new)?;
                // A move to another instance is a deletion in the former one.
                let after = policy.as_ref().map(|policy| policy.instance);
                old.policies.get(name).map(|old| old.instance).filter(|id| Some(*id) != after)
            }
            AccessPointEdit::NetworkRule(name, rule) => {
                self.write_definition::<NetworkRule>(name, new)?;
                rule.is_none().then_some(InstanceId::CLUSTER)
            }
            AccessPointEdit::AddClientKey(_) | AccessPointEdit::DeleteClientKey(_) => {
                for owner in new.access_points.keys() {
                    self.write_definition::<AccessPoint>(owner, new)?;
                }
                None
            }
        };
        if let Some(scope) = deleted_in {
            store_number(self.state, &deletion_row(scope), self.index);
        }
        Ok(())
    }

    /// Stores a definition as the catalog has it, or deletes its row.
    fn write_definition<T: Definition>(
        &mut self,
        name: &T::Name,
        catalog: &Catalog,
    ) -> Result<(), Fault> {
        match T::within(catalog).get(name) {
            Some(definition) => {
                let row = self.changed_now::<T>(name, definition);
                row.save(self.state)
            }
            None => Row::<T>::remove(self.state, name),
        }
    }

    pub(super) fn changed_now<T: Definition>(&self, name: &T::Name, definition: &T) -> Row<T> {
        DefinitionRow { name: name.clone(), definition: definition.clone(), changed_at: self.index }
    }
}
