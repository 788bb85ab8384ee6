//! The limits on access points, policies and network rules.

use std::collections::{BTreeMap, BTreeSet};

use super::{Catalog, Kind, NamedPolicy};
use crate::id::InstanceId;
use crate::name::NetworkRuleName;

/// Most definitions of each kind in a cluster.
const CLUSTER_MAX: u64 = 16_384;

/// What a definition counts against. An access point counts wherever one of its policies does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Cluster,
    Instance(InstanceId),
    /// This bounds the work of an edit of the rule.
    Rule(NetworkRuleName),
}

impl Scope {
    fn of(policy: &NamedPolicy) -> impl Iterator<Item = Self> {
        let rules = policy.network_rules.iter().cloned().map(Self::Rule);
        rules.chain([Self::Instance(policy.instance)])
    }
}

/// The number of definitions of one kind in one scope.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Quota(Kind, Scope);

impl Quota {
    /// Returns by how much each count changes when a part of the catalog is replaced.
    pub fn changes(old: &Catalog, new: &Catalog) -> BTreeMap<Self, i64> {
        let mut changes = BTreeMap::<Self, i64>::new();
        for (catalog, sign) in [(old, -1), (new, 1)] {
            let mut count = |kind: Kind, scopes: BTreeSet<Scope>| {
                for scope in scopes.into_iter().chain([Scope::Cluster]) {
                    *changes.entry(Self(kind, scope)).or_default() += sign;
                }
            };
            for point in catalog.access_points.values() {
                let policies = point.policies.iter().filter_map(|name| catalog.policies.get(name));
                count(Kind::AccessPoint, policies.flat_map(Scope::of).collect());
            }
            for policy in catalog.policies.values() {
                count(Kind::Policy, Scope::of(policy).collect());
            }
            for _ in catalog.network_rules.keys() {
                count(Kind::NetworkRule, BTreeSet::new());
            }
        }
        changes.retain(|_, change| *change != 0);
        changes
    }

    /// Returns the count's row of the cluster table.
    pub fn row(&self) -> Vec<u8> {
        let scope = match &self.1 {
            Scope::Cluster => String::new(),
            Scope::Instance(instance) => format!("instance/{instance}"),
            Scope::Rule(name) => format!("rule/{name}"),
        };
        format!("access-point-count/{}/{scope}", self.0 as u8).into_bytes()
    }

    /// Returns the limit, and what it limits. A catalog of an earlier cluster version is within all
    /// limits.
    pub fn limit(&self) -> (u64, String) {
        let (kind, max) = (self.0, Catalog::ENTRIES_MAX as u64);
        match &self.1 {
            Scope::Cluster => (CLUSTER_MAX, format!("{kind} definitions in a cluster")),
            Scope::Instance(instance) => (max, format!("{kind} definitions for {instance}")),
            Scope::Rule(name) => {
                (max, format!("{kind} definitions with network rule {name}; use another rule"))
            }
        }
    }
}
