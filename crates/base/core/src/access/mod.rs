//! Role-based access: roles, their permissions, and the scope in which a caller holds a role.
//!
//! Every RPC declares exactly one [`Permission`], and [`Role::permits`] says which roles have it.
//! No role has every permission: an administrator who wants to use keys must grant that to an
//! identity, and the grant appears in the audit log.

mod permission;

use std::collections::HashMap;

pub use self::permission::{Class, Permission};
use crate::closed_set::closed_set;
use crate::id::{InstanceId, KeyId};

closed_set! {
    /// A set of permissions that goes together with a job.
    Role, "role", {
        /// Manages callers, their roles, and instances.
        Admin = 1, "admin";
        /// Unseals, seals, changes the membership, and says which zone leads.
        Operator = 2, "operator";
        /// Creates and manages keys; does not use them.
        KeyAdmin = 3, "key-admin";
        /// Uses keys; does not manage them.
        KeyUser = 4, "key-user";
        /// Reads the audit log and all metadata.
        Auditor = 5, "auditor";
        /// Submits unseal key shares.
        Unsealer = 6, "unsealer";
    }
}

/// Where a caller holds a role.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, minicbor::Encode, minicbor::Decode,
)]
pub enum Scope {
    /// Everywhere in the cluster.
    #[n(1)]
    Cluster,
    /// In one instance and on all its keys.
    #[n(2)]
    Instance(#[n(0)] InstanceId),
    /// On one key.
    #[n(3)]
    Key(#[n(0)] KeyId),
}

/// What a request touches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Resource {
    /// The cluster itself, or everything in it.
    Cluster,
    /// One instance, or everything in it.
    Instance(InstanceId),
    /// One key of an instance.
    Key(InstanceId, KeyId),
}

impl Scope {
    /// Tells whether a role held here reaches the resource.
    #[must_use]
    pub fn covers(self, resource: Resource) -> bool {
        match (self, resource) {
            (Self::Cluster, _) => true,
            (Self::Instance(held), Resource::Instance(i) | Resource::Key(i, _)) => held == i,
            (Self::Key(held), Resource::Key(_, key)) => held == key,
            (Self::Instance(_) | Self::Key(_), _) => false,
        }
    }
}

/// One role in one scope.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, minicbor::Encode, minicbor::Decode,
)]
pub struct Grant {
    /// The role.
    #[n(0)]
    pub role: Role,
    /// Where it holds.
    #[n(1)]
    pub scope: Scope,
}

impl Grant {
    /// Tells whether this grant lets its holder do the operation on the resource.
    #[must_use]
    pub fn allows(self, permission: Permission, resource: Resource) -> bool {
        self.role.permits(permission) && self.scope.covers(resource)
    }
}

/// A set of permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PermissionSet([u64; PERMISSION_WORDS]);

/// Words that hold a bit for every permission number.
const PERMISSION_WORDS: usize = {
    let (mut highest, mut rest) = (0, Permission::ALL);
    while let [permission, later @ ..] = rest {
        if *permission as usize > highest {
            highest = *permission as usize;
        }
        rest = later;
    }
    highest / 64 + 1
};

impl PermissionSet {
    /// Returns the permissions of a role.
    #[must_use]
    pub fn of(role: Role) -> Self {
        Permission::ALL.iter().copied().filter(|permission| role.permits(*permission)).collect()
    }

    /// Tells whether the permission is in the set.
    #[must_use]
    pub const fn contains(self, permission: Permission) -> bool {
        let (word, bit) = Self::place(permission);
        self.0[word] & bit != 0
    }

    /// Returns what is in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] | other.0[word]))
    }

    const fn place(permission: Permission) -> (usize, u64) {
        (permission as usize / 64, 1 << (permission as usize % 64))
    }
}

impl FromIterator<Permission> for PermissionSet {
    fn from_iter<I: IntoIterator<Item = Permission>>(permissions: I) -> Self {
        let mut set = Self::default();
        for (word, bit) in permissions.into_iter().map(Self::place) {
            set.0[word] |= bit;
        }
        set
    }
}

/// What a caller's grants come to: which permissions it has where. Made once from the grants, asked
/// with each call; however many grants there are, a question takes one or two looks.
#[derive(Clone, Debug, Default)]
pub struct Rights {
    /// Held in any scope at all.
    anywhere: PermissionSet,
    /// Held everywhere.
    cluster: PermissionSet,
    instances: HashMap<InstanceId, PermissionSet>,
    keys: HashMap<KeyId, PermissionSet>,
}

