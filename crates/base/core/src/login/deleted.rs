//! Deleted login roles, which are remembered for the audit records of logins that still arrive.

use super::{AuthMount, LoginRole, RoleKey, Selector};
use crate::clock::{DAY_MS, UnixMs};
use crate::id::InstanceId;
use crate::name::CallerName;
use crate::record::index::{load_number, store_number};
use crate::record::{Record as _, impl_record};
use crate::state::{Fault, Read, Write};

/// A deleted role. Row of the cluster table: `login-deleted/`, its row in the selector index.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct DeletedRole {
    /// The row by which a login found it.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub index_row: Vec<u8>,
    /// Its name.
    #[n(1)]
    pub key: RoleKey,
    /// The caller of its tokens.
    #[n(2)]
    pub caller: CallerName,
    /// When the record expires.
    #[n(3)]
    pub expires_ms: UnixMs,
}

impl DeletedRole {
    /// The start of every row of this kind.
    pub const PREFIX: &[u8] = b"login-deleted/";
    const KEPT_MS: u64 = 32 * DAY_MS;
    /// Most records of an instance. Further roles are not remembered.
    const MAX: u64 = 10_000;

    /// Returns the records of a role that is being deleted.
    pub fn of(role: &LoginRole, now_ms: UnixMs) -> impl Iterator<Item = Self> {
        role.index_rows().map(move |index_row| Self {
            index_row,
            key: role.key.clone(),
            caller: role.settings.caller.clone(),
            expires_ms: now_ms.saturating_add(Self::KEPT_MS),
        })
    }

    /// Stores a new record if its instance has room, and tells whether it had.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn insert(&self, state: &mut dyn Write) -> Result<bool, Fault> {
        let count = load_number(&*state, &self.count_row())?;
        if count < Self::MAX {
            store_number(state, &self.count_row(), count + 1);
            self.store(state);
        }
        Ok(count < Self::MAX)
    }

    /// Deletes a stored record.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn remove(&self, state: &mut dyn Write) -> Result<(), Fault> {
        let count = load_number(&*state, &self.count_row())?;
        store_number(state, &self.count_row(), count.saturating_sub(1));
        state.delete(Self::TABLE, &self.own_row());
        Ok(())
    }

    fn count_row(&self) -> Vec<u8> {
        [Self::PREFIX, b"count/", self.key.instance.as_bytes()].concat()
    }

    /// Finds the role that [`LoginRole::find`] would have found.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn find(
        state: &dyn Read,
        scope: InstanceId,
        mount: &AuthMount,
        selector: &Selector,
    ) -> Result<Option<Self>, Fault> {
        Self::load(state, &selector.row(scope, mount))
    }
}

impl_record!(DeletedRole in Cluster, index_row: Vec<u8> => [Self::PREFIX, index_row]);
