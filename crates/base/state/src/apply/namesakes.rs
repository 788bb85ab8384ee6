//! Marks the instances that have their own caller under a name. See
//! [`twinkeep_core::namesakes`].

use twinkeep_core::id::InstanceId;
use twinkeep_core::login::LoginRole;
use twinkeep_core::record::{Binding, Record as _, rules};
use twinkeep_core::state::{Fault, Table};

use super::Apply;

impl Apply<'_> {
    /// Marks a binding that is about to get access from an instance's admin, if that access is
    /// local.
    pub(super) fn mark_granted(
        &self,
        binding: &mut Binding,
        instance: InstanceId,
    ) -> Result<(), Fault> {
        if instance != InstanceId::CLUSTER && binding.gets_local_access(&*self.state, instance)? {
            binding.attached.local.insert(instance);
        }
        Ok(())
    }

    /// Removes the marks of the instances in which the caller's access has ended.
    pub(super) fn end_marks(&self, binding: &mut Binding) -> Result<(), Fault> {
        if !binding.attached.local.is_empty() {
            let instances = binding.instances(self.state)?;
            binding.attached.local.retain(|instance| instances.contains(instance));
        }
        Ok(())
    }

    /// Follows a role that was just stored, and has replaced `old`.
    pub(super) fn follow_role(
        &mut self,
        old: Option<&LoginRole>,
        role: &LoginRole,
    ) -> Result<(), Fault> {
        if !rules(&*self.state)?.has_account_names()
            || old.is_some_and(|old| old.settings.caller == role.settings.caller)
        {
            return Ok(());
        }
        old.iter().for_each(|old| self.state.delete(Table::Cluster, &old.caller_row()));
        self.state.put(Table::Cluster, &role.caller_row(), role.own_row());
        let binding = Binding::load(self.state, &role.settings.caller)?;
        binding.into_iter().try_for_each(|binding| self.yield_to_role(binding, role.key.instance))
    }

    pub(super) fn yield_to_role(
        &mut self,
        mut binding: Binding,
        instance: InstanceId,
    ) -> Result<(), Fault> {
        if !binding.yields_to_role(&*self.state, instance)? {
            return Ok(());
        }
        binding.attached.local.insert(instance);
        binding.attached.homes.remove(&instance);
        let found = Some(binding.revision);
        self.save_binding(&mut binding, found, None)
    }
}
