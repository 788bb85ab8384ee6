//! What a ceremony gives to the new operators and share holders. Every secret in it is encrypted to
//! one person's key.

use super::{NewKeys, RootOrder};
use crate::cbor::decode_exact;
use crate::name::CallerName;
use crate::record::to_bytes;

/// An unseal share, encrypted to its holder.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct HeldShare {
    /// The holder's name in the order.
    #[n(0)]
    pub holder: CallerName,
    /// An age file with the share's text.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub age: Vec<u8>,
}

/// The files that recover a new root key.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Files {
    /// The text of the recovery bundle.
    #[n(0)]
    pub bundle: String,
    /// One share for each holder, in the sequence of the order; none for a passphrase seal.
    #[n(1)]
    pub shares: Vec<HeldShare>,
}

impl Files {
    /// Returns the bytes that [`NewKeys::files_sha256`] is the digest of.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_bytes(self)
    }
}

/// Everything that a person needs to confirm a new root key offline.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Handout {
    /// The approved order.
    #[n(0)]
    pub order: RootOrder,
    /// The new public keys.
    #[n(1)]
    pub keys: NewKeys,
    /// The bundle and the shares.
    #[n(2)]
    pub files: Files,
}

impl Handout {
    /// Encodes the handout.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_bytes(self)
    }

    /// Decodes a handout, without checking its contents; `None` if the bytes are anything else.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        decode_exact(bytes).ok()
    }
}
