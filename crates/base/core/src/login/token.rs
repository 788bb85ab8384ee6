//! The contents of a short-lived token, and the record of one that was extended or revoked.

use super::{RoleKey, SessionName, TokenRoom};
use crate::clock::UnixMs;
use crate::id::{Accessor, InstanceId, Revision, TokenId};
use crate::name::access_key::AccessKeyId;
use crate::name::{CallerName, IssuerName};
use crate::record::{Digest, impl_record};

/// What a token says. None of it is secret.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Claims {
    /// Its id and first expiry.
    #[n(0)]
    pub own: Link,
    /// Its caller.
    #[n(1)]
    pub caller: CallerName,
    /// The credential behind it.
    #[n(2)]
    pub source: Source,
    /// When it was issued.
    #[n(3)]
    pub issued_ms: UnixMs,
    /// The time that no renewal passes.
    #[n(4)]
    pub max_ms: Option<UnixMs>,
    /// The short-lived tokens that it descends from, oldest first.
    #[n(5)]
    pub parents: Vec<Link>,
    /// Its name, if it is a session of AWS STS.
    #[n(6)]
    pub aws_session: Option<SessionName>,
    /// The holder of the JWT behind it. Tokens of release 0.5.0 have none, and neither do commands.
    #[n(7)]
    pub holder: Option<JwtHolder>,
}

/// Whom a JWT was issued to.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct JwtHolder {
    /// The start of the `sub` claim, for audit records.
    #[n(0)]
    pub subject: String,
    /// The display name, for audit records.
    #[n(1)]
    pub display_name: Option<String>,
    /// The names under which the holder can be offboarded.
    #[n(2)]
    pub names: Vec<CallerName>,
    /// A hash of the issuers and rules that gave those names.
    #[n(3)]
    pub rules: u64,
}

/// One token in a chain of parents and children.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Link {
    /// Its id.
    #[n(0)]
    pub id: TokenId,
    /// When it expires unless it is extended.
    #[n(1)]
    pub expires_ms: UnixMs,
}

/// The credential behind a token.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Source {
    /// A login.
    #[n(1)]
    Role {
        /// The role's name.
        #[n(0)]
        key: RoleKey,
        /// The role's id and generation.
        #[n(1)]
        version: (TokenId, Revision),
        /// The proof.
        #[n(2)]
        via: Via,
    },
    /// A stored token.
    #[n(2)]
    Token {
        /// Its id.
        #[n(0)]
        id: TokenId,
        /// See [`Claims::tenant`].
        #[n(1)]
        tenant: InstanceId,
    },
    /// A JWT that an issuer's rule accepted.
    #[n(3)]
    Jwt {
        /// The issuer, the position of the rule, and a digest of what decided the JWT's caller.
        #[n(0)]
        issuer: (IssuerName, usize, Digest),
        /// See [`Claims::tenant`].
        #[n(1)]
        tenant: InstanceId,
        /// The rule's default instance.
        #[n(2)]
        default_instance: Option<InstanceId>,
        /// The digest of the key that signed it, if the issuer's keys are stored.
        #[n(3)]
        stored_key: Option<Digest>,
    },
}

/// The proof of a login.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Via {
    /// A secret id's accessor and id.
    #[n(1)]
    Secret(#[n(0)] Accessor, #[n(1)] TokenId),
    /// A JWT: when the trust in its issuer last changed, and the digest of the key that signed it,
    /// if the issuer's keys are stored.
    #[n(2)]
    Jwt(#[n(0)] UnixMs, #[n(1)] Option<Digest>),
    /// The AccessKey of a source caller.
    #[n(3)]
    AccessKey(#[n(0)] AccessKeyId),
}

impl Claims {
    /// Most short-lived tokens that one can descend from.
    pub const PARENTS_MAX: usize = 4;

    /// Returns the claims as a command carries them, which keeps people's names out of the log.
    #[must_use]
    pub fn for_command(&self) -> Self {
        Self { holder: None, ..self.clone() }
    }

    /// Returns its role.
    #[must_use]
    pub const fn role(&self) -> Option<&RoleKey> {
        if let Source::Role { key, .. } = &self.source { Some(key) } else { None }
    }

    /// Returns the only instance in which it works.
    #[must_use]
    pub fn instance(&self) -> Option<InstanceId> {
        self.role().map(|key| key.instance).filter(|id| *id != InstanceId::CLUSTER)
    }

    /// Returns the instance against whose limits its record counts.
    #[must_use]
    pub const fn tenant(&self) -> InstanceId {
        match &self.source {
            Source::Role { key, .. } => key.instance,
            Source::Token { tenant, .. } | Source::Jwt { tenant, .. } => *tenant,
        }
    }
}

/// A token that was extended or revoked. Row of the cluster table: `login-token/`, id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct TokenState {
    /// Its id.
    #[n(0)]
    pub id: TokenId,
    /// The instance and caller against whose limits it counts.
    #[n(1)]
    pub owner: (InstanceId, CallerName),
    /// When it expires.
    #[n(2)]
    pub expires_ms: UnixMs,
    /// Whether it is revoked.
    #[n(3)]
    pub is_revoked: bool,
    /// The limits that it counts against.
    #[cbor(n(4), with = "crate::cbor::omit_default", has_nil)]
    pub room: TokenRoom,
}

impl_record!(TokenState in Cluster, id: TokenId => [b"login-token/", id.as_bytes()]);
