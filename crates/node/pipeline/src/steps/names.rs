//! Resolves unqualified names and omitted instances, so that another tenant cannot change what they
//! mean.

use std::borrow::Cow;

use twinkeep_core::access::{Permission, PermissionSet, Resource, Scope};
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::policy::Subject;
use twinkeep_core::state::Fault;

use super::message::AuditFields;
use super::principal::Principal;
use super::{AdmittedCall, Peer};
use crate::error::{CallError, Invalid};
use crate::parse::reference::AliasRef;
use crate::state::caller::Caller;
use crate::state::records::Records;

/// Where the unqualified names of a call resolve.
pub(super) enum NameScope<'a> {
    /// In every instance, for a caller with cluster-wide access.
    All,
    Within(Cow<'a, [InstanceId]>),
    /// Nowhere: the caller has or had access to several instances, and none is its default.
    Ambiguous,
}

impl<'a> NameScope<'a> {
    fn of(
        records: &Records,
        peer: &'a Peer,
        caller: &'a Caller,
        permission: Permission,
    ) -> Result<Self, Fault> {
        if peer.instance.is_some() {
            return Ok(Self::of_endpoint(peer));
        }
        if let Some(instance) = rule_default(peer, caller) {
            return Ok(Self::Within(vec![instance].into()));
        }
        let defaults = &caller.binding.attached.defaults;
        if !defaults.pinned && caller.cluster_wide.contains(permission) {
            let reach = records.reach_of(caller)?;
            if reach.everywhere.contains(permission) {
                return Ok(Self::All);
            }
            let limited = reach.limited.iter().filter(|(id, allowed)| {
                allowed.contains(permission) && !defaults.instances.contains(id)
            });
            return Ok(Self::Within(
                limited.map(|(id, _)| id).chain(&defaults.instances).copied().collect(),
            ));
        }
        if !defaults.instances.is_empty() {
            return Ok(Self::Within(defaults.instances.as_slice().into()));
        }
        let accessible = homes(records, caller)?;
        if accessible.len() > 1 {
            return Ok(Self::Ambiguous);
        }
        Ok(Self::Within(accessible.into()))
    }

    /// Returns the instances that the connection reaches.
    fn of_endpoint(peer: &'a Peer) -> Self {
        match (peer.instance, peer.token_instance()) {
            (Some(_), _) => Self::Within(peer.instance.as_slice().into()),
            (None, Some(only)) => Self::Within(vec![only].into()),
            (None, None) => Self::All,
        }
    }

    /// Returns its instances, or `None` for all.
    pub(super) fn instances(&self) -> Option<&[InstanceId]> {
        match self {
            Self::All => None,
            Self::Within(instances) => Some(&instances[..]),
            Self::Ambiguous => Some(&[]),
        }
    }

    /// Returns its instance, if it has exactly one.
    pub(super) fn only(&self) -> Option<InstanceId> {
        match self {
            Self::Within(instances) if instances.len() == 1 => Some(instances[0]),
            _ => None,
        }
    }
}

/// Returns the default instance of an authenticated JWT's rule, unless the caller's are pinned.
pub fn rule_default(peer: &Peer, caller: &Caller) -> Option<InstanceId> {
    match &peer.principal {
        Principal::Bearer(bearer) if !caller.binding.attached.defaults.pinned => {
            *bearer.0.default_instance.lock()
        }
        _ => None,
    }
}

/// Returns the instances that the names of a caller without a default could mean.
fn homes(records: &Records, caller: &Caller) -> Result<Vec<InstanceId>, Fault> {
    match &caller.binding.attached.homes {
        none if none.is_empty() => unreleased(records, records.instances_of(caller)?),
        homes => Ok(homes.iter().copied().collect()),
    }
}

/// Tells whether a caller has something to do with the keys or secrets of every instance.
fn covers_all(records: &Records, caller: &Caller) -> Result<bool, Fault> {
    // Every role that can do anything with a key can describe it.
    Ok(caller.cluster_wide != PermissionSet::default()
        && (caller.rights.allow(Permission::DescribeKey, Resource::Cluster)
            || records.reach_of(caller)?.has_policy_everywhere))
}

/// Tells whether a role or policy gives a caller anything in an instance.
pub fn has_access_to(
    records: &Records,
    caller: &Caller,
    instance: InstanceId,
) -> Result<bool, Fault> {
    Ok(records.instances_of(caller)?.contains(&instance)
        || records.reach_of(caller)?.limited.contains_key(&instance)
        || covers_all(records, caller)?
        || is_delegate_everywhere(records, caller)?)
}

/// Tells whether a cluster-wide policy gives a caller the secret ids of roles in every instance.
pub fn is_delegate_everywhere(records: &Records, caller: &Caller) -> Result<bool, Fault> {
    Ok(records.reach_of(caller)?.is_delegate_everywhere)
}

