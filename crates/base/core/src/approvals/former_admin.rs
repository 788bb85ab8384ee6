//! Remembers when a caller stopped being an admin. Needs cluster version 26.

use crate::access::{Grant, Role, Scope};
use crate::clock::UnixMs;
use crate::id::InstanceId;
use crate::name::CallerName;
use crate::record::{Binding, Record, impl_record};
use crate::state::{Fault, Read};

const PREFIX: &[u8] = b"former-admin/";

/// A revoked admin role. Row of the cluster table: `former-admin/`, the scope, the caller's name.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct FormerAdmin {
    /// The role's instance or [`InstanceId::CLUSTER`], and the caller.
    #[n(0)]
    pub key: (InstanceId, CallerName),
    /// When the role was last revoked.
    #[n(1)]
    pub until_ms: UnixMs,
}

impl FormerAdmin {
    /// Returns what the rows of a scope start with.
    #[must_use]
    pub fn prefix(scope: InstanceId) -> Vec<u8> {
        [PREFIX, scope.as_bytes()].concat()
    }

    /// Returns the scope that a grant administers, if it is an admin role on more than a key.
    #[must_use]
    pub const fn scope_of(grant: Grant) -> Option<InstanceId> {
        match (grant.role, grant.scope) {
            (Role::Admin, Scope::Cluster) => Some(InstanceId::CLUSTER),
            (Role::Admin, Scope::Instance(id)) => Some(id),
            _ => None,
        }
    }

    /// Returns until when a caller administered an instance or the cluster: [`UnixMs::MAX`] if it
    /// still does, and `None` if it never did.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn until_ms(
        state: &dyn Read,
        caller: &CallerName,
        instance: InstanceId,
    ) -> Result<Option<UnixMs>, Fault> {
        let scopes = [InstanceId::CLUSTER, instance];
        // In this order: one entry revokes the role and stores the record.
        let grants = Binding::load(state, caller)?.map(|one| one.grants).unwrap_or_default();
        if grants.into_iter().filter_map(Self::scope_of).any(|scope| scopes.contains(&scope)) {
            return Ok(Some(UnixMs::MAX));
        }
        let mut latest = None;
        for scope in scopes {
            let former = Self::load(state, &(scope, caller.clone()))?;
            latest = latest.max(former.map(|one| one.until_ms));
        }
        Ok(latest)
    }
}

impl_record!(
    FormerAdmin in Cluster,
    key: (InstanceId, CallerName) => [PREFIX, key.0.as_bytes(), key.1.as_str().as_bytes()]
);