impl Rights {
    /// Returns what the grants come to.
    #[must_use]
    pub fn of(grants: &[Grant]) -> Self {
        let mut rights = Self::default();
        for grant in grants {
            let set = PermissionSet::of(grant.role);
            let held = match grant.scope {
                Scope::Cluster => &mut rights.cluster,
                Scope::Instance(instance) => rights.instances.entry(instance).or_default(),
                Scope::Key(key) => rights.keys.entry(key).or_default(),
            };
            *held = held.union(set);
            rights.anywhere = rights.anywhere.union(set);
        }
        rights
    }

    /// Tells whether any grant holds the permission, in whatever scope.
    #[must_use]
    pub const fn hold(&self, permission: Permission) -> bool {
        self.anywhere.contains(permission)
    }

    /// Tells whether any grant allows the operation on the resource.
    #[must_use]
    pub fn allow(&self, permission: Permission, resource: Resource) -> bool {
        let in_instance = |id| self.instances.get(id).is_some_and(|set| set.contains(permission));
        let on_key = |id| self.keys.get(id).is_some_and(|set| set.contains(permission));
        self.cluster.contains(permission)
            || match &resource {
                Resource::Cluster => false,
                Resource::Instance(instance) => in_instance(instance),
                Resource::Key(instance, key) => in_instance(instance) || on_key(key),
            }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn grant() -> impl Strategy<Value = Grant> {
        let scope = prop_oneof![
            Just(Scope::Cluster),
            (0..3_u8).prop_map(|n| Scope::Instance(InstanceId::from_bytes([n; 16]))),
            (0..3_u8).prop_map(|n| Scope::Key(KeyId::from_bytes([n; 16]))),
        ];
        (proptest::sample::select(Role::ALL), scope).prop_map(|(role, scope)| Grant { role, scope })
    }

    fn resource() -> impl Strategy<Value = Resource> {
        let instance = (0..3_u8).prop_map(|n| InstanceId::from_bytes([n; 16]));
        let key = (0..3_u8).prop_map(|n| KeyId::from_bytes([n; 16]));
        prop_oneof![
            Just(Resource::Cluster),
            instance.clone().prop_map(Resource::Instance),
            (instance, key).prop_map(|(instance, key)| Resource::Key(instance, key)),
        ]
    }

    proptest! {
        #[test]
        fn rights_agree_with_the_grants(
            grants in proptest::collection::vec(grant(), 0..6),
            permission in proptest::sample::select(Permission::ALL),
            resource in resource(),
        ) {
            let rights = Rights::of(&grants);
            let allowed = grants.iter().any(|grant| grant.allows(permission, resource));
            prop_assert_eq!(rights.allow(permission, resource), allowed);
            let held = grants.iter().any(|grant| grant.role.permits(permission));
            prop_assert_eq!(rights.hold(permission), held);
        }
    }

    #[test]
    fn no_role_reads_or_changes_secrets_and_every_other_permission_has_a_role() {
        for permission in Permission::ALL {
            let needs_policy = permission.class() == Class::Secret
                && !matches!(permission, Permission::DescribeSecret | Permission::ListSecrets);
            assert_eq!(
                Role::ALL.iter().any(|role| role.permits(*permission)),
                !needs_policy,
                "{permission}"
            );
        }
        for role in Role::ALL {
            assert!(Permission::ALL.iter().any(|p| !role.permits(*p)), "{role}");
        }
    }

    #[test]
    fn managing_keys_and_using_them_are_different_jobs() {
        for permission in [Permission::Decrypt, Permission::Sign, Permission::GenerateDataKey] {
            assert!(!Role::KeyAdmin.permits(permission) && !Role::Admin.permits(permission));
        }
        assert!(!Role::KeyUser.permits(Permission::CreateKey));
    }

    #[test]
    fn scope_reaches_down_and_never_up_or_aside() {
        let (i, j) = (InstanceId::from_bytes([1; 16]), InstanceId::from_bytes([2; 16]));
        let (k, l) = (KeyId::from_bytes([3; 16]), KeyId::from_bytes([4; 16]));
        assert!(Scope::Cluster.covers(Resource::Key(i, k)));
        assert!(Scope::Instance(i).covers(Resource::Key(i, k)));
        assert!(!Scope::Instance(i).covers(Resource::Key(j, k)));
        assert!(!Scope::Instance(i).covers(Resource::Cluster));
        assert!(Scope::Key(k).covers(Resource::Key(i, k)));
        assert!(!Scope::Key(k).covers(Resource::Key(i, l)));
        assert!(!Scope::Key(k).covers(Resource::Instance(i)));
    }
}