/// Returns the instances that a request could mean before its action is known. Of all instances,
/// it returns only two.
pub fn namespace_candidates<'a>(
    records: &Records,
    peer: &Peer,
    caller: &'a Caller,
) -> Result<Cow<'a, [InstanceId]>, Fault> {
    if let Some(instance) = rule_default(peer, caller) {
        return Ok(vec![instance].into());
    }
    Ok(match caller.binding.attached.defaults.instances.as_slice() {
        only @ [_] => only.into(),
        [] if covers_all(records, caller)? => {
            records.instances()?.unreleased().iter().copied().take(2).collect()
        }
        [] => match &records.reach_of(caller)?.limited {
            none if none.is_empty() => homes(records, caller)?.into(),
            limited => unreleased(records, &Vec::from_iter(limited.keys().copied()))?.into(),
        },
        several => unreleased(records, several)?.into(),
    })
}

/// Leaves out the instances that were released.
fn unreleased(records: &Records, instances: &[InstanceId]) -> Result<Vec<InstanceId>, Fault> {
    let mut kept = Vec::new();
    for id in instances {
        kept.extend(records.instance(*id)?.filter(|found| !found.is_released()).map(|_| *id));
    }
    Ok(kept)
}

/// Returns the instance in which a caller's unqualified key names resolve, if there is only one.
pub fn home_instance(
    records: &Records,
    peer: &Peer,
    caller: &Caller,
) -> Result<Option<InstanceId>, Fault> {
    Ok(match NameScope::of(records, peer, caller, Permission::DescribeKey)? {
        NameScope::All => {
            let all = records.instances()?;
            all.unreleased().first().copied().filter(|_| all.unreleased().len() == 1)
        }
        scope => scope.only(),
    })
}

