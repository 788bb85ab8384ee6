//! Keeps tenants that share a caller apart.
//!
//! Any instance's admin can give any caller access to that instance. This must not change what the
//! caller's names mean, or conflict with another tenant's changes. Unqualified names therefore
//! resolve in the caller's default instances, which only a cluster admin's calls change, and a
//! binding has a revision and a limit of grants for each instance. A caller without a default
//! stays in its first instance: only a cluster admin can give it a second one.

use std::collections::{BTreeMap, BTreeSet};

use crate::access::{Grant, PermissionSet, Role, Scope};
use crate::credential::{JwtIssuers, RuleDefaults};
use crate::id::{InstanceId, Revision};
use crate::name::CallerName;
use crate::pattern::ResourceKind;
pub use crate::record::Defaults;
use crate::record::policy::Effect;
use crate::record::{Binding, KeyRecord, Record, impl_record};
use crate::state::{Fault, Read, Table};

/// The start of the rows that list the callers for which [`Binding::lacks_defaults`] holds.
const NO_DEFAULTS_PREFIX: &[u8] = b"no-default-instance/";
/// Most of those rows that one listing examines.
const NO_DEFAULTS_SCANNED_MAX: usize = 4096;

/// What remains of a deleted binding, so that no other tenant takes over its caller's names. Row of
/// the cluster table: `former-caller/`, the caller's name.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct FormerCaller {
    /// The caller.
    #[n(0)]
    pub caller: CallerName,
    /// Its homes or default instances.
    #[n(1)]
    pub homes: BTreeSet<InstanceId>,
}

impl_record!(
    FormerCaller in Cluster,
    caller: CallerName => [b"former-caller/", caller.as_str().as_bytes()]
);

/// Changes a caller's roles or default instances.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct BindingChange {
    /// The caller.
    #[n(0)]
    pub caller: CallerName,
    /// The change.
    #[n(1)]
    pub edit: BindingEdit,
    /// The revision that the proposer saw.
    #[n(2)]
    pub expected: Option<Revision>,
    /// Whether that is the revision in the edit's [scopes](BindingEdit::scopes), instead of the
    /// whole binding's.
    #[n(3)]
    pub scoped: bool,
}

/// What a [`BindingChange`] does.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum BindingEdit {
    /// Adds grants.
    #[n(1)]
    Grant(#[n(0)] Vec<Grant>),
    /// Removes grants.
    #[n(2)]
    Revoke(#[n(0)] Vec<Grant>),
    /// Pins the default instances, or with none, removes them.
    #[n(3)]
    SetDefaults(#[n(0)] Vec<InstanceId>),
}

impl BindingEdit {
    /// Returns the scopes that the edit changes: instances, or [`InstanceId::CLUSTER`].
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn scopes(&self, state: &(impl Read + ?Sized)) -> Result<BTreeSet<InstanceId>, Fault> {
        match self {
            Self::Grant(grants) | Self::Revoke(grants) => scopes_of(state, grants),
            Self::SetDefaults(_) => Ok([InstanceId::CLUSTER].into()),
        }
    }

    /// Returns a caller's grants after the edit.
    #[must_use]
    pub fn grants_after(&self, mut held: Vec<Grant>) -> Vec<Grant> {
        match self {
            Self::Grant(grants) => held.extend(grants),
            Self::Revoke(grants) => held.retain(|grant| !grants.contains(grant)),
            Self::SetDefaults(_) => {}
        }
        held
    }
}

/// Returns the instance of a grant, or [`InstanceId::CLUSTER`] if it has none.
pub fn scope_of(state: &(impl Read + ?Sized), grant: Grant) -> Result<InstanceId, Fault> {
    Ok(match grant.scope {
        Scope::Cluster => InstanceId::CLUSTER,
        Scope::Instance(instance) => instance,
        Scope::Key(key) => {
            KeyRecord::load(state, &key)?.map_or(InstanceId::CLUSTER, |key| key.instance)
        }
    })
}

/// Returns the scope of each grant, as [`scope_of`] does.
pub fn scopes_of<'a>(
    state: &(impl Read + ?Sized),
    grants: impl IntoIterator<Item = &'a Grant>,
) -> Result<BTreeSet<InstanceId>, Fault> {
    grants.into_iter().map(|grant| scope_of(state, *grant)).collect()
}

/// Returns the row that marks a caller without default instances.
pub fn no_defaults_row(caller: &CallerName) -> Vec<u8> {
    [NO_DEFAULTS_PREFIX, caller.as_str().as_bytes()].concat()
}

/// Returns the default instances that the JWT issuers' rules assign.
pub fn rule_defaults(state: &(impl Read + ?Sized)) -> Result<RuleDefaults, Fault> {
    Ok(JwtIssuers::load(state, &())?.map(|all| all.defaults()).unwrap_or_default())
}

/// Tells whether access in `granted`, from an instance's admin, would give a second instance to a
/// caller without a default. [Local](crate::namesakes) access does not count.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn is_second_instance(
    state: &dyn Read,
    caller: &CallerName,
    granted: &BTreeSet<InstanceId>,
) -> Result<bool, Fault> {
    let (homes, binding) = match Binding::load(state, caller)? {
        // A group's access changes nobody's names.
        _ if caller.is_group() => return Ok(false),
        Some(binding) if !binding.attached.defaults.instances.is_empty() => return Ok(false),
        Some(one) => (&one.attached.homes | &one.named_by_cluster_policies(state)?, one),
        None => (
            FormerCaller::load(state, caller)?.map(|one| one.homes).unwrap_or_default(),
            Binding::empty(caller.clone()),
        ),
    };
    let mut new = Vec::new();
    for id in granted.difference(&homes) {
        new.extend((!binding.gets_local_access(state, *id)?).then_some(*id));
    }
    if new.is_empty() || homes.is_empty() && new.len() == 1 {
        return Ok(false);
    }
    let (rules, name) = (rule_defaults(state)?, caller.as_str());
    Ok(!rules.cover(name) && !new.iter().all(|id| rules.assign(name, *id)))
}

