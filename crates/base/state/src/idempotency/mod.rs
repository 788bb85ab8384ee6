//! The stored outcome of a command that had an idempotency token.
//!
//! A repeated command returns this outcome. It holds ids, but never a secret that was shown once.

mod secret;
mod stored;

use twinkeep_core::access::Permission;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{Record, Token};
use twinkeep_core::state::Table;

pub use self::secret::{SecretSummary, VersionSummary};
pub use self::stored::StoredOutcome;

/// What a token led to. Row: token, 16 bytes; principal's name.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct TokenRecord {
    /// The token.
    #[n(0)]
    pub token: Token,
    /// Who drew it.
    #[n(1)]
    pub principal: CallerName,
    /// What came of the command.
    #[n(2)]
    pub outcome: StoredOutcome,
    /// When the record expires, by the replicated clock.
    #[n(3)]
    pub expires_ms: UnixMs,
}

impl TokenRecord {
    /// How long an outcome is kept, in milliseconds: a day.
    pub const TTL_MS: u64 = 24 * 60 * 60 * 1000;
    /// The outcome is trimmed if the record would be larger.
    pub const WHOLE_BYTES_MAX: usize = 511;

    /// Tells whether a token repeats this record's request. `switched_ms` is the time of the last
    /// root key switch.
    ///
    /// A switch changes the key of request digests, so the digest of an earlier record is ignored.
    /// A join's digest is always compared: it has no key, and names the recipient of the root key.
    #[must_use]
    pub fn matches(&self, token: &Token, switched_ms: Option<UnixMs>) -> bool {
        let created_ms = self.expires_ms.saturating_sub(Self::TTL_MS);
        let has_old_digest = token.operation != Permission::AdmitNode
            && switched_ms.is_some_and(|switched_ms| created_ms <= switched_ms);
        (self.token.token, self.token.operation) == (token.token, token.operation)
            && (self.token.digest == token.digest || has_old_digest)
    }

    /// Returns the row in the expiry index: the expiry, u64 big-endian, then the record's own row.
    #[must_use]
    pub fn expiry_row(&self) -> Vec<u8> {
        [self.expires_ms.to_be_bytes().as_slice(), &self.own_row()].concat()
    }
}

impl Record for TokenRecord {
    const TABLE: Table = Table::Tokens;
    type Id = ([u8; 16], CallerName);

    fn row((token, principal): &Self::Id) -> Vec<u8> {
        [token.as_slice(), principal.as_str().as_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        [self.token.token.as_slice(), self.principal.as_str().as_bytes()].concat()
    }
}
