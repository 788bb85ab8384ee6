//! Unseals the node's keyring: with shares, a passphrase, or the root key that a peer sent.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use twinkeep_core::id::Epoch;
use twinkeep_core::record::{ClusterRecord, Record, RecoveryRecord, SealId, SealKind, SealRecord};
use twinkeep_core::root::{Group, RootLabel, RootRotationRecord};
use twinkeep_core::state::{Fault, Read};
use twinkeep_envelope::{OpenKey, SecretBytes};
use twinkeep_files::input;
use twinkeep_keyring::{
    Keyring, OfferError, SealKey, Step, UnsealError, UnsealProgress as Shares, seal,
};
use twinkeep_pipeline::ports::{ClusterError, UnsealProgress, UnsealSecret};
use twinkeep_proto::v1::SealStatus;
use twinkeep_raft::CommandSigner as _;
use twinkeep_storage::StateDb;
use twinkeep_sysmem::Arena;
use zeroize::Zeroizing;

use super::seal_files::SealFiles;
use crate::identity::read_secret;
use crate::ports::custody::{NodeCustody, Origin};

/// Minimum length of a new passphrase, in characters.
pub(crate) const PASSPHRASE_LEN_MIN: usize = 12;
/// Longest wait for the disk after an operator's seal.
const SAVE_MAX: Duration = Duration::from_secs(5);

/// Why a node was sealed. Each cause blocks auto-unseal, and a later variant takes precedence over
/// an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SealCause {
    Shutdown,
    Operator,
    Removed,
}

/// How an unseal was triggered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// By shares, the passphrase or an approved join. These lift an operator's seal.
    Manual,
    Automatic,
}

#[derive(Default)]
struct SealState {
    cause: Option<SealCause>,
    problem: String,
}

/// What this process has written to the auto-unseal files.
#[derive(Default)]
struct Saved {
    /// The epoch of the last attempt to enroll, and whether it succeeded.
    enrollment: Option<(Epoch, bool)>,
    /// Whether the files of a staged root key are known to be absent.
    has_no_staged_files: bool,
}

/// Unseals and seals one node.
pub(crate) struct Unsealer {
    custody: Arc<NodeCustody>,
    state: Arc<StateDb>,
    /// The shares given so far, and the seal that they are for.
    shares: Mutex<Option<(SealId, Shares)>>,
    /// Held while the node is sealed or unsealed, and never during disk I/O.
    seal: Mutex<SealState>,
    /// `None` in offline commands.
    files: Option<Arc<SealFiles>>,
    /// Held while the files are written.
    saving: Mutex<Saved>,
}

impl Unsealer {
    /// Creates an unsealer that reads seal records from `state` and installs the keyring in
    /// `custody`.
    pub(crate) fn new(custody: Arc<NodeCustody>, state: Arc<StateDb>) -> Self {
        Self {
            custody,
            state,
            shares: Mutex::new(None),
            seal: Mutex::default(),
            files: None,
            saving: Mutex::default(),
        }
    }

    /// Keeps an operator's seal and the auto-unseal enrollment across restarts.
    pub(crate) fn with_files(mut self, files: Arc<SealFiles>) -> Self {
        self.seal.get_mut().cause = files.is_marked_sealed().then_some(SealCause::Operator);
        Self { files: Some(files), ..self }
    }

    /// Accepts a share or a passphrase. Deriving a key from a passphrase takes about 100 ms, so do
    /// not call this on an I/O thread.
    pub(crate) fn offer(&self, secret: UnsealSecret) -> Result<UnsealProgress, ClusterError> {
        self.accept(secret, Trigger::Manual)
    }

