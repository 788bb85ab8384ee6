//! Remembers when a caller stopped being an admin.

use crate::access::{Grant, Role, Scope};
use crate::clock::UnixMs;
use crate::id::InstanceId;
use crate::name::CallerName;
use crate::record::index::{load_number, store_number};
use crate::record::{Binding, Record, impl_record};
use crate::state::{Fault, Read, Write};

const PREFIX: &[u8] = b"former-admin/";
/// Most records of a scope. A further revocation counts for every caller.
const MAX: u64 = 10_000;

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
    /// Returns what the rows of a scope start with. The row with this key holds their number.
    #[must_use]
    pub fn prefix(scope: InstanceId) -> Vec<u8> {
        [PREFIX, scope.as_bytes()].concat()
    }

    /// Returns the row with the time of the last revocation that found no room.
    fn overflow_row(scope: InstanceId) -> Vec<u8> {
        [Self::prefix(scope), b"*".to_vec()].concat()
    }

    /// Stores the record, or its time for all callers if the scope is full.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn remember(&self, state: &mut dyn Write) -> Result<(), Fault> {
        if Self::load(&*state, &self.key)?.is_none() {
            let (count_row, overflow_row) =
                (Self::prefix(self.key.0), Self::overflow_row(self.key.0));
            let count = load_number(&*state, &count_row)?;
            if count >= MAX {
                let until_ms = load_number(&*state, &overflow_row)?.max(self.until_ms);
                store_number(state, &overflow_row, until_ms);
                return Ok(());
            }
            store_number(state, &count_row, count + 1);
        }
        self.store(state);
        Ok(())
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
            let overflow = Some(load_number(state, &Self::overflow_row(scope))?);
            latest = latest.max(former.map(|one| one.until_ms)).max(overflow.filter(|ms| *ms > 0));
        }
        Ok(latest)
    }
}

impl_record!(
    FormerAdmin in Cluster,
    key: (InstanceId, CallerName) => [PREFIX, key.0.as_bytes(), key.1.as_str().as_bytes()]
);
