//! Records of callers' certificates and bearer tokens, and trusted JWT issuers.

mod index;
mod jwt;
mod offboarding;

use std::fmt;
use std::str::FromStr;

pub use self::jwt::{JwtIssuer, JwtIssuers, KeySource, LoginClient, Rule, RuleDefaults};
pub use self::offboarding::{AnyCredential, Link, Offboarding};
use crate::clock::{DAY_MS, UnixMs};
use crate::id::{Revision, TokenId, hex_into, unhex};
use crate::name::{CallerName, Description, IssuerName};
use crate::record::{Digest, Record, impl_record};
use crate::state::{Fault, Read};

/// Most bytes of a bearer token. A JWT of Microsoft Entra ID with 200 groups has about 12,000.
pub const BEARER_BYTES_MAX: usize = 16 << 10;

/// Tells whether a certificate of this lifetime is renewable only on request. 0 is the default
/// lifetime, which is longer.
#[must_use]
pub const fn is_final_by_default(lifetime_s: u64) -> bool {
    lifetime_s != 0 && lifetime_s <= 7 * 24 * 3600
}

/// The serial number of a caller certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, minicbor::Encode, minicbor::Decode)]
#[cbor(transparent)]
pub struct Serial(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 16]);

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        hex_into(&mut text, &self.0);
        f.write_str(&text)
    }
}

impl FromStr for Serial {
    type Err = &'static str;

    /// Accepts what `openssl x509 -serial` and `-text` print.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().to_ascii_lowercase().replace(':', "");
        unhex(text.trim_start_matches("serial=").trim_start_matches("0x"))
            .map(Self)
            .ok_or("a certificate's serial number has 32 hex digits")
    }
}

/// Names a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, minicbor::Encode, minicbor::Decode)]
pub enum CredentialId {
    /// A certificate.
    #[n(1)]
    Certificate(#[n(0)] Serial),
    /// A bearer token.
    #[n(2)]
    Token(#[n(0)] TokenId),
}

impl fmt::Display for CredentialId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Certificate(serial) => serial.fmt(f),
            Self::Token(id) => id.fmt(f),
        }
    }
}

impl FromStr for CredentialId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self::Token).or_else(|_| text.parse().map(Self::Certificate))
    }
}

/// A certificate or token. Row of the cluster table: `credential/`, id.
///
/// A certificate without a record was issued before cluster version 13, or by `init` or an
/// admin recovery without a quorum. It is valid.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Credential {
    /// Its id.
    #[n(0)]
    pub id: CredentialId,
    /// `None` for an unrecorded certificate that was revoked by its serial number alone.
    #[n(1)]
    pub details: Option<Details>,
    /// When it was revoked.
    #[n(2)]
    pub revoked_ms: Option<UnixMs>,
}

/// What is known of a credential.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Details {
    /// The caller that it authenticates.
    #[n(0)]
    pub caller: CallerName,
    /// SHA-256 of the certificate's public key, or of the token.
    #[n(1)]
    pub sha256: Digest,
    /// Who created it, if that is known.
    #[n(2)]
    pub created_by: Option<CallerName>,
    /// When it was created.
    #[n(3)]
    pub created_ms: UnixMs,
    /// When it expires.
    #[n(4)]
    pub expires_ms: UnixMs,
    /// Its description.
    #[n(5)]
    pub description: Description,
    /// For a renewed certificate, the one that an admin issued at the start of its chain.
    #[n(6)]
    pub renewal_of: Option<Serial>,
    /// The generation of the CA that issued the certificate; `None` for generation 0 and for
    /// tokens.
    #[n(7)]
    pub generation: Option<u32>,
    /// Whether it is a certificate that cannot be renewed.
    #[cbor(n(8), with = "crate::cbor::omit_default", has_nil)]
    pub is_final: bool,
}

impl Credential {
    /// What all rows start with.
    pub const PREFIX: &[u8] = b"credential/";
    /// What all rows of the index by caller and expiry start with.
    pub const INDEX_PREFIX: &[u8] = b"credential-of/";
    /// A caller with this many valid credentials cannot renew a certificate or get a token.
    pub const PER_CALLER_MAX: usize = 1024;
    /// A caller with this many that are not past [`Self::EXPIRED_KEPT_MS`] cannot renew a
    /// certificate.
    pub const RECENT_MAX: usize = 4096;
    /// How long a record is kept at least after it has expired.
    pub const EXPIRED_KEPT_MS: u64 = 7 * DAY_MS;
    /// Lifetime of the admin certificate from `init`.
    pub const FIRST_ADMIN_LIFETIME_MS: u64 = 365 * DAY_MS;

    /// Returns the first certificate of its chain of renewals; for a token, the token.
    #[must_use]
    pub fn chain(&self) -> CredentialId {
        self.details
            .as_ref()
            .and_then(|details| details.renewal_of)
            .map_or(self.id, CredentialId::Certificate)
    }

    /// Returns what the rows start with that index a caller's credentials by their expiry.
    pub(crate) fn index_prefix(caller: &CallerName) -> Vec<u8> {
        [Self::INDEX_PREFIX, caller.as_str().as_bytes(), b"/"].concat()
    }

    /// Returns the row in the index by caller and expiry, if the credential's details are known.
    pub fn index_row(&self) -> Option<Vec<u8>> {
        let details = self.details.as_ref()?;
        Some(
            [
                Self::index_prefix(&details.caller),
                details.expires_ms.to_be_bytes().to_vec(),
                self.id.to_string().into_bytes(),
            ]
            .concat(),
        )
    }