    fn accept(
        &self,
        secret: UnsealSecret,
        trigger: Trigger,
    ) -> Result<UnsealProgress, ClusterError> {
        if !self.custody.is_sealed() {
            return Ok(self.progress());
        }
        if trigger == Trigger::Manual {
            self.check_not_exiting()?;
        }
        match secret {
            UnsealSecret::Share(text) => self.offer_share(input::decode_str(&text), trigger)?,
            UnsealSecret::Passphrase(text) => {
                let seal = self
                    .seal_of(|kind| matches!(kind, SealKind::Passphrase { .. }), "a passphrase")?;
                let open = |words: &str| {
                    seal::passphrase::open(&seal, &SecretBytes::copy_of(words.as_bytes()))
                };
                let others = input::passphrases(&text).into_iter().skip(1);
                let key = others
                    .fold(open(&text), |opened, words| opened.or_else(|_| open(&words)))
                    .map_err(|error| self.wrong_secret(&error))?;
                self.open(&key, trigger)?;
            }
        }
        Ok(self.progress())
    }

    /// Refuses a secret that could no longer unseal the node. The local socket stays open until the
    /// process exits.
    fn check_not_exiting(&self) -> Result<(), ClusterError> {
        let cause = self.seal.lock().cause;
        let why = match cause {
            None | Some(SealCause::Operator) => return Ok(()),
            Some(SealCause::Shutdown) => "the node is shutting down; unseal it after it restarts",
            Some(SealCause::Removed) => "the node was removed from the cluster; unseal another one",
        };
        Err(ClusterError::BadUnsealSecret(why.to_owned()))
    }

    /// As [`Self::offer`], but safe on an I/O thread: a passphrase is processed on a blocking
    /// thread, and a share, which is cheap, inline.
    pub(crate) async fn offer_async(
        self: &Arc<Self>,
        secret: UnsealSecret,
    ) -> Result<UnsealProgress, ClusterError> {
        self.accept_async(secret, Trigger::Manual).await
    }

    /// As [`Self::offer_async`], for `unseal.passphrase-file`, which does not lift an operator's
    /// seal.
    pub(crate) async fn offer_from_file(
        self: &Arc<Self>,
        secret: UnsealSecret,
    ) -> Result<UnsealProgress, ClusterError> {
        self.accept_async(secret, Trigger::Automatic).await
    }

    async fn accept_async(
        self: &Arc<Self>,
        secret: UnsealSecret,
        trigger: Trigger,
    ) -> Result<UnsealProgress, ClusterError> {
        if matches!(secret, UnsealSecret::Share(_)) {
            return self.accept(secret, trigger);
        }
        let unsealer = Arc::clone(self);
        let offered = tokio::task::spawn_blocking(move || unsealer.accept(secret, trigger)).await;
        offered.unwrap_or_else(|_| Err(failed("unsealing panicked")))
    }

    fn offer_share(&self, text: &str, trigger: Trigger) -> Result<(), ClusterError> {
        let seal = self.seal_of(|kind| matches!(kind, SealKind::Shamir { .. }), "a share")?;
        let mut shares = self.shares.lock();
        // A rotation may have replaced the seal since the last share.
        shares.take_if(|(id, _)| *id != seal.id);
        let (_, progress) = match &mut *shares {
            Some(progress) => progress,
            empty => empty.insert((seal.id, Shares::new(seal).map_err(failed)?)),
        };
        let step = progress.offer(text).map_err(|error| match error {
            OfferError::OtherSet => self.wrong_secret(&error),
            error => ClusterError::BadUnsealSecret(error.to_string()),
        })?;
        if let Step::Open(key) = step {
            *shares = None;
            drop(shares);
            self.open(&key, trigger)?;
        }
        Ok(())
    }

    fn wrong_secret(&self, error: &dyn std::error::Error) -> ClusterError {
        ClusterError::BadUnsealSecret(match self.state.view(|state| needs(state)) {
            Some(needs) => format!("{error}; this node needs {needs}"),
            None => error.to_string(),
        })
    }

