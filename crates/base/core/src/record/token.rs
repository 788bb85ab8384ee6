//! Idempotency tokens, as commands carry them. `twinkeep-state` stores their outcomes.
//!
//! A token is bound to the principal, the operation and a keyed digest of the request, so a guessed
//! or reused token does not reveal another caller's outcome.

use crate::access::Permission;

/// Keyed digest of a request (HMAC-SHA-256 under `twinkeep-request-v1`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(transparent)]
pub struct Digest(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

/// A token as a command carries it.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Token {
    /// What the caller drew.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub token: [u8; 16],
    /// The operation that the token was generated for.
    #[n(1)]
    pub operation: Permission,
    /// The digest of the request that the token was generated for.
    #[n(2)]
    pub digest: Digest,
}
