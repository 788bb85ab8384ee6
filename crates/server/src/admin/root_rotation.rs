//! Stages the next root key and switches to it. See ADR 63.

mod passphrase;
mod reset;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use twinkeep_core::admission::Approval;
use twinkeep_core::clock::{Clock, UnixMs, now_ms};
use twinkeep_core::id::{NodeId, Revision};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{NodeRecord, Record as _, SealKind};
use twinkeep_core::root::{
    Handout, RootChange, RootLabel, RootOrder, RootRefusal, RootState, Staged,
};
use twinkeep_core::state::Read;
use twinkeep_core::topology::Standing;
use twinkeep_envelope::SecretBytes;
use twinkeep_keyring::join::DataNode;
use twinkeep_keyring::{CommandVerifier, EPOCHS_MAX, Keyring, Package, RotationError};
use twinkeep_pipeline::ports::{ClusterError, ControlError, ControlPlane as _, Reached, Stage};
use twinkeep_storage::StateDb;
use twinkeep_sysmem::Arena;

use super::hsm_seal::HsmSeal;
use super::unseal::{Unsealer, failed};
use crate::node::possession::PossessionChecker;
use crate::ports::control::Control;
use crate::ports::custody::{NodeCustody, Origin};

/// Timeout for committing a staged key. It does not depend on the caller's deadline, because a key
/// that is committed after this node has stopped waiting is lost.
const COMMIT_MAX: Duration = Duration::from_secs(30);