    pub(crate) fn seal_of(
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

    pub(crate) fn open(&self, key: &SealKey, trigger: Trigger) -> Result<(), ClusterError> {
        let arena = Arena::new(Keyring::SLOTS).map_err(failed)?;
        let keyring = self.state.view(|state| Keyring::open(state, key, arena)).map_err(failed)?;
        let rotated = |_| {
            let why = "the root key was just rotated; give the new shares or passphrase";
            ClusterError::BadUnsealSecret(why.to_owned())
        };
        if self.install(keyring, trigger).map_err(rotated)? {
            tracing::info!("the node is unsealed");
        }
        Ok(())
    }

    /// Opens the keyring with the root key that a peer sent when this node joined.
    pub(crate) fn open_with_root(&self, root: OpenKey) -> Result<(), UnsealError> {
        self.install(self.keyring_of(root)?, Trigger::Manual)?;
        tracing::info!("the node is unsealed with the root key that a peer sent");
        Ok(())
    }

    /// Unseals the node if it still waits for auto-unseal, and tells whether it did.
    pub(crate) fn auto_open_with_root(&self, root: OpenKey) -> Result<bool, UnsealError> {
        self.install(self.keyring_of(root)?, Trigger::Automatic)
    }

    fn keyring_of(&self, root: OpenKey) -> Result<Keyring, UnsealError> {
        let arena = Arena::new(Keyring::SLOTS)?;
        self.state.view(|state| Keyring::open_with_root(state, root, arena))
    }

    /// Tells whether the trigger was allowed to unseal. Fails if the root key was switched since
    /// the keyring was opened.
    fn install(&self, keyring: Keyring, trigger: Trigger) -> Result<bool, UnsealError> {
        let mut seal = self.seal.lock();
        let is_allowed = match trigger {
            Trigger::Manual => matches!(seal.cause, None | Some(SealCause::Operator)),
            Trigger::Automatic => seal.cause.is_none() && self.is_sealed(),
        };
        if is_allowed {
            if !self.custody.unseal(keyring) {
                return Err(UnsealError::OtherRootKey);
            }
            *seal = SealState::default();
            drop(seal);
            *self.shares.lock() = None;
            self.save_or_report();
        }
        Ok(is_allowed)
    }

    /// Keeps a staged keyring and enrolls for it. Returns `false` if the custody refuses it.
    pub(crate) fn hold_staged(&self, next: Arc<Keyring>, origin: Origin) -> bool {
        let is_held = self.custody.stage(next, origin);
        if is_held {
            self.save_or_report();
        }
        is_held
    }

    /// Enrolls for the custody's root key, unless that was already tried.
    pub(crate) fn enroll_after_switch(&self) {
        // The lock may be held by a write to a disk that hangs.
        let tried = self.saving.try_lock().map(|saved| saved.enrollment.map(|(epoch, _)| epoch));
        if tried.is_some_and(|tried| tried < self.custody.epoch()) {
            self.save_or_report();
        }
    }

    /// Deletes the files of a staged root key, if the node holds none and is enrolled for `epoch`.
    pub(crate) fn delete_staged_files(&self, epoch: Epoch) -> anyhow::Result<()> {
        if let Some(files) = &self.files
            && let Some(mut saved) = self.saving.try_lock()
            && !saved.has_no_staged_files
            && saved.enrollment == Some((epoch, true))
            && self.custody.staged().is_none()
        {
            files.delete_staged()?;
            saved.has_no_staged_files = true;
        }
        Ok(())
    }

    /// Updates the files from the current state, so that concurrent callers leave the latest one on
    /// disk.
    fn save(&self) -> anyhow::Result<()> {
        let Some(files) = &self.files else { return Ok(()) };
        let mut saved = self.saving.lock();
        let cause = self.seal.lock().cause;
        match (cause, self.custody.keyring()) {
            (Some(SealCause::Operator), _) => files.mark_sealed(),
            (Some(SealCause::Removed), _) => files.unenroll(),
            (_, Ok(keyring)) => {
                let enrolled = files.enroll(&keyring);
                saved.enrollment = Some((keyring.epoch(), enrolled.is_ok()));
                // After a failure, the staged files may be the only ones for the current root key.
                enrolled?;
                let Some(next) = self.custody.staged() else { return Ok(()) };
                saved.has_no_staged_files = false;
                files.enroll_staged(&next)
            }
            (_, Err(_)) => files.delete_unused(),
        }
    }

    /// Updates the files. A failure is logged and shown in the status, and does not stop the node.
    pub(crate) fn save_or_report(&self) {
        if let Err(error) = self.save() {
            let error = format!("{error:#}");
            tracing::error!(error, "cannot update the auto-unseal files");
            self.seal.lock().problem = error;
        }
    }

    /// Saves an operator's seal. Without auto-unseal a failure is harmless, because the node starts
    /// sealed.
    pub(crate) async fn save_seal(self: &Arc<Self>) -> Result<(), ClusterError> {
        let unsealer = Arc::clone(self);
        let saving = tokio::task::spawn_blocking(move || unsealer.save());
        let error = match tokio::time::timeout(SAVE_MAX, saving).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(error))) => format!("{error:#}"),
            Ok(Err(_)) | Err(_) => "the write did not complete".to_owned(),
        };
        tracing::error!(error, "cannot save the seal");
        if self.status().auto_unseal.is_empty() {
            Ok(())
        } else {
            Err(ClusterError::SealNotSaved(error))
        }
    }

    /// Shows in the status why auto-unseal failed, and logs a new reason.
    pub(crate) fn report_failed_attempt(&self, problem: String) {
        let mut seal = self.seal.lock();
        if seal.cause.is_none() && self.is_sealed() && seal.problem != problem {
            seal.problem.clone_from(&problem);
            drop(seal);
            tracing::warn!(problem, "auto-unseal failed; retrying");
        }
    }

    pub(crate) fn status(&self) -> SealStatus {
        let needs = self.is_sealed().then(|| self.state.view(|state| needs(state))).flatten();
        let UnsealProgress { shares_given, shares_needed, .. } = self.progress();
        let seal = self.seal.lock();
        let methods = self.files.iter().flat_map(|files| &files.methods);
        SealStatus {
            sealed_by_operator: seal.cause == Some(SealCause::Operator),
            auto_unseal: methods.map(ToString::to_string).collect(),
            problem: seal.problem.clone(),
            needs: needs.unwrap_or_default(),
            shares_given,
            shares_needed,
        }
    }

    /// Tells whether the node is sealed.
    pub(crate) fn is_sealed(&self) -> bool {
        self.custody.is_sealed()
    }

    /// Tells whether the node is sealed only because it has just started, so that auto-unseal may
    /// proceed.
    pub(crate) fn awaits_auto_unseal(&self) -> bool {
        self.is_sealed() && self.seal.lock().cause.is_none()
    }

    /// Discards the shares that were given so far.
    pub(crate) fn forget_shares(&self) -> UnsealProgress {
        *self.shares.lock() = None;
        self.progress()
    }

    /// Drops the keyring.
    pub(crate) fn seal(&self, cause: SealCause) {
        *self.shares.lock() = None;
        let mut seal = self.seal.lock();
        *seal = SealState { cause: seal.cause.max(Some(cause)), problem: String::new() };
        let in_use = self.custody.seal();
        drop(seal);
        tracing::info!(in_use, "the node is sealed");
    }

    fn progress(&self) -> UnsealProgress {
        let shares = self.shares.lock();
        let sealed = self.custody.is_sealed();
        let threshold = || {
            let seals = SealRecord::all(&self.state.latest()).unwrap_or_default();
            seals.iter().find_map(|seal| match seal.kind {
                SealKind::Shamir { threshold, .. } => Some(u32::from(threshold)),
                SealKind::Passphrase { .. } | SealKind::Hsm(_) => None,
            })
        };
        UnsealProgress {
            sealed,
            shares_given: shares.as_ref().map_or(0, |(_, shares)| shares.collected().into()),
            shares_needed: sealed.then(threshold).flatten().unwrap_or(0),
        }
    }
}

