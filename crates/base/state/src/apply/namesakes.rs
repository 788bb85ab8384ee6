//! Marks the instances that have their own caller under a name, from cluster version 26. See
//! [`twinkeep_core::namesakes`].

use twinkeep_core::id::InstanceId;
use twinkeep_core::login::LoginRole;
use twinkeep_core::namesakes::{self, has_cluster_credentials};
use twinkeep_core::policy::{PolicyLocation, Target};
use twinkeep_core::record::{Binding, KeyRecord, Pages, Record as _};
use twinkeep_core::state::{Fault, Table};

use super::Apply;
use super::policies::size;
use crate::arn_conditions;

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
        if !namesakes::is_enabled(&*self.state)?
            || old.is_some_and(|old| old.settings.caller == role.settings.caller)
        {
            return Ok(());
        }
        old.iter().for_each(|old| self.state.delete(Table::Cluster, &old.caller_row()));
        self.state.put(Table::Cluster, &role.caller_row(), role.own_row());
        let binding = Binding::load(self.state, &role.settings.caller)?;
        binding.into_iter().try_for_each(|binding| self.yield_to_role(binding, role.key.instance))
    }

    fn yield_to_role(&mut self, mut binding: Binding, instance: InstanceId) -> Result<(), Fault> {
        if !binding.yields_to_role(&*self.state, instance)? {
            return Ok(());
        }
        binding.attached.local.insert(instance);
        binding.attached.homes.remove(&instance);
        let found = Some(binding.revision);
        self.save_binding(&mut binding, found, None)
    }

    /// Indexes the roles, marks the callers that have only their tokens, and adds the ARN
    /// conditions to key policies.
    pub(super) fn upgrade_account_names(&mut self) -> Result<(), Fault> {
        let mut pages = Pages::new(LoginRole::PREFIX);
        while let Some(page) = pages.read::<LoginRole>(self.state)? {
            for role in page {
                self.state.put(Table::Cluster, &role.caller_row(), role.own_row());
            }
        }
        let mut pages = Pages::new(LoginRole::PREFIX);
        while let Some(page) = pages.read::<LoginRole>(self.state)? {
            for role in page {
                // A caller with a default may have a certificate from before they were recorded.
                if let Some(binding) = Binding::load(self.state, &role.settings.caller)?
                    && binding.lacks_defaults()
                    && !has_cluster_credentials(&*self.state, &binding.caller)?
                {
                    self.yield_to_role(binding, role.key.instance)?;
                }
            }
        }
        let mut pages = Pages::new(PolicyLocation::PREFIX);
        while let Some(page) = pages.read::<PolicyLocation>(self.state)? {
            page.iter().try_for_each(|place| self.upgrade_key_policy(place))?;
        }
        Ok(())
    }

    fn upgrade_key_policy(&mut self, place: &PolicyLocation) -> Result<(), Fault> {
        if let Target::Key(id) = &place.target
            && let Some(mut key) = KeyRecord::load(self.state, id)?
            && let Some(old) = key.lifecycle.policy.take().filter(|old| old.source().is_some())
        {
            let new = arn_conditions::add(&*self.state, place.scope, &old)?;
            let sizes = [&*old, &new].map(|policy| Some(size(policy)));
            key.lifecycle.policy = Some(Box::new(new));
            self.save_key(&key)?;
            self.index_policy(place, sizes[0], sizes[1])?;
        }
        Ok(())
    }
}
