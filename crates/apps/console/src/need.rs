//! A permission that the user lacks, and the link to the page that gets it.

use twinkeep_core::access::{Permission, Role};

use crate::view::url;

/// The scope of a need that any instance would meet.
pub(crate) const ANY_INSTANCE: &str = "*";

#[derive(Debug, Clone)]
pub(crate) struct Need {
    pub(crate) permission: Permission,
    /// An instance, [`ANY_INSTANCE`], or empty for the whole cluster.
    pub(crate) scope: String,
    /// The page to open once the user has the permission.
    pub(crate) next: String,
}

impl Need {
    /// Finds the permission that a node's refusal names.
    pub(crate) fn named_in(message: &str) -> Option<Self> {
        let (_, rest) = message.split_once("permission ")?;
        let permission: Permission = rest.split(' ').next()?.parse().ok()?;
        let scope = if permission.class().has_resource() { ANY_INSTANCE } else { "" };
        Some(Self { permission, scope: scope.to_owned(), next: String::new() })
    }

    /// Returns the roles that have the permission, the least powerful first.
    pub(crate) fn roles(&self) -> impl Iterator<Item = Role> {
        use Role::{Admin, Auditor, KeyAdmin, KeyUser, Operator, Unsealer};
        let all = [Auditor, KeyUser, Unsealer, KeyAdmin, Operator, Admin];
        all.into_iter().filter(|role| role.permits(self.permission))
    }

    pub(crate) fn message(&self) -> String {
        let roles: Vec<_> = self.roles().map(role_name).collect();
        let roles = roles.join(&format!(" {} ", t!("needs-or")));
        let permission = self.permission.as_str();
        match self.scope.as_str() {
            _ if roles.is_empty() => t!("needs-policy", permission = permission),
            "" => t!("needs-cluster-role", permission = permission, roles = roles),
            _ => t!("needs-role", permission = permission, roles = roles),
        }
    }

    pub(crate) fn href(&self) -> String {
        let Self { permission, scope, next } = self;
        url("access/get", &[("permission", permission.as_str()), ("scope", scope), ("next", next)])
    }
}

pub(crate) fn role_name(role: Role) -> String {
    role.as_str().to_uppercase().replace('-', "_")
}
