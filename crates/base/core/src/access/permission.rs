//! Permissions. `options.proto` declares each one with its kind and its roles.

use super::Role;
use crate::closed_set::closed_set;
use crate::version::ClusterVersion;

include!(concat!(env!("OUT_DIR"), "/permission.rs"));

/// The options of a permission, which `options.proto` describes.
struct Options {
    kind: Kind,
    roles: &'static [Role],
    universal: bool,
    delegable: bool,
    included_in: Option<Permission>,
    order_matters: bool,
    since_version: u32,
}

impl Options {
    /// Returns the options of a permission that declares only its kind.
    const fn of(kind: Kind) -> Self {
        Self {
            kind,
            roles: &[],
            universal: false,
            delegable: false,
            included_in: None,
            order_matters: false,
            since_version: 0,
        }
    }
}

/// What a permission allows. It determines the [`Class`].
#[derive(Clone, Copy)]
enum Kind {
    UseKey,
    ManageKey,
    Secret,
    Basic,
    Administer,
}

/// How policies treat a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// On keys. Any policy can allow or deny it.
    Key,
    /// On secrets. Any policy can allow or deny it.
    Secret,
    /// On no resource. Every caller that a policy allows anything has it, and only a cluster-wide
    /// policy can deny it.
    Basic,
    /// Only a role allows it, and only a cluster-wide policy can deny it. The exceptions are in
    /// [`Permission::is_delegable`].
    Administrative,
}

impl Class {
    /// Tells whether policies are evaluated for each key or secret.
    #[must_use]
    pub const fn has_resource(self) -> bool {
        matches!(self, Self::Key | Self::Secret)
    }
}

impl Permission {
    /// The uses that need a key's secret material, and that whoever knows it can do offline.
    pub const PRIVATE_USES: [Self; 5] =
        [Self::Decrypt, Self::Sign, Self::GenerateMac, Self::DeriveSharedSecret, Self::Decapsulate];

    /// Returns how policies treat the permission.
    #[must_use]
    pub const fn class(self) -> Class {
        match self.options().kind {
            Kind::UseKey | Kind::ManageKey => Class::Key,
            Kind::Secret => Class::Secret,
            Kind::Basic => Class::Basic,
            Kind::Administer => Class::Administrative,
        }
    }

    /// Returns the permission that includes this one. PutSecretValue allows a patch only
    /// together with GetSecretValue.
    #[must_use]
    pub const fn broader(self) -> Option<Self> {
        self.options().included_in
    }

    /// Tells whether a policy can allow this administrative permission on a login role.
    #[must_use]
    pub const fn is_delegable(self) -> bool {
        self.options().delegable
    }

    /// Tells whether even a caller without any role or policy has the permission.
    #[must_use]
    pub const fn is_universal(self) -> bool {
        self.options().universal
    }

    /// Tells whether the permission is for a cryptographic operation with a key.
    #[must_use]
    pub const fn uses_key(self) -> bool {
        matches!(self.options().kind, Kind::UseKey)
    }

    /// Tells whether the result of the permission's changes depends on their order.
    #[must_use]
    pub const fn order_matters(self) -> bool {
        self.options().order_matters
    }

    /// Returns the cluster version that added the permission, or 0 if that was before version 27.
    pub(crate) const fn since_version(self) -> u32 {
        self.options().since_version
    }

    /// Tells whether this release adds the permission. A node of the previous release cannot decode
    /// it.
    #[must_use]
    pub const fn is_new(self) -> bool {
        self.since_version() > ClusterVersion::OLDEST_SERVED.0
    }

    /// Returns the permission's name in policies, without `kms:`: `GenerateDataKey`.
    #[must_use]
    pub fn action(self) -> String {
        self.as_str()
            .split('_')
            .map(|word| word[..1].to_owned() + &word[1..].to_ascii_lowercase())
            .collect()
    }
}

impl Role {
    /// Tells whether the role includes the permission.
    #[must_use]
    pub const fn permits(self, permission: Permission) -> bool {
        let mut roles = permission.options().roles;
        while let [role, rest @ ..] = roles {
            if *role as u8 == self as u8 {
                return true;
            }
            roles = rest;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_permissions_declare_their_version() {
        let without = Permission::ALL.iter().filter(|permission| permission.since_version() == 0);
        assert_eq!(without.count(), 177, "set `since_version` on the new permission");
    }
}
