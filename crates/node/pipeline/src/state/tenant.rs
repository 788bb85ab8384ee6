//! The tenant whose share of a cache, of memory or of a node's work an entry or a call takes.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use twinkeep_core::id::InstanceId;
use twinkeep_core::record::Binding;

/// An instance, or a group of entries that belong to no single instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Tenant(u64);

impl Tenant {
    /// For the cluster's own records, and for names that have no access to anything.
    pub(crate) const NONE: Self = Self(0);

    pub(crate) fn of(instance: InstanceId) -> Self {
        Self::hashed(&instance)
    }

    /// For a name that several instances may have. Each set of instances is a tenant of its own, so
    /// that one instance cannot move another's entry into its share by taking the same name.
    pub(super) fn of_all(instances: impl Iterator<Item = InstanceId>) -> Self {
        Self::hashed(&instances.collect::<Vec<_>>())
    }

    /// For a caller and its credentials: its first default instance, else the instance whose admin
    /// added it, else the cluster. Grants do not count, because any instance's admin can add one.
    pub(crate) fn of_caller(binding: &Binding) -> Self {
        let attached = &binding.attached;
        let sponsor = attached.sponsor.map(|(instance, _)| instance);
        match attached.defaults.instances.first().copied().or(sponsor) {
            Some(instance) => Self::of(instance),
            None if binding.grants.is_empty() && attached.policies.is_empty() => Self::NONE,
            None => Self::of(InstanceId::CLUSTER),
        }
    }

    pub(crate) const fn number(self) -> u64 {
        self.0
    }

    fn hashed(value: &impl Hash) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one(value))
    }
}
