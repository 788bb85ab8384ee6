//! Holds a node's keyring while the node is unsealed.

use std::sync::{Arc, PoisonError, RwLock};

use crate::keyring::Keyring;

/// The node is sealed: it has no keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node is sealed")]
pub struct Sealed;

/// Holds the keyring of an unsealed node. Shared by all code that encrypts, decrypts or signs.
#[derive(Debug, Default)]
pub struct KeyringSlot(RwLock<Option<Arc<Keyring>>>);

impl KeyringSlot {
    /// Returns the keyring. Hold it only for one call, because the reference keeps the keys in
    /// memory.
    pub fn keyring(&self) -> Result<Arc<Keyring>, Sealed> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone().ok_or(Sealed)
    }

    /// Returns whether the node is sealed.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).is_none()
    }

    /// Installs an unsealed keyring, and drops the previous one, if any.
    pub fn unseal(&self, keyring: impl Into<Arc<Keyring>>) {
        self.replace(Some(keyring.into()));
    }

    /// Drops the keyring, and returns how many calls still hold it. The keys are wiped when the
    /// last of those calls ends.
    pub fn seal(&self) -> usize {
        self.replace(None).map_or(0, |keyring| Arc::strong_count(&keyring) - 1)
    }

    fn replace(&self, keyring: Option<Arc<Keyring>>) -> Option<Arc<Keyring>> {
        let mut slot = self.0.write().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *slot, keyring)
    }
}
