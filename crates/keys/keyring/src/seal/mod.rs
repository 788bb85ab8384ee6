//! Seals protect the root key at rest. Each yields a 32-byte seal key that wraps the root key.
//!
//! - [`passphrase`]: Argon2id, for development.
//! - [`share`] and [`progress`]: Shamir shares, of which any k of n unseal.
//! - [`hsm`]: a key in an HSM, so that nodes unseal automatically.
//!
//! A key check value in the seal's record distinguishes a wrong passphrase or wrong shares from a
//! damaged keyring.

pub mod hsm;
pub mod passphrase;
pub mod progress;
pub mod share;

use subtle::ConstantTimeEq as _;
use twinkeep_core::record::{SealId, SealRecord};
use twinkeep_envelope::kdf::derive;
use twinkeep_envelope::record::{Wrap, WrapLevel};
use twinkeep_envelope::{ExposeKey, OpenKey};

use crate::label;

/// Length of a key check value in bytes.
pub(crate) const CHECK_VALUE_LEN: usize = 8;

/// A seal's key, which unwraps the root key. It has been checked against the seal's record.
#[derive(Debug)]
pub struct SealKey {
    id: SealId,
    key: OpenKey,
}

/// The key does not match the seal's key check value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WrongKey;

impl SealKey {
    /// Accepts the key of a seal that is being created, without a check.
    pub(crate) fn new(id: SealId, key: OpenKey) -> Self {
        Self { id, key }
    }

    /// Accepts a key if it matches the seal's key check value.
    pub(crate) fn check(seal: &SealRecord, key: OpenKey) -> Result<Self, WrongKey> {
        let same = check_value(&key, seal.id).ct_eq(&seal.kcv);
        if bool::from(same) { Ok(Self { id: seal.id, key }) } else { Err(WrongKey) }
    }

    /// Returns the seal's id.
    #[must_use]
    pub fn id(&self) -> SealId {
        self.id
    }

    pub(crate) fn key(&self) -> &OpenKey {
        &self.key
    }

    /// Returns the wrap header of records under this key.
    pub(crate) fn wrap(&self) -> Wrap {
        let mut key = [0; 16];
        key[..self.id.0.len()].copy_from_slice(&self.id.0);
        Wrap { level: WrapLevel::Seal, key, version: 1 }
    }
}

/// Computes a key check value, which identifies a key without revealing anything about it.
pub(crate) fn check_value(key: &impl ExposeKey, set: SealId) -> [u8; CHECK_VALUE_LEN] {
    let derived = derive(key, label::CHECK_VALUE, &set.0);
    *derived.danger_expose().first_chunk().expect("a key has 32 bytes")
}
