//! Infers callers' default instances from what cluster admins do.

use std::collections::BTreeSet;

use twinkeep_core::approvals::RuleIndex;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{Binding, InstanceRecord, Record, rules};
use twinkeep_core::state::{Fault, Table};
use twinkeep_core::tenancy::no_defaults_row;

use super::Apply;

impl Apply<'_> {
    /// Follows a cluster admin's change of a caller's access: adds the instances that it `granted`,
    /// and removes those without access. The last ones stay, or another tenant's grant would take
    /// over the caller's names between a revocation and the next grant.
    ///
    /// Under an approval rule, only a grant removes any. A revocation needs no approval, and fewer
    /// defaults can lift a Deny on accounts.
    pub(super) fn follow_access(
        &mut self,
        caller: &CallerName,
        granted: &BTreeSet<InstanceId>,
    ) -> Result<(), Fault> {
        if granted.is_empty()
            && !RuleIndex::current(self.state)?.scopes.is_empty()
            && rules(self.state)?.has_account_names()
        {
            return Ok(());
        }
        self.infer_defaults(caller, |binding, accessible| {
            let defaults = &binding.attached.defaults.instances;
            accessible.retain(|id| granted.contains(id) || defaults.contains(id));
        })
    }

    /// Gives the holder of a new credential its only instance as the default.
    pub(super) fn follow_credential(&mut self, caller: &CallerName) -> Result<(), Fault> {
        self.infer_defaults(caller, |binding, accessible| {
            if !binding.lacks_defaults() || accessible.len() > 1 || binding.attached.homes.len() > 1
            {
                accessible.clear();
            }
        })
    }

    /// Stores a binding with its row in the index.
    pub(super) fn store_binding(&mut self, binding: &Binding) {
        let row = no_defaults_row(&binding.caller);
        let has_only_local_access =
            !binding.attached.local.is_empty() && binding.attached.homes.is_empty();
        if binding.lacks_defaults() && !has_only_local_access {
            self.state.put(Table::Cluster, &row, binding.own_row());
        } else {
            self.state.delete(Table::Cluster, &row);
        }
        binding.store(self.state);
    }

    /// Replaces defaults that are not pinned by the accessible instances that `select` keeps, if it
    /// keeps any.
    fn infer_defaults(
        &mut self,
        caller: &CallerName,
        select: impl FnOnce(&Binding, &mut Vec<InstanceId>),
    ) -> Result<(), Fault> {
        let Some(mut binding) = Binding::load(self.state, caller)? else { return Ok(()) };
        if binding.attached.defaults.pinned
            || caller.is_group()
            || !rules(self.state)?.has_tenants()
        {
            return Ok(());
        }
        let mut instances = self.accessible(&binding)?;
        select(&binding, &mut instances);
        if !instances.is_empty() && instances != binding.attached.defaults.instances {
            binding.attached.defaults.instances = instances;
            binding.attached.homes.clear();
            self.store_binding(&binding);
        }
        Ok(())
    }

    /// Returns the instances that give access to the caller's cluster-wide credentials.
    pub(super) fn accessible(&self, binding: &Binding) -> Result<Vec<InstanceId>, Fault> {
        let mut accessible = Vec::new();
        for id in &binding.instances(self.state)? - &binding.attached.local {
            let instance = InstanceRecord::load(self.state, &id)?;
            accessible.extend(instance.filter(|instance| !instance.is_released()).map(|_| id));
        }
        Ok(accessible)
    }
}
