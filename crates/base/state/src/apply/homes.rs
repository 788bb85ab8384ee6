//! Keeps a caller without a default instance in its first instance, from cluster version 22.

use std::collections::BTreeSet;

use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::policy::PolicyRefusal;
use twinkeep_core::record::{Binding, ClusterRecord, ClusterVersion, Record as _};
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
        if self.tracks_homes()? && is_second_instance(&*self.state, caller, granted)? {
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
        if !self.tracks_homes()? {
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
        if !homes.is_empty() && self.tracks_homes()? {
            FormerCaller { caller: binding.caller.clone(), homes }.store(self.state);
        }
        Ok(())
    }

    /// Gives homes to the existing callers without a default. If a caller's access has ended, they
    /// are the instances that created or changed its binding.
    pub(super) fn upgrade_homes(&mut self) -> Result<(), Fault> {
        self.for_each_binding(|this, mut binding| {
            this.add_homes(&mut binding)?;
            let attached = &mut binding.attached;
            if attached.defaults.instances.is_empty() && attached.homes.is_empty() {
                attached.homes.extend(attached.revisions.keys());
                attached.homes.extend(attached.sponsor.map(|(instance, _)| instance));
                attached.homes.remove(&InstanceId::CLUSTER);
            }
            if !attached.homes.is_empty() {
                binding.store(this.state);
            }
            Ok(())
        })
    }

    fn add_homes(&self, binding: &mut Binding) -> Result<(), Fault> {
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

    fn tracks_homes(&self) -> Result<bool, Fault> {
        let cluster = ClusterRecord::load(self.state, &())?;
        Ok(cluster.is_some_and(|cluster| cluster.version >= ClusterVersion::ACCESS_RULES))
    }
}