/// Describes what people must give to unseal a state; `None` if it cannot be read.
fn needs(state: &impl Read) -> Option<String> {
    let cluster = ClusterRecord::load(state, &()).ok()??;
    let label = RootLabel::of(cluster.command_keys.last()?);
    let holders = known_holders(state, cluster.epoch).ok()?;
    let names = holders.iter().flat_map(|group| &group.members).map(|one| one.name.as_str());
    let names: Vec<_> = names.collect();
    SealRecord::all(state).ok()?.into_iter().find_map(|seal| match seal.kind {
        SealKind::Shamir { threshold, shares } => {
            let set = format!("{threshold} of the {shares} shares of root key {label}");
            Some(if names.is_empty() {
                set
            } else {
                format!("{set}, issued to {}", names.join(", "))
            })
        }
        SealKind::Passphrase { .. } => Some(format!("the passphrase of root key {label}")),
        SealKind::Hsm(_) => None,
    })
}

/// Returns the holders of an epoch's shares. Only a rotation records them, and a later restore may
/// have replaced their shares (`--new-shares`).
fn known_holders(state: &impl Read, epoch: Epoch) -> Result<Option<Group>, Fault> {
    let Some(RootRotationRecord { order, .. }) = RootRotationRecord::load(state, &epoch)? else {
        return Ok(None);
    };
    let is_later_restore =
        |recovery: &RecoveryRecord| recovery.order.is_none() && recovery.begins > order.incarnation;
    let was_restored = RecoveryRecord::history(state)?.iter().any(is_later_restore);
    Ok(if was_restored { None } else { order.holders })
}

