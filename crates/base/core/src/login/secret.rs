//! The secret ids of AppRoles.

use super::RoleKey;
use crate::cidr::Cidr;
use crate::clock::UnixMs;
use crate::id::{Accessor, TokenId};
use crate::name::{CallerName, Description};
use crate::record::Record;
use crate::state::Table;

/// A role, and the MAC of one of its secret ids.
pub type SecretKey = (RoleKey, Accessor);

/// A secret id. Row of the cluster table: `login-secret/`, its role as in that row, accessor.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct SecretId {
    /// Its role and accessor.
    #[n(0)]
    pub key: SecretKey,
    /// Distinguishes it from a revoked one with the same text.
    #[n(1)]
    pub id: TokenId,
    /// When it was created.
    #[n(2)]
    pub created_ms: UnixMs,
    /// When it expires, or was used up.
    #[n(3)]
    pub expires_ms: Option<UnixMs>,
    /// How many more logins it allows.
    #[n(4)]
    pub uses_left: Option<u32>,
    /// Where it works; empty for anywhere.
    #[n(5)]
    pub cidrs: Vec<Cidr>,
    /// What it is for.
    #[n(6)]
    pub description: Description,
    /// Its tokens may be valid until this time, so the record stays that long.
    #[n(7)]
    pub needed_ms: UnixMs,
    /// Who created it; `None` before cluster version 27.
    #[n(8)]
    pub created_by: Option<CallerName>,
}

impl SecretId {
    /// The prefix of all rows of this kind.
    pub const PREFIX: &[u8] = b"login-secret/";
    /// Most records of an instance.
    pub const MAX: u64 = 65_536;

    /// Returns what the rows of a role's secret ids start with.
    #[must_use]
    pub fn prefix(role: &RoleKey) -> Vec<u8> {
        role.row(Self::PREFIX)
    }

    /// Tells whether it allows a login at a time.
    #[must_use]
    pub fn is_valid(&self, now: UnixMs) -> bool {
        self.uses_left != Some(0) && self.expires_ms.is_none_or(|at_ms| now < at_ms)
    }

    /// Returns the time after which the record may no longer be needed.
    pub fn due_ms(&self) -> Option<UnixMs> {
        self.expires_ms.map(|at_ms| at_ms.max(self.needed_ms))
    }
}

impl Record for SecretId {
    const TABLE: Table = Table::Cluster;
    type Id = SecretKey;

    fn row((role, accessor): &SecretKey) -> Vec<u8> {
        [Self::prefix(role).as_slice(), accessor.as_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&self.key)
    }
}
