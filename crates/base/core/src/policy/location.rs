//! Where policies are attached, and how much of its quota each scope uses.

use std::collections::BTreeSet;
use std::fmt;

use crate::id::{InstanceId, KeyId, Revision};
use crate::name::{CallerName, PolicyName};
use crate::record::policy::{Effect, Policy};
use crate::record::rules;
use crate::record::{Binding, KeyRecord, Record, impl_record};
use crate::secret::{Secret, SecretName};
use crate::state::{Fault, Read, Table};

/// What a policy is attached to, within its scope.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Target {
    /// A caller, under a name.
    #[n(1)]
    Caller(#[n(0)] CallerName, #[n(1)] PolicyName),
    /// A key.
    #[n(2)]
    Key(#[n(0)] KeyId),
    /// A secret.
    #[n(3)]
    Secret(#[n(0)] SecretName),
}

impl Target {
    /// Returns the callers that a policy on this target allows something.
    pub fn allowed_callers(&self, policy: Option<&Policy>) -> BTreeSet<CallerName> {
        let Some(policy) = policy else { return BTreeSet::new() };
        match self {
            Self::Caller(caller, _) => {
                let allows = policy.statements().iter().any(|one| one.effect == Effect::Allow);
                allows.then(|| caller.clone()).into_iter().collect()
            }
            Self::Key(_) | Self::Secret(_) => policy.grantees().collect(),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Caller(caller, name) => write!(f, "caller/{caller}/{name}"),
            Self::Key(id) => write!(f, "key/{id}"),
            Self::Secret(name) => write!(f, "secret/{name}"),
        }
    }
}

/// Says that a policy exists. Row of the cluster table: `policy/`, scope, target.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct PolicyLocation {
    /// Its instance, or [`InstanceId::CLUSTER`].
    #[n(0)]
    pub scope: InstanceId,
    /// What it is attached to.
    #[n(1)]
    pub target: Target,
}

impl PolicyLocation {
    /// The start of every row.
    pub const PREFIX: &[u8] = b"policy/";

    /// Reads the policy, and the revision of the record that holds it.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn stored(
        &self,
        state: &(impl Read + ?Sized),
    ) -> Result<(Option<Policy>, Option<Revision>), Fault> {
        let found = match &self.target {
            Target::Caller(caller, name) => Binding::load(state, caller)?.map(|binding| {
                let attached = binding
                    .attached
                    .policies
                    .into_iter()
                    .find(|attached| (attached.scope, &attached.name) == (self.scope, name));
                (attached.map(|attached| attached.policy), binding.revision)
            }),
            Target::Key(id) => KeyRecord::load(state, id)?
                .map(|key| (key.lifecycle.policy.map(|policy| *policy), key.revision)),
            Target::Secret(name) => Secret::load(state, &(self.scope, name.clone()))?
                .map(|secret| (secret.policy.map(|policy| *policy), secret.revision)),
        };
        Ok(found.map_or((None, None), |(policy, revision)| (policy, Some(revision))))
    }

    /// Returns the revision that a change of the policy must name.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn revision(&self, state: &(impl Read + ?Sized)) -> Result<Option<Revision>, Fault> {
        match &self.target {
            Target::Caller(caller, _) if rules(state)?.has_tenants() => {
                Ok(Binding::load(state, caller)?.and_then(|found| found.revision_in([&self.scope])))
            }
            _ => Ok(self.stored(state)?.1),
        }
    }

    /// Returns what the rows of one scope, or of all, start with.
    #[must_use]
    pub fn prefix(scope: Option<InstanceId>) -> Vec<u8> {
        [Self::PREFIX, scope.as_ref().map_or(&[], |scope| scope.as_bytes())].concat()
    }
}

impl Record for PolicyLocation {
    const TABLE: Table = Table::Cluster;
    type Id = Self;

    fn row(id: &Self) -> Vec<u8> {
        [Self::prefix(Some(id.scope)), id.target.to_string().into_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(self)
    }
}

/// What a scope uses of its access quotas. Row of the cluster table: `access-usage/`, scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Usage {
    /// An instance, or [`InstanceId::CLUSTER`].
    #[n(0)]
    pub scope: InstanceId,
    /// The bindings that the instance sponsors; for the cluster, all bindings.
    #[n(1)]
    pub bindings: u64,
    /// The policies of the scope.
    #[n(2)]
    pub policies: u64,
    /// Their stored size.
    #[n(3)]
    pub policy_bytes: u64,
}

impl Usage {
    /// Most bindings of a cluster.
    pub const BINDINGS_MAX: u64 = 65_536;
    /// Most bindings that the admins of one instance can create. As many are reserved for
    /// cluster-wide admins.
    pub const SPONSORED_MAX: u64 = 4096;
    /// Most policies of a scope.
    pub const POLICIES_MAX: u64 = 100_000;
    /// Most bytes of those policies.
    pub const POLICY_BYTES_MAX: u64 = 32 << 20;

    /// Counts a change, given the policy's size before and after.
    pub fn replace_policy(&mut self, before: Option<u64>, after: Option<u64>) {
        self.policies =
            (self.policies + u64::from(after.is_some())).saturating_sub(before.is_some().into());
        self.policy_bytes =
            (self.policy_bytes + after.unwrap_or(0)).saturating_sub(before.unwrap_or(0));
    }

    /// Reads the usage of a scope.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of(state: &(impl Read + ?Sized), scope: InstanceId) -> Result<Self, Fault> {
        let bindings = match Self::load(state, &scope)? {
            Some(usage) => return Ok(usage),
            None if scope == InstanceId::CLUSTER => {
                state.scan(Table::Bindings, &[], &[], usize::MAX)?.len() as u64
            }
            None => 0,
        };
        Ok(Self { scope, bindings, policies: 0, policy_bytes: 0 })
    }
}

impl_record!(Usage in Cluster, scope: InstanceId => [b"access-usage/", scope.as_bytes()]);
