//! Role bindings: the roles and policies of a caller.

use std::collections::{BTreeMap, BTreeSet};

use crate::access::{Grant, Permission, Resource, Role, Scope};
use crate::clock::UnixMs;
use crate::id::{InstanceId, Revision};
use crate::name::{CallerName, PolicyName};
use crate::record::impl_record;
use crate::record::policy::{Effect, Policy};

/// All grants of a caller. Row: the caller's name.
///
/// A binding whose grants were all revoked stays as an empty record: without its revision, an old
/// grant could be replayed.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Binding {
    /// The caller.
    #[n(0)]
    pub caller: CallerName,
    /// What it holds, sorted and without repetition.
    #[n(1)]
    pub grants: Vec<Grant>,
    /// Counts changes of this record.
    #[n(2)]
    pub revision: Revision,
    /// Its policies, and what else gives it access.
    #[cbor(n(3), with = "crate::cbor::omit_default", has_nil)]
    pub attached: Attachments,
}

impl Binding {
    /// Most grants of one caller in one scope; before cluster version 15, in all scopes together.
    pub const GRANTS_MAX: usize = 256;

    /// Returns the binding of a caller without any access.
    #[must_use]
    pub fn empty(caller: CallerName) -> Self {
        Self {
            caller,
            grants: Vec::new(),
            revision: Revision::FIRST,
            attached: Attachments::default(),
        }
    }

    /// Tells whether the caller has the admin role on the whole cluster.
    #[must_use]
    pub fn is_cluster_admin(&self) -> bool {
        self.grants.contains(&Grant { role: Role::Admin, scope: Scope::Cluster })
    }

    /// Replaces, adds or removes a policy.
    pub fn set_policy(&mut self, scope: InstanceId, name: &PolicyName, policy: Option<Policy>) {
        let policies = &mut self.attached.policies;
        policies.retain(|attached| (attached.scope, &attached.name) != (scope, name));
        let named = |policy| CallerPolicy { scope, name: name.clone(), policy, group: None };
        policies.extend(policy.map(named));
        policies.sort_by(|one, other| (one.scope, &one.name).cmp(&(other.scope, &other.name)));
    }

    /// Tells whether any grant allows the operation on the resource.
    #[must_use]
    pub fn allows(&self, permission: Permission, resource: Resource) -> bool {
        self.grants.iter().any(|grant| grant.allows(permission, resource))
    }
}

impl_record!(Binding in Bindings, caller: CallerName => [caller.as_str().as_bytes()]);

/// What a caller's binding holds besides its roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Attachments {
    /// Its policies, ordered by scope and name.
    #[n(0)]
    pub policies: Vec<CallerPolicy>,
    /// For each instance, how many policies of its keys and secrets allow the caller something.
    #[n(1)]
    pub shared: BTreeMap<InstanceId, u32>,
    /// The instance whose admin created the binding and whose quota it uses, and when the binding
    /// last changed.
    #[n(2)]
    pub sponsor: Option<(InstanceId, UnixMs)>,
    /// Its default instances.
    #[cbor(n(3), with = "crate::cbor::omit_default", has_nil)]
    pub defaults: Defaults,
    /// Counts the changes of its roles and policies in each instance, and in
    /// [`InstanceId::CLUSTER`], so that one tenant's changes do not conflict with another's.
    #[cbor(n(4), with = "crate::cbor::omit_default", has_nil)]
    pub revisions: BTreeMap<InstanceId, Revision>,
    /// The instances in which it has had access while it had no default.
    /// Its names resolve only if there is exactly one.
    #[cbor(n(5), with = "crate::cbor::omit_default", has_nil)]
    pub homes: BTreeSet<InstanceId>,
    /// The instances in which its access is only for the tokens of their
    /// own login roles. See [`crate::namesakes`].
    #[cbor(n(6), with = "crate::cbor::omit_default", has_nil)]
    pub local: BTreeSet<InstanceId>,
}

/// The instances in which a caller's unqualified names resolve. See [`crate::tenancy`].
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Defaults {
    /// The instances, sorted and without repetition.
    #[n(0)]
    pub instances: Vec<InstanceId>,
    /// Whether a cluster admin has set them explicitly. Grants then no longer change them.
    #[n(1)]
    pub pinned: bool,
}

impl Defaults {
    /// Most instances that can be set explicitly.
    pub const PINNED_MAX: usize = 64;
}

impl Attachments {
    /// Returns the scopes in which a policy allows the caller something.
    pub fn allowing_scopes(&self) -> impl Iterator<Item = InstanceId> {
        let allows = |attached: &&CallerPolicy| {
            attached.policy.statements().iter().any(|statement| statement.effect == Effect::Allow)
        };
        self.policies
            .iter()
            .filter(allows)
            .map(|attached| attached.scope)
            .chain(self.shared.keys().copied())
    }
}

/// A policy of a caller.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct CallerPolicy {
    /// The instance in which it applies, or [`InstanceId::CLUSTER`].
    #[n(0)]
    pub scope: InstanceId,
    /// Its name, unique for the caller and scope.
    #[n(1)]
    pub name: PolicyName,
    /// Its statements.
    #[n(2)]
    pub policy: Policy,
    /// The group that the caller has it from. It is not stored.
    #[cbor(skip)]
    pub group: Option<CallerName>,
}

impl CallerPolicy {
    /// Most policies of one caller in one scope.
    pub const MAX: usize = 10;
}