/// The steps of a ceremony that need the root key.
pub(crate) struct RootRotation {
    pub(crate) me: NodeId,
    pub(crate) control: Arc<Control>,
    pub(crate) state: Arc<StateDb>,
    pub(crate) custody: Arc<NodeCustody>,
    pub(crate) unsealer: Arc<Unsealer>,
    pub(crate) possession: PossessionChecker,
    pub(crate) hsm_seal: HsmSeal,
    pub(crate) passphrase_file: Option<PathBuf>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl RootRotation {
    /// Generates the next root key, stores it under its new seals, and keeps it in the custody.
    pub(crate) async fn stage(
        self: &Arc<Self>,
        actor: &CallerName,
        stage: Stage,
        deadline: Instant,
    ) -> Result<Reached, ClusterError> {
        self.control.catch_up(deadline).await?;
        self.state.view(|state| self.check(state, &stage))?;
        // A separate task, so that the key is kept even if the caller disconnects.
        let (this, actor) = (Arc::clone(self), actor.clone());
        tokio::spawn(async move { this.generate(&actor, stage).await }).await.map_err(failed)?
    }

    /// Rejects early what every node would refuse, before an HSM creates a key for it.
    fn check(&self, state: &impl Read, stage: &Stage) -> Result<(), ClusterError> {
        let Stage { order, approvals, replaces, .. } = stage;
        let now_ms = self.check_order(state, order, approvals)?;
        if replaces.is_some() {
            return Ok(());
        }
        let staged = Staged::current(state).map_err(ControlError::Fault)?;
        if staged.is_some_and(|staged| staged.handout.order.expires_ms > now_ms) {
            return Err(refused(RootRefusal::InProgress));
        }
        if order.number <= RootState::current(state).map_err(ControlError::Fault)?.last_order {
            return Err(refused(RootRefusal::Outdated));
        }
        Ok(())
    }

    /// Checks an order and its approvals, and returns the time at which they are valid.
    fn check_order(
        &self,
        state: &impl Read,
        order: &RootOrder,
        approvals: &[Approval],
    ) -> Result<UnixMs, ClusterError> {
        // The replicated clock does not advance while there are no writes.
        let now_ms = now_ms(state).map_err(ControlError::Fault)?.max(self.clock.unix_ms());
        order.check(approvals, state, now_ms, &CommandVerifier).map_err(ControlError::Fault)??;
        Ok(now_ms)
    }

    async fn generate(&self, actor: &CallerName, stage: Stage) -> Result<Reached, ClusterError> {
        let Stage { order, approvals, starter, replaces, passphrase, admin_csr_pem } = stage;
        let (current, epoch) = (self.keyring()?, order.from.epoch);
        if current.epoch() != epoch {
            return Err(ControlError::EpochChanged.into());
        }
        let arena = Arena::new(Keyring::SLOTS).map_err(failed)?;
        let next = Arc::new(current.successor(arena).map_err(not_generated)?);
        let now_ms = self.clock.unix_ms();
        let reset = self.state.view(|state| {
            reset::create(state, &next, &order, admin_csr_pem.as_deref(), actor, now_ms)
        })?;
        let mut package = self.package(current, &next, &order, passphrase).await?;
        if order.hsm_seal {
            self.add_hsm_seal(&next, &mut package).await?;
        }
        let Package { handout, seals, sealed } = package;
        let label = RootLabel::of(&handout.keys.command_key);
        let staged = Box::new(Staged { handout, approvals, starter, seals, sealed, reset });
        let (change, deadline) =
            (RootChange::Stage { staged, replaces }, Instant::now() + COMMIT_MAX);
        let (_, reached) = self.control.command(epoch, actor, change.into(), deadline).await?;
        // In this order: a key that this node's state does not name is dropped from the custody.
        self.control.wait_applied(reached.index, deadline).await?;
        if !self.unsealer.hold_staged(next, Origin::Generated) {
            return Err(ControlError::Sealed.into());
        }
        tracing::info!(%label, order = order.number, "a new root key was staged");
        Ok(reached)
    }

    /// Creates the seal for people, the shares and the recovery bundle.
    async fn package(
        &self,
        current: Arc<Keyring>,
        next: &Arc<Keyring>,
        order: &RootOrder,
        given: Option<SecretBytes>,
    ) -> Result<Package, ClusterError> {
        if order.holders.is_some() {
            if given.is_some() {
                let why = "this cluster is unsealed with shares; omit --passphrase-file";
                return Err(ClusterError::BadPassphrase(why.to_owned()));
            }
            return current.package(next, order, None).map_err(failed);
        }
        let is_passphrase = |kind: &SealKind| matches!(kind, SealKind::Passphrase { .. });
        let seal = self.unsealer.seal_of(is_passphrase, "a passphrase")?;
        let (next, order, file) = (Arc::clone(next), order.clone(), self.passphrase_file.clone());
        // Each derivation from a passphrase takes about 100 ms.
        let packaging = tokio::task::spawn_blocking(move || {
            let must_change = order.compromised.is_some();
            let passphrase = passphrase::choose(&seal, given, file.as_deref(), must_change);
            let passphrase = passphrase.map_err(ClusterError::BadPassphrase)?;
            current.package(&next, &order, Some(&passphrase)).map_err(failed)
        });
        packaging.await.map_err(failed)?
    }

    async fn add_hsm_seal(
        &self,
        next: &Keyring,
        package: &mut Package,
    ) -> Result<(), ClusterError> {
        let created = self.hsm_seal.create_key(&mut None).await;
        let (seal, key) = created.map_err(|error| ClusterError::HsmSeal(format!("{error:#}")))?;
        if let SealKind::Hsm(locked) = &seal.kind {
            // If the ceremony fails, nothing else names the object.
            tracing::info!(object = %locked.key, "an HSM key was created for the new root key");
        }
        package.sealed.push(next.seal_root(&key, Revision::FIRST).map_err(failed)?);
        package.seals.push(seal);
        Ok(())
    }

    /// Makes the staged root key the current one.
    pub(crate) async fn switch(
        &self,
        actor: &CallerName,
        confirmations: Vec<Approval>,
        without: &[NodeId],
        deadline: Instant,
    ) -> Result<Reached, ClusterError> {
        let epoch = self.control.epoch().map_err(ControlError::Fault)?;
        let staged = Staged::current(&self.state.latest()).map_err(ControlError::Fault)?;
        let Staged { handout: Handout { order, keys, .. }, approvals, .. } =
            staged.ok_or(refused(RootRefusal::NotStaged))?;
        let next = self.custody.staged().filter(|next| next.command_key() == keys.command_key);
        let next = next.ok_or(ClusterError::RootNotHeld)?;
        // The handover is valid even in a refused entry, so check before signing it.
        order.check_confirmations(&keys, &confirmations, &CommandVerifier)?;
        // After a compromise, a node that stays behind would trust the attacker's keys.
        let without: &[NodeId] = if order.compromised.is_some() { &[] } else { without };
        self.check_holders(&next, without).await?;
        drop(next);
        // Last, because a node that holds the staged key may have been removed meanwhile.
        self.state.view(|state| self.check_order(state, &order, &approvals))?;
        let handover = self.keyring()?.hand_over(&keys.command_key);
        let change = RootChange::Switch { handover, confirmations };
        let (_, reached) = self.control.command(epoch, actor, change.into(), deadline).await?;
        tracing::info!(label = %RootLabel::of(&keys.command_key), "the root key was switched");
        self.control.wait_applied(reached.index, deadline).await?;
        Ok(reached)
    }

    /// Checks that every data node outside `without` holds the staged key. One holder must be a
    /// voter, or no leader could sign after the switch.
    async fn check_holders(&self, next: &Keyring, without: &[NodeId]) -> Result<(), ClusterError> {
        let mut nodes = NodeRecord::all(&self.state.latest()).map_err(ControlError::Fault)?;
        nodes.retain(|node| DataNode::of(node).is_some());
        let (needed, skipped): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|node| node.id == self.me || !without.contains(&node.id));
        let proofs: Vec<_> = needed.iter().map(|node| self.lacks_key(node, next)).collect();
        let mut missing: Vec<_> = join_all(proofs).await.into_iter().flatten().collect();
        let votes = |node: &NodeRecord| node.standing == Standing::Voter;
        if !needed.iter().any(votes) {
            missing.extend(skipped.into_iter().filter(votes).map(|node| node.id));
        }
        if missing.is_empty() { Ok(()) } else { Err(ClusterError::NodesNotReady(missing)) }
    }

    /// Returns the node's id unless it proves that it holds the key.
    async fn lacks_key(&self, node: &NodeRecord, next: &Keyring) -> Option<NodeId> {
        if node.id == self.me {
            return None;
        }
        let error = self.possession.check_staged(node, next).await.err()?;
        let error = format!("{error:#}");
        tracing::warn!(
            node = %node.id,
            error,
            "a node is not ready for the switch of the root key"
        );
        Some(node.id)
    }

    fn keyring(&self) -> Result<Arc<Keyring>, ControlError> {
        self.custody.keyring().map_err(|_| ControlError::Sealed)
    }
}

fn refused(refusal: RootRefusal) -> ClusterError {
    Refusal::from(refusal).into()
}

fn not_generated(error: RotationError) -> ClusterError {
    match error {
        RotationError::TooManyEpochs => {
            let what = "epoch keys; wait until the last rotation has retired its keys".to_owned();
            Refusal::LimitReached { what, max: EPOCHS_MAX as u64 }.into()
        }
        error => failed(error),
    }
}
