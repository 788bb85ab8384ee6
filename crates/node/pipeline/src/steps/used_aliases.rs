//! Keeps an alias that has been in use off material that its caller may know (ADR 115).

use twinkeep_core::access::Permission;
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::lifecycle::{AliasName, InstanceAlias, LifecycleRefusal, used_aliases};
use twinkeep_core::policy::{Request, Subject};
use twinkeep_core::record::Record as _;

use super::AdmittedCall;
use crate::error::CallError;
use crate::state::caller::Caller;

impl Caller {
    /// Tells whether the caller may decrypt with any key of a subject, or may allow itself that.
    pub fn may_read_later_data(&self, request: &Request<'_>) -> bool {
        let decrypt = Request { permission: Permission::Decrypt, ..*request }.at_worst();
        let put_policy = Request { permission: Permission::PutPolicy, ..*request };
        let decision = self.decide(&decrypt);
        decision.denied_by.is_none()
            && (decision.has_allow() || self.decide(&put_policy).is_allowed())
    }
}

impl AdmittedCall {
    /// Authorizes an alias for imported or external material, with which the data of the
    /// applications that use the name could be decrypted offline. `holder` is the key of that
    /// material, if it has the alias already.
    pub fn may_reuse_alias(
        &self,
        target: InstanceId,
        alias: &AliasName,
        holder: Option<KeyId>,
    ) -> Result<(), CallError> {
        let records = self.records();
        // An unqualified name can resolve in several instances, so the caller could also free the
        // name in one instance and create it in another.
        let instances = records.instances()?;
        let others = instances.unreleased().iter().copied().filter(|&instance| {
            let name = Subject::KeyName { instance, alias, is_transit: true };
            let frees = [Permission::DeleteAlias, Permission::ScheduleKeyDeletion];
            instance != target && frees.into_iter().any(|one| self.has(one, name))
        });
        for instance in [target].into_iter().chain(others) {
            let name = Subject::KeyName { instance, alias, is_transit: false };
            if self.caller.may_read_later_data(&self.request(name)) {
                continue;
            }
            // In this order: one entry removes the alias and records it as used.
            let view = records.control().view();
            let current = InstanceAlias::load(&*view, &(instance, alias.clone()))?;
            let is_taken = current.is_some_and(|current| Some(current.key) != holder);
            let is_new = holder.is_none() && self.permission() != Permission::UpdateAlias;
            if is_taken && is_new && instance == target {
                return Err(LifecycleRefusal::AliasExists(alias.clone()).into());
            }
            if is_taken || used_aliases::contains(&*view, instance, alias)? {
                return Err(CallError::UsedAlias(alias.clone()));
            }
        }
        Ok(())
    }
}
