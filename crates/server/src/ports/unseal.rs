//! Opening the node's keyring: by shares, by a passphrase, or with the root key that a peer sent.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use twinkeep_api::ports::{ClusterError, UnsealProgress, UnsealSecret};
use twinkeep_core::record::{Record, SealKind, SealRecord};
use twinkeep_envelope::{OpenKey, SecretBytes};
use twinkeep_keyring::{Keyring, SealKey, Step, UnsealError, UnsealProgress as Shares, seal};
use twinkeep_pki::input;
use twinkeep_storage::StateDb;
use twinkeep_sysmem::Arena;
use zeroize::Zeroizing;

use super::vault::NodeVault;
use crate::identity::read_secret;

/// Unseals and seals one node.
pub(crate) struct Unsealer {
    vault: Arc<NodeVault>,
    state: Arc<StateDb>,
    shares: Mutex<Option<Shares>>,
    was_told_to_seal: AtomicBool,
}

impl Unsealer {
    /// Takes where the keyring goes and where its records are.
    pub(crate) fn new(vault: Arc<NodeVault>, state: Arc<StateDb>) -> Self {
        Self { vault, state, shares: Mutex::new(None), was_told_to_seal: AtomicBool::new(false) }
    }

    /// Takes a share or a passphrase. Deriving a key from a passphrase takes a tenth of a second: not
    /// for an I/O thread.
    pub(crate) fn offer(&self, secret: UnsealSecret) -> Result<UnsealProgress, ClusterError> {
        if !self.vault.is_sealed() {
            return Ok(self.progress());
        }
        match secret {
            UnsealSecret::Share(text) => self.offer_share(input::without_bom(&text))?,
            UnsealSecret::Passphrase(text) => {
                let seal = self
                    .seal_of(|kind| matches!(kind, SealKind::Passphrase { .. }), "a passphrase")?;
                let open = |words: &str| {
                    seal::passphrase::open(&seal, &SecretBytes::copy_of(words.as_bytes()))
                };
                let key = open(&text)
                    .or_else(|error| input::passphrases(&text).nth(1).map_or(Err(error), open))
                    .map_err(|error| ClusterError::BadUnsealSecret(error.to_string()))?;
                self.open(&key)?;
            }
        }
        Ok(self.progress())
    }

    /// As [`Self::offer`], on an I/O thread: a passphrase goes to another one, and a share takes no time.
    pub(crate) async fn offer_aside(
        self: &Arc<Self>,
        secret: UnsealSecret,
    ) -> Result<UnsealProgress, ClusterError> {
        if matches!(secret, UnsealSecret::Share(_)) {
            return self.offer(secret);
        }
        let unsealer = Arc::clone(self);
        let offered = tokio::task::spawn_blocking(move || unsealer.offer(secret)).await;
        offered.unwrap_or_else(|_| Err(failed("unsealing panicked")))
    }

    fn offer_share(&self, text: &str) -> Result<(), ClusterError> {
        let mut shares = self.shares.lock();
        let progress = match &mut *shares {
            Some(progress) => progress,
            empty => {
                let seal =
                    self.seal_of(|kind| matches!(kind, SealKind::Shamir { .. }), "a share")?;
                empty.insert(Shares::new(seal).map_err(failed)?)
            }
        };
        let step = progress
            .offer(text)
            .map_err(|error| ClusterError::BadUnsealSecret(error.to_string()))?;
        if let Step::Open(key) = step {
            *shares = None;
            self.open(&key)?;
        }
        Ok(())
    }

    pub(super) fn seal_of(
        &self,
        is_wanted: impl Fn(&SealKind) -> bool,
        what: &'static str,
    ) -> Result<SealRecord, ClusterError> {
        let seals = SealRecord::all(&self.state.latest()).map_err(failed)?;
        seals
            .into_iter()
            .find(|seal| is_wanted(&seal.kind))
            .ok_or(ClusterError::NoSuchSeal { what })
    }

    pub(super) fn open(&self, key: &SealKey) -> Result<(), ClusterError> {
        let arena = Arena::new(Keyring::SLOTS).map_err(failed)?;
        let keyring = Keyring::open(&self.state.latest(), key, arena).map_err(failed)?;
        self.vault.unseal(keyring);
        tracing::info!("the node is unsealed");
        Ok(())
    }

    /// Opens the keyring with the root key that a peer sent when this node joined.
    pub(crate) fn open_with_root(&self, root: OpenKey) -> Result<(), UnsealError> {
        let arena = Arena::new(Keyring::SLOTS)?;
        self.vault.unseal(Keyring::open_with_root(&self.state.latest(), root, arena)?);
        tracing::info!("the node is unsealed with the root key that a peer sent");
        Ok(())
    }

    /// Tells whether the node holds no key.
    pub(crate) fn is_sealed(&self) -> bool {
        self.vault.is_sealed()
    }

    /// Tells whether the node is sealed only because it has started.
    pub(super) fn is_untouched(&self) -> bool {
        self.is_sealed() && !self.was_told_to_seal.load(Ordering::SeqCst)
    }

    /// Forgets the shares that were given so far.
    pub(crate) fn forget_shares(&self) -> UnsealProgress {
        *self.shares.lock() = None;
        self.progress()
    }

    /// Drops the keyring.
    pub(crate) fn seal(&self) {
        self.was_told_to_seal.store(true, Ordering::SeqCst);
        *self.shares.lock() = None;
        let in_use = self.vault.seal();
        tracing::info!(in_use, "the node is sealed");
    }

    fn progress(&self) -> UnsealProgress {
        let shares = self.shares.lock();
        let sealed = self.vault.is_sealed();
        let threshold = || {
            let seals = SealRecord::all(&self.state.latest()).unwrap_or_default();
            seals.iter().find_map(|seal| match seal.kind {
                SealKind::Shamir { threshold, .. } => Some(u32::from(threshold)),
                SealKind::Passphrase { .. } | SealKind::Hsm(_) => None,
            })
        };
        UnsealProgress {
            sealed,
            shares_given: shares.as_ref().map_or(0, |shares| shares.collected().into()),
            shares_needed: threshold().filter(|_| sealed).unwrap_or(0),
        }
    }
}

/// Reads a share or a passphrase from a private file.
pub(crate) fn secret_in(path: &Path) -> anyhow::Result<UnsealSecret> {
    let text = read_secret(path)?;
    Ok(match input::as_share(&text) {
        Some(share) => UnsealSecret::Share(Zeroizing::new(share.to_owned())),
        None => UnsealSecret::Passphrase(Zeroizing::new(text.trim_end_matches('\n').to_owned())),
    })
}

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ClusterError {
    ClusterError::Failed(error.into())
}
