//! Unseals a data node without people: when it starts, and after it missed a root key rotation.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::FutureExt as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use twinkeep_envelope::OpenKey;
use twinkeep_jobs::Schedule;
use twinkeep_keyring::UnsealError;
use twinkeep_pipeline::ports::{ClusterError, ControlError, ControlPlane as _};

use super::assembly::Assembly;
use super::auto_unseal;
use crate::admin::hsm_seal::HsmSeal;
use crate::admin::unseal::read_unseal_secret;
use crate::config::UnsealConfig;

/// How long a node looks for a leader before it decides that its state is current.
const LEADER_MAX: Duration = Duration::from_secs(3);
/// How long it then waits for the leader's state, which may arrive as a snapshot.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
/// Pause between two attempts to reach a leader.
const LEADER_PAUSE: Duration = Duration::from_millis(100);

/// The automatic unseal methods that run in the background.
pub(super) struct Unsealing {
    config: UnsealConfig,
    assembly: Arc<Assembly>,
    hsm_seal: HsmSeal,
    shutdown: CancellationToken,
    /// Ends the running attempts.
    attempts: CancellationToken,
}

impl Unsealing {
    /// Starts the host credential, the peers and the HSM, as far as they are configured.
    pub(super) fn start(
        config: &UnsealConfig,
        assembly: &Arc<Assembly>,
        hsm_seal: HsmSeal,
        shutdown: &CancellationToken,
    ) -> Self {
        let unsealing = Self {
            config: config.clone(),
            assembly: Arc::clone(assembly),
            hsm_seal,
            shutdown: shutdown.clone(),
            attempts: shutdown.child_token(),
        };
        unsealing.spawn_attempts();
        unsealing
    }

    /// Starts all methods again, also the passphrase file.
    pub(super) fn restart(&mut self) {
        // Two attempts at once could each cost the HSM's user a login.
        std::mem::replace(&mut self.attempts, self.shutdown.child_token()).cancel();
        self.spawn_attempts();
        let Some(path) = self.config.passphrase_file.clone() else { return };
        let assembly = Arc::clone(&self.assembly);
        tokio::spawn(self.attempts.clone().run_until_cancelled_owned(async move {
            if let Err(error) = with_passphrase_file(&assembly, &path).await {
                assembly.unsealer.report_failed_attempt(format!("{error:#}"));
            }
        }));
    }

    fn spawn_attempts(&self) {
        auto_unseal::start(&self.config, &self.assembly, &self.attempts);
        let (hsm_seal, attempts) = (self.hsm_seal.clone(), self.attempts.clone());
        self.assembly.spawn_job("hsm-unseal", Schedule::OnEvent, move |assembly| {
            let by_hsm = hsm_seal.clone().unseal(Arc::clone(&assembly.unsealer));
            attempts.clone().run_until_cancelled_owned(by_hsm).map(drop)
        });
    }
}

/// Unseals with `unseal.passphrase-file`. The file may be for a root key whose switch this node has
/// yet to apply, so a wrong passphrase gets a second attempt on the leader's state.
pub(super) async fn with_passphrase_file(assembly: &Assembly, path: &Path) -> anyhow::Result<()> {
    let read = || read_unseal_secret(path).context("unseal.passphrase-file");
    let mut offered = assembly.unsealer.offer_from_file(read()?).await;
    if matches!(offered, Err(ClusterError::BadUnsealSecret(_) | ClusterError::Failed(_))) {
        if let Err(error) = catch_up(assembly).await {
            tracing::info!(%error, "cannot check whether the root key was rotated");
        }
        offered = assembly.unsealer.offer_from_file(read()?).await;
    }
    offered.context("unseal.passphrase-file does not unseal this node")?;
    Ok(())
}

/// Unseals with the root key from this node's join. If the cluster has replaced that key since, the
/// node stays sealed.
pub(super) async fn with_joined_root(assembly: &Assembly, root: &OpenKey) -> anyhow::Result<()> {
    let mut is_current = false;
    loop {
        let copy = OpenKey::build(|key| key.copy_from_slice(root.danger_expose()));
        match assembly.unsealer.open_with_root(copy) {
            Err(UnsealError::OtherRootKey) if is_current => {
                tracing::warn!("the root key was rotated while this node joined");
                return Ok(());
            }
            Err(UnsealError::OtherRootKey) => match catch_up(assembly).await {
                Ok(()) => is_current = true,
                Err(error) => {
                    tracing::warn!(%error, "the root key does not fit this node's state; retrying");
                    sleep(LEADER_PAUSE).await;
                }
            },
            opened => return opened.context("the root key that a peer sent cannot be decrypted"),
        }
    }
}

/// Waits until this node has applied what the cluster has committed. A node that has just started
/// knows no leader yet.
async fn catch_up(assembly: &Assembly) -> Result<(), ControlError> {
    let deadline = Instant::now() + LEADER_MAX;
    loop {
        if let Ok(index) = assembly.node().read_index(deadline.into()).await {
            return assembly.control.wait_applied(index, Instant::now() + CATCH_UP_MAX).await;
        }
        if Instant::now() >= deadline {
            return Err(ControlError::NoLeader);
        }
        sleep(LEADER_PAUSE).await;
    }
}
