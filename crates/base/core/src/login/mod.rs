//! Login roles, their secret ids, and short-lived tokens (ADR 96).

mod deleted;
mod identity;
mod role;
mod room;
mod secret;
mod sts;
mod token;

pub use self::deleted::DeletedRole;
pub use self::identity::{AwsName, RoleIdentity};
pub use self::role::{
    AppRole, AuthMount, JwtRole, LoginRole, Method, RoleId, RoleKey, RoleName, RoleSettings,
    Selector,
};
pub use self::room::TokenRoom;
pub use self::secret::{SecretId, SecretKey};
pub use self::sts::{SESSION_TTL_S_MAX, STS_MOUNT, SessionName};
pub use self::token::{Claims, JwtHolder, Link, Source, TokenState, Via};
use crate::cidr::Cidr;
use crate::clock::UnixMs;
use crate::id::{InstanceId, Revision, TokenId};
use crate::name::access_key::AccessKeyId;
use crate::record::{Record, SealedRecord, impl_record};
use crate::state::{Fault, Read};

/// Longest validity period of a new or renewed token, in seconds.
pub const TTL_S_MAX: u32 = 32 * 24 * 3600;

/// Returns the id under which the tokens' MAC key is sealed, like an AccessKey's secret. No
/// AccessKey has it: theirs start with `TK`.
#[must_use]
pub fn mac_key_id() -> AccessKeyId {
    "SHORTLIVEDTOKENMACKEY".parse().expect("it has 21 letters")
}

/// Tells whether an address is in one of the ranges, or there are none.
#[must_use]
pub fn admits(ranges: &[Cidr], address: Option<std::net::IpAddr>) -> bool {
    ranges.is_empty() || address.is_some_and(|one| ranges.iter().any(|range| range.contains(one)))
}

/// What an instance stores for logins. Row of the cluster table: `login-usage/`, instance.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct LoginUsage {
    /// The instance, or [`InstanceId::CLUSTER`].
    #[n(0)]
    pub instance: InstanceId,
    /// Counts the changes of roles and the revocations of secret ids.
    #[n(1)]
    pub revision: Revision,
    /// The number of [`LoginRole`]s.
    #[n(2)]
    pub roles: u64,
    /// The number of [`SecretId`]s.
    #[n(3)]
    pub secrets: u64,
    /// The number of [`TokenState`]s in [`TokenRoom::Revoked`].
    #[n(4)]
    pub tokens: u64,
}

impl LoginUsage {
    /// Reads an instance's usage.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of(state: &dyn Read, instance: InstanceId) -> Result<Self, Fault> {
        let none = Self { instance, revision: Revision::FIRST, roles: 0, secrets: 0, tokens: 0 };
        Ok(Self::load(state, &instance)?.unwrap_or(none))
    }
}

impl_record!(LoginUsage in Cluster, instance: InstanceId => [b"login-usage/", instance.as_bytes()]);

/// A change to logins. Each [`Revision`] is that of the instance's [`LoginUsage`].
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum LoginChange {
    /// Stores the MAC key, unless there is one.
    #[n(1)]
    CreateKey(#[n(0)] SealedRecord),
    /// Creates or replaces a role.
    #[n(2)]
    PutRole {
        /// Its name.
        #[n(0)]
        key: RoleKey,
        /// Its id, if it is new.
        #[n(1)]
        id: TokenId,
        /// Its settings.
        #[n(2)]
        settings: RoleSettings,
        /// Whether it may take the logins that name no instance.
        #[n(3)]
        may_be_default: bool,
        /// What the proposer saw.
        #[n(4)]
        expected: Revision,
    },
    /// Deletes a role and its secret ids.
    #[n(3)]
    DeleteRole(#[n(0)] RoleKey, #[n(1)] Revision),
    /// Records a secret id.
    #[n(4)]
    AddSecret(#[n(0)] SecretId, #[n(1)] Revision),
    /// Deletes a secret id.
    #[n(5)]
    RevokeSecret(#[n(0)] SecretKey, #[n(1)] Revision),
    /// Counts a login with the secret id of this [`SecretId::id`], given the uses that were left.
    #[n(6)]
    UseSecret(#[n(0)] SecretKey, #[n(1)] TokenId, #[n(2)] u32),
    /// Extends a token until a time.
    #[n(7)]
    Extend(#[n(0)] Claims, #[n(1)] UnixMs),
    /// Revokes a token and its children.
    #[n(8)]
    Revoke(#[n(0)] Claims),
}

impl LoginChange {
    /// Describes the change and its target for people, with ids and names only.
    pub fn summary(&self) -> (&'static str, Option<String>) {
        match self {
            Self::CreateKey(_) => ("create the key of short-lived tokens", None),
            Self::PutRole { key, .. } => ("set a login role", Some(key.to_string())),
            Self::DeleteRole(key, _) => ("delete a login role", Some(key.to_string())),
            Self::AddSecret(secret, _) => ("create a secret id", Some(secret.key.1.to_string())),
            Self::RevokeSecret(key, _) => ("revoke a secret id", Some(key.1.to_string())),
            Self::UseSecret(key, ..) => ("use a secret id", Some(key.1.to_string())),
            Self::Extend(claims, _) => ("renew a token", Some(claims.own.id.to_string())),
            Self::Revoke(claims) => ("revoke a token", Some(claims.own.id.to_string())),
        }
    }

    /// Returns the sealed key that the change carries, if any.
    pub const fn sealed(&self) -> Option<&SealedRecord> {
        if let Self::CreateKey(key) = self { Some(key) } else { None }
    }
}
