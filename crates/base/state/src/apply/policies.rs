//! Attaches policies to callers, keys and secrets.

use std::collections::BTreeSet;

use twinkeep_core::access::Scope;
use twinkeep_core::groups::{GROUP_POLICY_BYTES_MAX, GROUP_POLICY_BYTES_MIN, policy_bytes_row};
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::key::KeyState;
use twinkeep_core::lifecycle::LifecycleRefusal;
use twinkeep_core::login::LoginRole;
use twinkeep_core::name::{CallerName, PolicyName};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::policy::{
    CallerPolicy, Policy, PolicyChange, PolicyLocation, PolicyRefusal, Subject, Target, Usage,
    index_labels,
};
use twinkeep_core::record::index::{load_number, store_number};
use twinkeep_core::record::{Binding, ClusterRecord, InstanceRecord, KeyRecord, Record, rules};
use twinkeep_core::secret::{Secret, SecretRefusal};
use twinkeep_core::state::Fault;

use super::{Apply, Stop, next_revision, now_ms};
use crate::arn_conditions;

pub(super) fn size(policy: &Policy) -> u64 {
    twinkeep_core::record::to_bytes(policy).len() as u64
}

impl Apply<'_> {
    pub(super) fn set_policy(
        &mut self,
        change: PolicyChange,
        actor: Option<CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let PolicyChange { place, mut policy, expected, origin } = change;
        // The proposer has done this too, but the version may have risen or a role appeared since.
        if let Some(policy) = &mut policy
            && cluster.rules().has_account_names()
        {
            *policy = arn_conditions::add(&*self.state, place.scope, policy)?;
        }
        self.check_unmanaged(&place)?;
        let check = |found| {
            if found == expected {
                Ok(())
            } else {
                Err(Refusal::RevisionMismatch { expected, found })
            }
        };
        match (PolicyLocation::load(self.state, &place)?, &policy) {
            (None, None) => {
                return Err(Refusal::from(PolicyRefusal::Missing(place.target)).into());
            }
            (None, Some(_))
                if Usage::of(self.state, place.scope)?.policies >= Usage::POLICIES_MAX =>
            {
                return Err(Refusal::limit("policies in one instance", Usage::POLICIES_MAX).into());
            }
            (None, Some(_)) if place.scope != InstanceId::CLUSTER => {
                InstanceRecord::load(self.state, &place.scope)?
                    .ok_or(Refusal::NoInstance(place.scope))?
                    .check_not_released()?;
            }
            _ => {}
        }
        let stored = place.stored(self.state)?.0;
        let (before, after) = (stored.as_ref().map(size), policy.as_ref().map(size));
        let [allowed_before, allowed] =
            [&stored, &policy].map(|policy| place.target.allowed_callers(policy.as_ref()));
        if after > before
            && Usage::of(self.state, place.scope)?.policy_bytes + after.unwrap_or(0)
                > Usage::POLICY_BYTES_MAX + before.unwrap_or(0)
        {
            return Err(Refusal::limit(
                "bytes of policies in one instance",
                Usage::POLICY_BYTES_MAX,
            )
            .into());
        }
        if after > before
            && self.group_policy_bytes(&place, before, after)? > Some(GROUP_POLICY_BYTES_MAX)
        {
            let what = "bytes of the policies of groups in one instance";
            return Err(Refusal::limit(what, GROUP_POLICY_BYTES_MAX).into());
        }
        let is_sponsored = self.is_sponsored(actor.as_ref())?;
        let sponsor =
            Some(place.scope).filter(|scope| is_sponsored && *scope != InstanceId::CLUSTER);
        if let Some(instance) = sponsor {
            for caller in allowed.difference(&allowed_before) {
                self.check_home(caller, &[instance].into())?;
            }
        }
        match &place.target {
            Target::Caller(caller, name) => {
                let binding = Binding::load(self.state, caller)?;
                check(place.revision(self.state)?)?;
                self.set_caller_policy((caller, binding), (place.scope, name), policy, sponsor)?;
            }
            Target::Key(id) => {
                let mut key = KeyRecord::load(self.state, id)?
                    .filter(|key| key.instance == place.scope)
                    .ok_or(Refusal::NoKey(*id))?;
                check(Some(key.revision))?;
                if key.state == KeyState::Destroyed {
                    return Err(LifecycleRefusal::State(*id, key.state).into());
                }
                self.share(place.scope, key.lifecycle.policy.as_deref(), policy.as_ref(), sponsor)?;
                key.lifecycle.policy = policy.map(Box::new);
                self.touch(&mut key)?;
                self.save_key(&key)?;
            }
            Target::Secret(name) => {
                let secret = Secret::load(self.state, &(place.scope, name.clone()))?
                    .ok_or_else(|| SecretRefusal::Missing(name.clone()))?;
                check((origin == Some(secret.origin)).then_some(secret.revision))?;
                self.share(place.scope, secret.policy.as_deref(), policy.as_ref(), sponsor)?;
                let (revision, updated_ms) = (next_revision(secret.revision)?, now_ms(self.state)?);
                Secret { policy: policy.map(Box::new), revision, updated_ms, ..secret }
                    .store(self.state);
            }
        }
        self.index_policy(&place, before, after)?;
        if !is_sponsored {
            for caller in allowed_before.symmetric_difference(&allowed) {
                let granted = allowed.contains(caller).then_some(place.scope);
                self.follow_access(caller, &granted.into_iter().collect())?;
            }
        }
        Ok(Applied::Cluster)
    }

    fn set_caller_policy(
        &mut self,
        (caller, old): (&CallerName, Option<Binding>),
        (scope, name): (InstanceId, &PolicyName),
        policy: Option<Policy>,
        sponsor: Option<InstanceId>,
    ) -> Result<(), Stop> {
        let mut binding = old.clone().unwrap_or_else(|| Binding::empty(caller.clone()));
        sponsor.into_iter().try_for_each(|instance| self.mark_granted(&mut binding, instance))?;
        binding.set_policy(scope, name, policy);
        if binding.attached.policies.iter().filter(|attached| attached.scope == scope).count()
            > CallerPolicy::MAX
        {
            return Err(Refusal::limit(
                "policies of one caller in one scope; combine some",
                CallerPolicy::MAX as u64,
            )
            .into());
        }
        if self.locks_out(old.as_ref(), &binding)? {
            return Err(Refusal::from(PolicyRefusal::Lockout).into());
        }
        if old.is_none() {
            self.make_room(1, sponsor, &BTreeSet::new())?;
        }
        self.count_change(&mut binding, &[scope].into())?;
        Ok(self.save_binding(&mut binding, old.map(|old| old.revision), sponsor)?)
    }

    /// Notes in their bindings which callers a key's or secret's policy allows something, so that
    /// their calls are let in.
    fn share(
        &mut self,
        instance: InstanceId,
        before: Option<&Policy>,
        after: Option<&Policy>,
        sponsor: Option<InstanceId>,
    ) -> Result<(), Stop> {
        let [before, after] = [before, after]
            .map(|policy| policy.into_iter().flat_map(Policy::grantees).collect::<BTreeSet<_>>());
        let mut new = 0;
        for caller in after.difference(&before) {
            new += u64::from(Binding::load(self.state, caller)?.is_none());
        }
        self.make_room(new, sponsor, &after)?;
        for caller in before.symmetric_difference(&after) {
            self.count_share(
                caller,
                instance,
                if after.contains(caller) { 1 } else { -1 },
                sponsor,
            )?;
        }
        Ok(())
    }

    fn count_share(
        &mut self,
        caller: &CallerName,
        instance: InstanceId,
        change: i32,
        sponsor: Option<InstanceId>,
    ) -> Result<(), Fault> {
        let old = Binding::load(self.state, caller)?;
        let found: Option<Revision> = old.as_ref().map(|old| old.revision);
        let mut binding = old.unwrap_or_else(|| Binding::empty(caller.clone()));
        if sponsor.is_some() && change > 0 {
            self.mark_granted(&mut binding, instance)?;
        }
        let count = binding.attached.shared.entry(instance).or_default();
        *count = count.saturating_add_signed(change);
        binding.attached.shared.retain(|_, count| *count > 0);
        self.save_binding(&mut binding, found, sponsor)
    }

    /// Forgets the policy of a key or secret that is deleted.
    pub(super) fn drop_policy(
        &mut self,
        place: &PolicyLocation,
        policy: Option<&Policy>,
    ) -> Result<(), Fault> {
        let Some(policy) = policy else { return Ok(()) };
        for caller in policy.grantees().collect::<BTreeSet<_>>() {
            self.count_share(&caller, place.scope, -1, None)?;
        }
        self.index_policy(place, Some(size(policy)), None)
    }

    /// Deletes up to `limit` caller policies of an instance that is released, and tells whether
    /// there were any.
    pub(super) fn drop_caller_policies(
        &mut self,
        instance: InstanceId,
        limit: usize,
    ) -> Result<bool, Fault> {
        let places = PolicyLocation::list(
            self.state,
            &[PolicyLocation::prefix(Some(instance)), b"caller/".to_vec()].concat(),
            &[],
            limit,
        )?;
        for place in &places {
            let before = place.stored(self.state)?.0.as_ref().map(size);
            if let Target::Caller(caller, name) = &place.target
                && let Some(mut binding) = Binding::load(self.state, caller)?
            {
                let found = Some(binding.revision);
                binding.set_policy(instance, name, None);
                self.save_binding(&mut binding, found, None)?;
            }
            self.index_policy(place, before, None)?;
        }
        Ok(!places.is_empty())
    }

    /// Refuses new tags or aliases that would widen the actor's own access.
    pub(super) fn check_no_gain(
        &self,
        actor: Option<&CallerName>,
        before: Subject<'_>,
        after: Subject<'_>,
    ) -> Result<(), Stop> {
        let version = ClusterRecord::load(self.state, &())?.ok_or(Refusal::Unsigned)?.version;
        let Some(mut binding) = self.binding_of(actor)? else { return Ok(()) };
        for group in self.groups.denying(&*self.state)? {
            Binding::load(self.state, &group)?
                .iter()
                .for_each(|one| binding.add_group(&one.denies()));
        }
        let mut roles = Vec::new();
        if let Subject::Key(key) = before
            && key.lifecycle.policy.is_some()
        {
            let all = LoginRole::of_caller(&*self.state, key.instance, &binding.caller, usize::MAX);
            roles.extend(all?.iter().filter_map(LoginRole::identity));
        }
        // A cluster-wide credential is not exempt because its local namesake is an admin.
        let cluster_wide = Some(binding.without_local_access(&*self.state)?).filter(|own| {
            own.grants.iter().any(|grant| grant.scope == Scope::Cluster)
                || own.attached.allowing_scopes().any(|scope| scope == InstanceId::CLUSTER)
        });
        if binding.would_gain(&roles, before, after, version)
            || cluster_wide.is_some_and(|own| own.would_gain(&[], before, after, version))
        {
            return Err(Refusal::from(PolicyRefusal::OwnGain).into());
        }
        Ok(())
    }

    /// Returns the size of an instance's policies of groups, if one of them changes its size.
    fn group_policy_bytes(
        &self,
        place: &PolicyLocation,
        before: Option<u64>,
        after: Option<u64>,
    ) -> Result<Option<u64>, Fault> {
        if place.scope == InstanceId::CLUSTER
            || !matches!(&place.target, Target::Caller(caller, _) if caller.is_group())
        {
            return Ok(None);
        }
        let stored = load_number(&*self.state, &policy_bytes_row(place.scope))?;
        let counted = |size: Option<u64>| size.map_or(0, |size| size.max(GROUP_POLICY_BYTES_MIN));
        Ok(Some((stored + counted(after)).saturating_sub(counted(before))))
    }

    /// Updates the indexes and the usage, given the policy's size before and after. A new policy
    /// must be stored first.
    pub(super) fn index_policy(
        &mut self,
        place: &PolicyLocation,
        before: Option<u64>,
        after: Option<u64>,
    ) -> Result<(), Fault> {
        let mut usage = Usage::of(self.state, place.scope)?;
        usage.replace_policy(before, after);
        usage.store(self.state);
        if let Some(bytes) = self.group_policy_bytes(place, before, after)? {
            store_number(self.state, &policy_bytes_row(place.scope), bytes);
        }
        if after.is_some() {
            place.store(self.state);
        } else {
            self.state.delete(PolicyLocation::TABLE, &place.own_row());
        }
        if rules(self.state)?.has_indexes() {
            let policy = if after.is_some() { place.stored(self.state)?.0 } else { None };
            index_labels(self.state, place, policy.as_ref())?;
        }
        Ok(())
    }
}