    /// Reads up to `limit` credentials of a caller that expire at `from_ms` or later, earliest
    /// first.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of_caller(
        state: &(impl Read + ?Sized),
        caller: &CallerName,
        from_ms: UnixMs,
        limit: usize,
    ) -> Result<Vec<Self>, Fault> {
        let prefix = Self::index_prefix(caller);
        let mut found = Vec::new();
        for (_, row) in state.scan(
            Self::TABLE,
            &prefix,
            &[prefix.as_slice(), &from_ms.to_be_bytes()].concat(),
            limit,
        )? {
            found.extend(Self::list(state, &row, &[], 1)?);
        }
        Ok(found)
    }
}

impl_record!(Credential in Cluster, id: CredentialId => [Self::PREFIX, id.to_string().as_bytes()]);

/// The progress of the clock ticks that remove expired credentials. Row:
/// `credential-sweep`.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct CredentialSweep {
    /// The row of the index by caller where the next tick starts; empty for the first.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub next: Vec<u8>,
    /// Where the replicated clock last jumped to; 0 if it never did. Last uses are unknown up to
    /// that time.
    #[n(1)]
    pub stepped_ms: UnixMs,
}

impl_record!(CredentialSweep in Cluster, b"credential-sweep");

/// A change to credentials. Numbers are stored and signed; they are not reused.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum CredentialChange {
    /// Records a new certificate or token.
    #[n(1)]
    Add(#[n(0)] CredentialId, #[n(1)] Details),
    /// Records a certificate that was issued to the holder of another one.
    #[n(2)]
    Renew {
        /// The new one.
        #[n(0)]
        new: (Serial, Details),
        /// The one that the caller presented.
        #[n(1)]
        old: (Serial, Details),
    },
    /// Revokes a credential.
    #[n(3)]
    Revoke {
        /// Which.
        #[n(0)]
        id: CredentialId,
        /// What its certificate says, in case it has no record.
        #[n(1)]
        details: Option<Details>,
        /// Whether the other certificates of its chain of renewals are revoked too.
        #[n(2)]
        whole_chain: bool,
    },
    /// Sets or deletes a JWT issuer, given the revision of [`JwtIssuers`] that the proposer saw.
    #[n(4)]
    SetIssuer(#[n(0)] IssuerName, #[n(1)] Option<JwtIssuer>, #[n(2)] Option<Revision>),
    /// Offboards a name, which may be derived from an issuer's subject, and the person's other
    /// names.
    #[n(10)]
    Offboard(#[n(0)] CallerName, #[n(1)] Option<(IssuerName, String)>, #[n(2)] Vec<CallerName>),
    /// Ends the offboarding that began at this time.
    #[n(11)]
    Reinstate(#[n(0)] CallerName, #[n(1)] UnixMs),
    /// Revokes those of the credentials that exist.
    #[n(12)]
    RevokeEach(#[n(0)] Vec<AnyCredential>),
}

impl CredentialChange {
    /// Describes the change and its target for people, with ids and names only.
    pub fn summary(&self) -> (&'static str, Option<String>) {
        match self {
            Self::Add(id, _) => ("record a credential", Some(id.to_string())),
            Self::Renew { new, .. } => ("renew a certificate", Some(new.0.to_string())),
            Self::Revoke { id, .. } => ("revoke a credential", Some(id.to_string())),
            Self::SetIssuer(name, ..) => ("change a JWT issuer", Some(name.to_string())),
            Self::Offboard(name, ..) => ("offboard a caller", Some(name.to_string())),
            Self::Reinstate(name, _) => ("reinstate a caller", Some(name.to_string())),
            Self::RevokeEach(_) => ("revoke credentials", None),
        }
    }
}

/// Why credentials were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
pub enum CredentialRefusal {
    /// No such token.
    #[error(
        "token {0} does not exist; see `twinkeep access list-tokens`. If it is from a login to a \
         node of release 0.5.0, revoke its secret id or role"
    )]
    #[n(1)]
    NoToken(#[n(0)] TokenId),
    /// No such issuer.
    #[error("JWT issuer {0} does not exist; see `twinkeep access list-jwt-issuers`")]
    #[n(2)]
    NoIssuer(#[n(0)] IssuerName),
    /// A revoked certificate cannot be renewed.
    #[error("certificate {0} is revoked; an admin can issue a new one")]
    #[n(3)]
    Revoked(#[n(0)] Serial),
    /// No such login role.
    #[error("login role {0} does not exist; see `twinkeep access login-role list`")]
    #[n(4)]
    NoLoginRole(#[n(0)] String),
    /// No such secret id.
    #[error("the role has no such secret id; see `twinkeep access secret-id list`")]
    #[n(5)]
    NoSecretId,
    /// Another login role would take the same logins.
    #[error("a login role with this name or role id already exists on the mount; choose another")]
    #[n(6)]
    LoginNameTaken,
    /// The role has a record of this secret id.
    #[error(
        "the role already has this secret id, which may have expired; revoke it first, or choose \
         another"
    )]
    #[n(7)]
    SecretIdExists,
    /// The certificate's expiry is final.
    #[error("certificate {0} was issued as not renewable; an admin can issue a new one")]
    #[n(8)]
    NotRenewable(#[n(0)] Serial),
    /// An offboarded caller gets no new credential.
    #[error("{0} is offboarded; run `twinkeep access reinstate {0}` first")]
    #[n(10)]
    Offboarded(#[n(0)] CallerName),
    /// Nobody was ever offboarded under this name.
    #[error("{0} is not offboarded; see `twinkeep access list-offboarded`")]
    #[n(11)]
    NotOffboarded(#[n(0)] String),
    /// The name to offboard may be mistyped.
    #[error(
        "{0} has no role, policy or credential, and `twinkeep access people` does not list it; \
         check the name, then pass --unknown. For someone who only uses login roles, you can also \
         pass --issuer and --subject"
    )]
    #[n(12)]
    UnknownCaller(#[n(0)] CallerName),
}