/// Reads a share or a passphrase from a private file.
pub(crate) fn read_unseal_secret(path: &Path) -> anyhow::Result<UnsealSecret> {
    let text = twinkeep_keyring::recovery_file::open(read_secret(path)?, None)?;
    Ok(match twinkeep_orders::as_share(&text) {
        Some(share) => UnsealSecret::Share(Zeroizing::new(share.to_owned())),
        None => UnsealSecret::Passphrase(Zeroizing::new(text.trim_end_matches('\n').to_owned())),
    })
}

pub(crate) fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ClusterError {
    ClusterError::Failed(error.into())
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;
    use twinkeep_core::id::{ClusterId, Incarnation, NodeId};
    use twinkeep_storage::Identity;

    use super::*;

    #[test]
    fn exiting_node_refuses_shares_and_says_why() {
        let folder = TempDir::new().unwrap();
        let owner = Identity { cluster: ClusterId::from_bytes([7; 16]), node: NodeId::FIRST };
        let state = Arc::new(StateDb::open(&folder.path().join("state"), owner).unwrap());
        let custody = Arc::new(NodeCustody::new(Incarnation::FIRST, NodeId::FIRST));
        let unsealer = Unsealer::new(custody, state);
        let share = || UnsealSecret::Share(Zeroizing::new("a share".to_owned()));
        for (cause, expected) in [
            (SealCause::Shutdown, "shutting down"),
            // The share is examined, and this state has no seal.
            (SealCause::Operator, "no seal"),
            (SealCause::Removed, "was removed"),
        ] {
            unsealer.seal(cause);
            let refusal = unsealer.offer(share()).unwrap_err().to_string();
            assert!(refusal.contains(expected), "{cause:?}: {refusal}");
            // The passphrase file is not refused, because that would fail the node's shutdown.
            let automatic = unsealer.accept(share(), Trigger::Automatic);
            assert!(matches!(automatic, Err(ClusterError::NoSuchSeal { .. })), "{automatic:?}");
        }
    }
}
