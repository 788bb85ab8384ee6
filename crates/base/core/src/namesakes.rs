//! Lets an instance have its own caller under a name that others use too (ADR 111).
//!
//! A binding marks such an instance as *local*. The caller's access there is only for the tokens of
//! that instance's login roles, and gives the caller neither a home nor a default instance.

use crate::access_key::AccessKey;
use crate::access_point::{AccessPoint, Definition as _};
use crate::credential::Credential;
use crate::id::InstanceId;
use crate::login::LoginRole;
use crate::name::CallerName;
use crate::policy::{CallerPolicy, Effect, Policy};
use crate::record::Binding;
use crate::state::{Fault, Read};
use crate::tenancy::{rule_defaults, scope_of};

/// Tells whether a caller has a cluster-wide credential, or can get one without an admin.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn has_cluster_credentials(state: &dyn Read, caller: &CallerName) -> Result<bool, Fault> {
    Ok(has_stored_credentials(state, caller)? || rule_defaults(state)?.name(caller.as_str()))
}

/// As [`has_cluster_credentials`], but leaves out the JWTs that an issuer's rules accept.
///
/// # Errors
/// [`Fault`] when the store fails.
fn has_stored_credentials(state: &dyn Read, caller: &CallerName) -> Result<bool, Fault> {
    Ok(!Credential::of_caller(state, caller, 0, 1)?.is_empty()
        || AccessKey::active_count(state, caller)? > 0
        || AccessPoint::named(state, caller)?.is_some()
        || !LoginRole::of_caller(state, InstanceId::CLUSTER, caller, 1)?.is_empty())
}

impl CallerPolicy {
    /// Returns it without its Allows, unless nothing would remain.
    #[must_use]
    pub fn denies(&self) -> Option<Self> {
        let denies = self.policy.statements().iter().filter(|one| one.effect == Effect::Deny);
        let denies: Vec<_> = denies.cloned().collect();
        (!denies.is_empty()).then(|| Self {
            scope: self.scope,
            name: self.name.clone(),
            policy: Policy::new(denies),
            group: self.group.clone(),
        })
    }
}

impl Binding {
    /// Tells whether the access that an instance's admin gives now is local.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn gets_local_access(&self, state: &dyn Read, instance: InstanceId) -> Result<bool, Fault> {
        Ok(self.attached.local.contains(&instance)
            || !LoginRole::of_caller(state, instance, &self.caller, 1)?.is_empty()
                && !self.instances(state)?.contains(&instance)
                && !self.has_default(state, instance)?)
    }

    /// Tells whether a new login role makes the caller's existing access in an instance local.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn yields_to_role(&self, state: &dyn Read, instance: InstanceId) -> Result<bool, Fault> {
        if !self.instances(state)?.contains(&instance)
            || self.attached.local.contains(&instance)
            || self.has_default(state, instance)?
        {
            return Ok(false);
        }
        Ok(!self.attached.defaults.instances.is_empty()
            || rule_defaults(state)?.cover(self.caller.as_str())
            || !has_cluster_credentials(state, &self.caller)?)
    }

    fn has_default(&self, state: &dyn Read, instance: InstanceId) -> Result<bool, Fault> {
        Ok(self.attached.defaults.instances.contains(&instance)
            || rule_defaults(state)?.assign(self.caller.as_str(), instance))
    }

    /// Returns it as cluster-wide credentials have it: with only the Denies of its local instances.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn without_local_access(&self, state: &dyn Read) -> Result<Self, Fault> {
        let (local, mut binding) = (&self.attached.local, self.clone());
        binding.grants.clear();
        for grant in &self.grants {
            binding.grants.extend((!local.contains(&scope_of(state, *grant)?)).then_some(*grant));
        }
        let kept = |one: &CallerPolicy| match local.contains(&one.scope) {
            true => one.denies(),
            false => Some(one.clone()),
        };
        binding.attached.policies = self.attached.policies.iter().filter_map(kept).collect();
        binding.attached.shared.retain(|instance, _| !local.contains(instance));
        Ok(binding)
    }
}
