//! A caller's binding, prepared for the checks of each call.

use std::hash::BuildHasher as _;
use std::net::IpAddr;
use std::sync::OnceLock;

use foldhash::fast::FixedState;
use twinkeep_core::access::{Permission, PermissionSet, Resource, Rights, Scope};
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_core::policy::{CallerPolicy, Class, Decision, Effect, Matched, Request, Subject};
use twinkeep_core::record::Binding;

/// A caller with its roles and policies.
#[derive(Debug)]
pub struct Caller {
    /// The caller's name.
    pub name: CallerName,
    /// What its roles and policies allow.
    pub rights: Rights,
    /// Identifies the caller for fair sharing of workers. Two callers may have the same value.
    pub share: u64,
    /// Its stored roles.
    pub binding: Binding,
    /// Where a policy allows it something.
    pub(crate) policy_scopes: Vec<InstanceId>,
    /// The permissions that a policy may give the caller on some resource.
    pub(crate) by_policy: PermissionSet,
    /// The permissions that a cluster-wide role or policy may give it.
    pub cluster_wide: PermissionSet,
    /// [`Binding::instances`], read when first needed.
    pub(super) instances: OnceLock<Vec<InstanceId>>,
}

/// Everything else is derived from the binding.
impl PartialEq for Caller {
    fn eq(&self, other: &Self) -> bool {
        self.binding == other.binding
    }
}

fn allowed_by<'a>(policies: impl Iterator<Item = &'a CallerPolicy>) -> PermissionSet {
    let statements = policies.flat_map(|attached| attached.policy.compiled());
    let allows = statements.filter(|(statement, _)| statement.effect == Effect::Allow);
    allows.fold(PermissionSet::default(), |all, (_, permissions)| all.union(*permissions))
}

impl Caller {
    /// Derives a caller's rights from its binding.
    pub fn of(binding: Binding) -> Self {
        let policy_scopes: Vec<_> = binding.attached.allowing_scopes().collect();
        let is_implied = |permission: &Permission| match permission.class() {
            Class::Basic => !policy_scopes.is_empty(),
            Class::Key | Class::Secret => !binding.attached.shared.is_empty(),
            Class::Administrative => false,
        };
        let implied: PermissionSet = Permission::ALL.iter().copied().filter(is_implied).collect();
        let policies = || binding.attached.policies.iter();
        let roles = binding.grants.iter().filter(|grant| grant.scope == Scope::Cluster);
        let cluster_wide = roles.map(|grant| PermissionSet::of(grant.role)).fold(
            allowed_by(policies().filter(|attached| attached.scope == InstanceId::CLUSTER)),
            PermissionSet::union,
        );
        Self {
            name: binding.caller.clone(),
            rights: Rights::of(&binding.grants),
            share: FixedState::default().hash_one(binding.caller.as_str()),
            by_policy: allowed_by(policies()).union(implied),
            cluster_wide,
            instances: OnceLock::new(),
            policy_scopes,
            binding,
        }
    }

    /// Tells whether a role or policy may allow the action on some resource.
    pub fn holds(&self, permission: Permission) -> bool {
        self.rights.hold(permission)
            || self.by_policy.contains(permission)
            || permission == Permission::GetCallerIdentity
    }

    /// Returns the statement that denies an action as a whole. Those on keys and secrets are
    /// decided for each resource instead.
    pub(crate) fn denying_statement(
        &self,
        permission: Permission,
        source: Option<IpAddr>,
    ) -> Option<Matched<'_>> {
        if permission.class().has_resource() || permission == Permission::GetCallerIdentity {
            return None;
        }
        self.decide(&Request::new(permission, Subject::Cluster, source)).denied_by
    }

    /// Decides an access request.
    pub fn decide<'a>(&'a self, request: &Request<'a>) -> Decision<'a> {
        use Permission::{PutAccessPoint, PutAccessPointPolicy, PutNetworkRule, PutPolicy};
        let mut decision = request.decide(&self.binding, &self.rights);
        // These write callers' policies too.
        if matches!(request.permission, PutAccessPoint | PutAccessPointPolicy | PutNetworkRule) {
            decision.denied_by =
                decision.denied_by.or_else(|| self.denying_statement(PutPolicy, request.source));
        }
        decision
    }

    /// Tells whether the caller still has the access that `before` had for an action on a resource.
    /// Changes in other instances do not matter.
    pub(crate) fn retains(
        &self,
        before: &Self,
        (permission, resource): (Permission, Resource),
        source: Option<IpAddr>,
    ) -> bool {
        if before.rights.allow(permission, resource) && !self.rights.allow(permission, resource) {
            return false;
        }
        if !permission.class().has_resource() {
            return self.denying_statement(permission, source).is_none();
        }
        let instance = match resource {
            Resource::Cluster => InstanceId::CLUSTER,
            Resource::Instance(instance) | Resource::Key(instance, _) => instance,
        };
        let applies = |one: &&CallerPolicy| [instance, InstanceId::CLUSTER].contains(&one.scope);
        let [now, before] = [self, before].map(|caller| &caller.binding.attached);
        now.policies.iter().filter(applies).eq(before.policies.iter().filter(applies))
            && now.shared.get(&instance) == before.shared.get(&instance)
    }

    /// Tells whether a policy allows it something in the instance.
    pub(crate) fn has_policy_in(&self, instance: InstanceId) -> bool {
        self.policy_scopes.iter().any(|scope| [instance, InstanceId::CLUSTER].contains(scope))
    }

    /// Tells whether it may have anything to do with the instance's secrets.
    pub(crate) fn reaches_secrets_of(&self, instance: InstanceId) -> bool {
        self.has_policy_in(instance)
            || self.rights.allow(Permission::DescribeSecret, Resource::Instance(instance))
    }
}
