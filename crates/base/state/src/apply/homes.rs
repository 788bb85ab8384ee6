//! Keeps a caller without a default instance in its first instance.

use std::collections::BTreeSet;

use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::policy::PolicyRefusal;
use twinkeep_core::record::{Binding, Record as _, rules};
use twinkeep_core::state::Fault;
use twinkeep_core::tenancy::{FormerCaller, is_second_instance};

use super::{Apply, Stop};

impl Apply<'_> {
    /// Refuses access in `granted`, from an instance's admin, that would give a second instance to
    /// a caller without a default.
    pub(super) fn check_home(
        &self,
        caller: &CallerName,
        granted: &BTreeSet<InstanceId>,
    ) -> Result<(), Stop> {
        if rules(self.state)?.has_access_rules()
            && is_second_instance(&*self.state, caller, granted)?
        {
            return Err(Refusal::from(PolicyRefusal::SecondInstance(caller.clone())).into());
        }
        Ok(())
    }

    /// Updates the homes of a binding that is about to be stored.
    pub(super) fn update_homes(
        &mut self,
        binding: &mut Binding,
        is_new: bool,
    ) -> Result<(), Fault> {
        if !rules(self.state)?.has_access_rules() {
            return Ok(());
        }
        if is_new && let Some(former) = FormerCaller::load(self.state, &binding.caller)? {
            self.state.delete(FormerCaller::TABLE, &former.own_row());
            binding.attached.homes = former.homes;
        }
        self.add_homes(binding)
    }

    /// Forgets the instances in which a caller's access has ended.
    pub(super) fn reset_homes(&mut self, caller: &CallerName) -> Result<(), Fault> {
        let stored = Binding::load(self.state, caller)?;
        if let Some(mut binding) = stored.filter(|one| !one.attached.homes.is_empty()) {
            binding.attached.homes.clear();
            self.add_homes(&mut binding)?;
            binding.store(self.state);
        }
        Ok(())
    }

    /// Remembers where the names of a caller resolved, when its unused binding is deleted.
    pub(super) fn keep_homes(&mut self, binding: &Binding) -> Result<(), Fault> {
        let mut homes = binding.attached.homes.clone();
        homes.extend(&binding.attached.defaults.instances);
        if !homes.is_empty() && rules(self.state)?.has_access_rules() {
            FormerCaller { caller: binding.caller.clone(), homes }.store(self.state);
        }
        Ok(())
    }

    pub(super) fn add_homes(&self, binding: &mut Binding) -> Result<(), Fault> {
        if !binding.attached.defaults.instances.is_empty() {
            binding.attached.homes.clear();
            return Ok(());
        }
        let accessible = self.accessible(binding)?;
        binding.attached.homes.extend(accessible);
        if binding.attached.homes.is_empty() {
            binding.attached.homes = binding.named_by_cluster_policies(self.state)?;
        }
        Ok(())
    }
}
