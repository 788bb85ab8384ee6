//! A caller's binding, prepared for the checks of each call.

mod credentials;
mod groups;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, Hash};
use std::net::IpAddr;
use std::sync::OnceLock;

use foldhash::fast::FixedState;
use twinkeep_core::access::{Permission, PermissionSet, Resource, Rights, Scope};
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_core::policy::{CallerPolicy, Class, Decision, Effect, Matched, Request, Subject};
use twinkeep_core::record::{Binding, Defaults, KeyRecord, Record as _};
use twinkeep_core::state::{Fault, Read};
use twinkeep_crypto::Call;

use self::credentials::Credentials;
pub(crate) use self::groups::Group;
use self::groups::Groups;
pub use self::groups::PresentedGroups;
use super::tenant::Tenant;

/// A caller with its roles and policies.
#[derive(Debug)]
pub struct Caller {
    /// The caller's name.
    pub name: CallerName,
    /// What its roles and policies allow.
    pub rights: Rights,
    /// Identifies the caller and its tenant for fair sharing of workers; see [`Call::share`].
    pub share: u64,
    /// Its roles and policies, with those of its groups.
    pub binding: Binding,
    /// Where a policy allows it something.
    pub(crate) policy_scopes: Vec<InstanceId>,
    /// The permissions that a policy may give the caller on some resource.
    pub(crate) by_policy: PermissionSet,
    /// The permissions that a cluster-wide role or policy may give it.
    pub cluster_wide: PermissionSet,
    /// [`Binding::instances`], read when first needed.
    pub(super) instances: OnceLock<Vec<InstanceId>>,
    /// Read when first needed.
    pub(super) reach: OnceLock<Reach>,
    /// See [`Self::with_credentials`].
    credentials: Option<Box<Credentials>>,
    /// See [`Self::with_groups`].
    groups: Option<Box<Groups>>,
}

/// Where a caller's cluster-wide roles and policies apply.
#[derive(Debug)]
pub(crate) struct Reach {
    /// The permissions that they may give in any instance.
    pub(crate) everywhere: PermissionSet,
    /// Whether a policy allows something on keys or secrets in any instance.
    pub(crate) has_policy_everywhere: bool,
    /// Whether a policy allows something on the secret ids of login roles in any instance.
    pub(crate) is_delegate_everywhere: bool,
    /// What the statements that are limited to an instance may allow there.
    pub(crate) limited: BTreeMap<InstanceId, PermissionSet>,
}

impl Reach {
    pub(super) fn of(binding: &Binding, state: &dyn Read) -> Result<Self, Fault> {
        let mut limited = binding.cluster_policy_scopes(state)?;
        limited.values_mut().for_each(|allowed| *allowed = with_patch(*allowed));
        let unlimited = limited.remove(&InstanceId::CLUSTER).unwrap_or_default();
        let allowed = || Permission::ALL.iter().filter(|one| unlimited.contains(**one));
        Ok(Self {
            everywhere: with_cluster_roles(binding, unlimited),
            has_policy_everywhere: allowed().any(|one| one.class().has_resource()),
            is_delegate_everywhere: allowed().any(|one| one.is_delegable()),
            limited,
        })
    }
}

fn with_cluster_roles(binding: &Binding, permissions: PermissionSet) -> PermissionSet {
    let roles = binding.grants.iter().filter(|grant| grant.scope == Scope::Cluster);
    roles.map(|grant| PermissionSet::of(grant.role)).fold(permissions, PermissionSet::union)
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
    with_patch(
        allows.fold(PermissionSet::default(), |all, (_, permissions)| all.union(*permissions)),
    )
}

/// Adds PatchSecretValue where PutSecretValue may imply it.
fn with_patch(all: PermissionSet) -> PermissionSet {
    let may_patch =
        all.contains(Permission::PutSecretValue).then_some(Permission::PatchSecretValue);
    all.union(may_patch.into_iter().collect())
}

/// Returns the name under which limits count a caller's calls. Any instance's admin can give a
/// login role any caller, so the tokens that are confined to an instance must not count as that
/// caller.
pub(crate) fn account(name: &CallerName, only: Option<InstanceId>) -> CallerName {
    let Some(instance) = only else { return name.clone() };
    format!("{instance}.{:x}", FixedState::default().hash_one(name.as_str()))
        .parse()
        .expect("it has at most 53 valid characters")
}

fn share(tenant: Tenant, caller: &impl Hash) -> u64 {
    Call::share(tenant.number(), FixedState::default().hash_one(caller))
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
        let cluster_wide = with_cluster_roles(
            &binding,
            allowed_by(policies().filter(|attached| attached.scope == InstanceId::CLUSTER)),
        );
        Self {
            name: binding.caller.clone(),
            rights: Rights::of(&binding.grants),
            share: share(Tenant::of_caller(&binding), &binding.caller),
            by_policy: allowed_by(policies()).union(implied),
            cluster_wide,
            instances: OnceLock::new(),
            reach: OnceLock::new(),
            credentials: None,
            groups: None,
            policy_scopes,
            binding,
        }
    }

    /// Returns the caller with only its access in one instance, and its cluster-wide Denies.
    pub(super) fn confined(&self, instance: InstanceId, state: &dyn Read) -> Result<Self, Fault> {
        let (whole, mut binding) = (&self.binding, Binding::empty(self.name.clone()));
        for grant in &whole.grants {
            let scope = match grant.scope {
                Scope::Cluster => None,
                Scope::Instance(id) => Some(id),
                Scope::Key(id) => KeyRecord::load(state, &id)?.map(|key| key.instance),
            };
            binding.grants.extend((scope == Some(instance)).then_some(*grant));
        }
        let attached = &mut binding.attached;
        for one in &whole.attached.policies {
            if one.scope == instance {
                attached.policies.push(one.clone());
            } else if one.scope == InstanceId::CLUSTER {
                attached.policies.extend(one.denies());
            }
        }
        attached.shared.extend(whole.attached.shared.get_key_value(&instance));
        attached.defaults = Defaults { instances: vec![instance], pinned: true };
        Ok(Self { share: share(Tenant::of(instance), &instance), ..Self::of(binding) })
    }

    /// Tells whether a role or policy may allow the action on some resource.
    pub fn holds(&self, permission: Permission) -> bool {
        self.rights.hold(permission)
            || self.by_policy.contains(permission)
            || permission.is_universal()
    }

    /// Returns the statement that denies an action as a whole. Those on keys and secrets are
    /// decided for each resource instead.
    pub(crate) fn denying_statement(
        &self,
        permission: Permission,
        source: Option<IpAddr>,
    ) -> Option<Matched<'_>> {
        if permission.class().has_resource()
            || matches!(
                permission,
                Permission::GetCallerIdentity
                    | Permission::RevokeOwnToken
                    | Permission::ListApprovals
                    | Permission::ApproveChange
            )
        {
            return None;
        }
        self.decide(&Request::new(permission, Subject::Cluster, source)).denied_by
    }

    /// Decides an access request.
    pub fn decide<'a>(&'a self, request: &Request<'a>) -> Decision<'a> {
        use Permission::{PutAccessPoint, PutAccessPointPolicy, PutNetworkRule, PutPolicy};
        let mut decision = request.decide(&self.binding, &self.rights);
        if self.credentials.is_some() {
            decision = self.decide_for_any_credential(request, decision);
        }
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
        if !permission.class().has_resource() && !permission.is_delegable() {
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
}