impl AdmittedCall {
    pub(super) fn name_scope(&self) -> Result<NameScope<'_>, Fault> {
        NameScope::of(self.records(), &self.audit_record.peer, &self.caller, self.permission())
    }

    /// Explains why a name was not found, if it was sought only in a default instance that has been
    /// released. That default stays, so that a new instance cannot take over the caller's names.
    pub(super) fn check_default_exists(&self, scope: &NameScope<'_>) -> Result<(), CallError> {
        let defaults = &self.caller.binding.attached.defaults.instances;
        let Some(default) = scope.only().filter(|id| defaults.contains(id)) else { return Ok(()) };
        if self.records().instance(default)?.is_some_and(|found| found.is_released()) {
            return Err(CallError::NeedsMoreAccess(
                "the caller's default instance has been released; name an instance (--instance), \
                 or ask a cluster admin to run `twinkeep access set-default-instances`",
            ));
        }
        Ok(())
    }

    /// Returns the default instance that the caller has from the rule of its JWT.
    pub fn rule_default(&self) -> Option<InstanceId> {
        rule_default(&self.audit_record.peer, &self.caller)
    }

    /// Tells whether a policy allows the caller something in the instance.
    fn has_policy_in(&self, instance: InstanceId) -> bool {
        let is_reached = || {
            self.records().reach_of(&self.caller).is_ok_and(|reach| {
                reach.has_policy_everywhere || reach.limited.contains_key(&instance)
            })
        };
        let scopes = &self.caller.policy_scopes;
        scopes.contains(&instance) || scopes.contains(&InstanceId::CLUSTER) && is_reached()
    }

    /// Tells whether the caller may have anything to do with the instance's secrets.
    pub(super) fn reaches_secrets_of(&self, instance: InstanceId) -> bool {
        self.has_policy_in(instance)
            || self.caller.rights.allow(Permission::DescribeSecret, Resource::Instance(instance))
    }

    /// Returns the instance of a request that names none.
    pub fn default_instance(&self) -> Result<InstanceId, CallError> {
        self.only_instance(|id| {
            self.caller.decide(&self.request(Subject::Instance(id))).has_allow()
        })
    }

    /// Returns the only instance of the name scope, or the only one that `is_usable`.
    pub(super) fn only_instance(
        &self,
        is_usable: impl Fn(InstanceId) -> bool,
    ) -> Result<InstanceId, CallError> {
        let scope = self.name_scope()?;
        self.check_default_exists(&scope)?;
        let candidates = match scope {
            NameScope::All => {
                let all = self.records().instances()?;
                self.narrowed(all.unreleased().iter(), is_usable)?
            }
            NameScope::Within(instances) if instances.len() == 1 => instances.into_owned(),
            NameScope::Within(instances) => {
                self.narrowed(unreleased(self.records(), &instances)?.iter(), is_usable)?
            }
            NameScope::Ambiguous => Vec::new(),
        };
        let hint = "give an instance's name or id (--instance); it can be omitted only if the \
                    caller has exactly one default instance (`twinkeep access \
                    set-default-instances`)";
        let [only] = candidates[..] else {
            return Err(Invalid::Missing { field: "instance_id", hint }.into());
        };
        Ok(only)
    }

    /// Returns a single candidate as it is, and of several the first two that are usable.
    fn narrowed<'a>(
        &self,
        candidates: impl ExactSizeIterator<Item = &'a InstanceId>,
        is_usable: impl Fn(InstanceId) -> bool,
    ) -> Result<Vec<InstanceId>, CallError> {
        if candidates.len() <= 1 {
            return Ok(candidates.copied().collect());
        }
        let usable: Vec<_> = candidates.copied().filter(|id| is_usable(*id)).take(2).collect();
        if usable.is_empty() { Err(CallError::Denied(self.permission())) } else { Ok(usable) }
    }

    /// Finds the key of an alias. A key that will be denied is returned too, so that the audit
    /// record names it.
    pub(super) fn resolve(&self, alias: &AliasRef) -> Result<KeyId, CallError> {
        let (instance, key) = self.target(alias)?;
        self.audit_record.annotate(|fields| fields.resolved_key(instance, key));
        Ok(key)
    }

    /// Tells whether a key had an alias earlier, in the instance where the alias is now. If so, the
    /// audit record names that key.
    pub fn had_alias(&self, key: KeyId, alias: &AliasRef) -> Result<bool, CallError> {
        let Some(record) = self.records().key(key)? else { return Ok(false) };
        let had = record.lifecycle.former_aliases.contains(&alias.name)
            && self.target(alias)?.0 == record.instance;
        if had {
            self.audit_record.annotate(|fields| fields.resolved_key(record.instance, key));
        }
        Ok(had)
    }

    fn target(&self, alias: &AliasRef) -> Result<(InstanceId, KeyId), CallError> {
        let scope = match alias.instance {
            Some(_) => NameScope::of_endpoint(&self.audit_record.peer),
            None => self.name_scope()?,
        };
        if let NameScope::Ambiguous = scope {
            return Err(CallError::NoDefaultInstance(alias.to_string()));
        }
        let (mut first, mut more) = (None, Vec::new());
        self.records().alias_targets(alias, scope.instances(), |instance, key| match first {
            None => first = Some((instance, key)),
            Some(_) => more.push((instance, key)),
        })?;
        if !more.is_empty() {
            let mut by_key = Vec::new();
            for grant in &self.caller.binding.grants {
                if let Scope::Key(id) = grant.scope {
                    by_key.extend(self.records().key(id)?.map(|key| key.instance));
                }
            }
            // Every role that can do anything with a key can describe it.
            let has_access = |instance| {
                self.has_policy_in(instance)
                    || self
                        .caller
                        .rights
                        .allow(Permission::DescribeKey, Resource::Instance(instance))
                    || by_key.contains(&instance)
            };
            let mut own = first.into_iter().chain(more).filter(|(id, _)| has_access(*id));
            first = own.next();
            if own.next().is_some() {
                return Err(CallError::AmbiguousAlias(alias.name.clone()));
            }
        }
        let Some(found) = first else {
            self.audit_record.annotate(|fields| fields.instance = fields.instance.or(scope.only()));
            self.check_default_exists(&scope)?;
            return Err(self.missing(
                "a key with the alias",
                alias.to_string(),
                Permission::ListKeys,
            ));
        };
        Ok(found)
    }
}

/// Resolves the names of a call that was refused before its handler ran, so that its record is the
/// same as if the handler had refused it.
pub(super) fn annotate_refused(
    fields: &mut AuditFields,
    records: &Records,
    peer: &Peer,
    (caller, permission): (Option<&Caller>, Permission),
) -> Result<(), Fault> {
    let alias = fields.first_alias();
    let is_unqualified = match &alias {
        Some(alias) => alias.instance.is_none(),
        None => {
            permission.class().has_resource()
                && fields.instance_name.is_none()
                && fields.first_key().is_none()
        }
    };
    let scope = match caller.filter(|_| is_unqualified) {
        Some(caller) => match NameScope::of(records, peer, caller, permission)? {
            NameScope::Within(none) if none.is_empty() => NameScope::All,
            scope => scope,
        },
        None if alias.is_some() => NameScope::of_endpoint(peer),
        None => NameScope::All,
    };
    if let Some(name) = fields.instance_name.take()
        && let Some(instance) = records.instance_named(&name)?
    {
        fields.instance = Some(instance);
        fields.resolved_instance(instance);
    }
    if let Some(alias) = alias {
        let mut targets = Vec::new();
        records.alias_targets(&alias, scope.instances(), |instance, key| {
            targets.push((instance, key));
        })?;
        if let [(instance, key)] = targets[..] {
            fields.resolved_key(instance, key);
        }
    }
    let key = fields.first_key().map(|id| records.key(id)).transpose()?.flatten();
    fields.instance = fields.instance.or(key.map(|key| key.instance)).or(scope.only());
    Ok(())
}
