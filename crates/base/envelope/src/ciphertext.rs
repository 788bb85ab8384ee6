//! The ciphertext that callers keep: format 1, suite 1.
//!
//! | offset | size | field                                                                 |
//! |-------:|-----:|-----------------------------------------------------------------------|
//! | 0      | 1    | magic 0xCB: not ASCII, not the first byte of UTF-8                    |
//! | 1      | 1    | version 1                                                             |
//! | 2      | 1    | suite 1: KBKDF-HMAC-SHA-256, AES-256-GCM, 32-byte commitment          |
//! | 3      | 1    | flags: 0, or 1 for [`crate::text`]                                    |
//! | 4      | 16   | key id                                                                |
//! | 20     | 4    | key version, big-endian                                               |
//! | 24     | 76+n | salt, commitment, IV, ciphertext, tag                                 |
//!
//! Label `kms-ciphertext-v1`. The blob commits to the key, key id, key version and [`Context`]. To
//! decrypt, call [`Header::parse`], which needs no key, authorize the key that the header names,
//! and call [`open`], whose failures are indistinguishable.

use twinkeep_core::id::{InvalidId, KeyId, KeyVersionNumber};
use zeroize::Zeroizing;

use crate::context::Context;
use crate::external;
use crate::frame::{self, Cause, Malformed, PREFIX_LEN, Randomness, SealError};
use crate::hsm::Suite;
use crate::secret::ExposeKey;

pub(crate) const MAGIC: u8 = 0xcb;
pub(crate) const FLAGS_AT: usize = 3;
pub(crate) const NO_FLAGS: u8 = 0;
pub(crate) const TEXT_FLAG: u8 = 1;
pub(crate) const LABEL: &str = "kms-ciphertext-v1";

/// The ciphertext does not open, for whatever cause: a difference would tell tales.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the ciphertext cannot be decrypted with this key and encryption context")]
pub struct InvalidCiphertext;

/// Which key and version a ciphertext names; readable by anybody.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    key: KeyId,
    version: u32,
}

impl Header {
    /// Names the key version that a message is to be sealed under.
    #[must_use]
    pub fn new(key: KeyId, version: KeyVersionNumber) -> Self {
        Self { key, version: version.get() }
    }

    /// Reads the header of a blob of any suite, strictly; needs no key.
    pub fn parse(blob: &[u8]) -> Result<Self, Malformed> {
        let prefix = match Suite::of(blob) {
            Some(suite) if blob.len() < suite.overhead_bytes() => return Err(Malformed::TooShort),
            Some(_) => frame::part(blob, 0),
            None if external::is_suite_of(blob) && blob.len() < external::OVERHEAD_BYTES_MIN => {
                return Err(Malformed::TooShort);
            }
            None if external::is_suite_of(blob) => frame::part(blob, 0),
            None => frame::parse_prefix(blob, MAGIC)?,
        };
        if !matches!(prefix[FLAGS_AT], NO_FLAGS | TEXT_FLAG) {
            return Err(Malformed::Fourth);
        }
        let version = u32::from_be_bytes(frame::part(&prefix, 20));
        Ok(Self { key: KeyId::from_bytes(frame::part(&prefix, 4)), version })
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> KeyId {
        self.key
    }

    /// The key version. The format carries a zero, the product has none: no key has such a version.
    pub fn version(&self) -> Result<KeyVersionNumber, InvalidId> {
        KeyVersionNumber::new(self.version)
    }

    /// Any number as version, for the published vectors.
    #[cfg(test)]
    pub(crate) fn with_raw_version(key: KeyId, version: u32) -> Self {
        Self { key, version }
    }

    pub(crate) fn prefix(&self) -> [u8; PREFIX_LEN] {
        frame::prefix(MAGIC, NO_FLAGS, self.key.as_bytes(), self.version)
    }
}

/// Seals a message under a key version. Salt and IV come from the operating system, one call.
pub fn seal(
    key: &impl ExposeKey,
    header: &Header,
    context: &Context<'_>,
    plaintext: &[u8],
) -> Result<Vec<u8>, SealError> {
    seal_with(key, header, context, plaintext, Randomness::fresh()?)
}

/// Opens a message. The plaintext is wiped on drop; whoever hands it on may `std::mem::take` it.
pub fn open(
    key: &impl ExposeKey,
    context: &Context<'_>,
    blob: &[u8],
) -> Result<Zeroizing<Vec<u8>>, InvalidCiphertext> {
    open_or_cause(key, context, blob).map_err(|_: Cause| InvalidCiphertext)
}

/// As [`seal`], with a salt and IV that were generated beforehand.
pub fn seal_with(
    key: &impl ExposeKey,
    header: &Header,
    context: &Context<'_>,
    plaintext: &[u8],
    randomness: Randomness,
) -> Result<Vec<u8>, SealError> {
    frame::seal(key, LABEL, &header.prefix(), &context.hash(), randomness, plaintext)
}

pub(crate) fn open_or_cause(
    key: &impl ExposeKey,
    context: &Context<'_>,
    blob: &[u8],
) -> Result<Zeroizing<Vec<u8>>, Cause> {
    if Header::parse(blob).is_err()
        || blob[FLAGS_AT] != NO_FLAGS
        || Suite::of(blob).is_some()
        || external::is_suite_of(blob)
    {
        return Err(Cause::Format);
    }
    frame::open(key, LABEL, &context.hash(), blob)
}