/// Returns the first callers that get a default instance from neither their binding nor a JWT rule.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn callers_without_defaults(
    state: &(impl Read + ?Sized),
    limit: usize,
) -> Result<Vec<String>, Fault> {
    let rules = rule_defaults(state)?;
    let rows = state.scan(Table::Cluster, NO_DEFAULTS_PREFIX, &[], NO_DEFAULTS_SCANNED_MAX)?;
    let callers = rows.iter().map(|(_, caller)| String::from_utf8_lossy(caller).into_owned());
    Ok(callers.filter(|caller| !rules.cover(caller)).take(limit).collect())
}

impl Binding {
    /// Returns the instances in which a role or policy that is not cluster-wide gives access.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn instances(&self, state: &(impl Read + ?Sized)) -> Result<BTreeSet<InstanceId>, Fault> {
        let mut instances = scopes_of(state, &self.grants)?;
        instances.extend(self.attached.allowing_scopes());
        instances.remove(&InstanceId::CLUSTER);
        Ok(instances)
    }

    /// Returns what its cluster-wide policies may allow in each instance that their resources name.
    /// [`InstanceId::CLUSTER`] stands for resources that are not limited to an instance.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn cluster_policy_scopes(
        &self,
        state: &(impl Read + ?Sized),
    ) -> Result<BTreeMap<InstanceId, PermissionSet>, Fault> {
        let mut scopes = BTreeMap::<_, PermissionSet>::new();
        let policies = self.attached.policies.iter().filter(|one| one.scope == InstanceId::CLUSTER);
        let statements = policies.flat_map(|one| one.policy.compiled());
        for (statement, permissions) in statements.filter(|(one, _)| one.effect == Effect::Allow) {
            for resource in &statement.resources {
                let scope = match (resource.instance, &resource.kind) {
                    (None, ResourceKind::Key(id)) => {
                        KeyRecord::load(state, id)?.map(|key| key.instance)
                    }
                    (instance, _) => instance.or(Some(InstanceId::CLUSTER)),
                };
                if let Some(allowed) = scope.map(|scope| scopes.entry(scope).or_default()) {
                    *allowed = allowed.union(*permissions);
                }
            }
        }
        Ok(scopes)
    }

    /// Returns the instances that the resources of its cluster-wide Allows name.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn named_by_cluster_policies(
        &self,
        state: &(impl Read + ?Sized),
    ) -> Result<BTreeSet<InstanceId>, Fault> {
        let scopes = self.cluster_policy_scopes(state)?.into_keys();
        Ok(scopes.filter(|scope| *scope != InstanceId::CLUSTER).collect())
    }

    /// Returns a revision that only changes in these scopes raise; `None` before the first one.
    pub fn revision_in<'a>(
        &self,
        scopes: impl IntoIterator<Item = &'a InstanceId>,
    ) -> Option<Revision> {
        let revisions = scopes.into_iter().filter_map(|scope| self.attached.revisions.get(scope));
        Revision::new(revisions.map(|revision| revision.get()).fold(0, u64::saturating_add)).ok()
    }

    /// Tells whether the caller has no default instance, and has access to some instances but not
    /// to the keys or secrets of all.
    pub fn lacks_defaults(&self) -> bool {
        let covers_all = |grant: &Grant| {
            grant.scope == Scope::Cluster && !matches!(grant.role, Role::Operator | Role::Unsealer)
        };
        self.attached.defaults.instances.is_empty()
            && !self.grants.iter().any(covers_all)
            && !self.attached.allowing_scopes().any(|scope| scope == InstanceId::CLUSTER)
            && (self.grants.iter().any(|grant| grant.scope != Scope::Cluster)
                || self.attached.allowing_scopes().next().is_some())
    }
}
