//! Signatures over batches of commands and over snapshot manifests.

use minicbor::{Decode, Encode};
use twinkeep_core::id::{Epoch, Incarnation, NodeId};
use twinkeep_core::record::{ClusterRecord, CommandKey, NodeRecord, Record};
use twinkeep_core::root::{Handover, RootRotationRecord};
use twinkeep_core::signing::{Purpose, SignatureVerifier, Signer};
use twinkeep_core::state::{Fault, Read};
use twinkeep_core::topology::NodeRole;
use twinkeep_state::command::{Batch, SignedBatch};

use crate::transport::NodeIdentity;

/// Most handovers in a snapshot's signature. A node that missed more rotations must join again.
const HANDOVERS_MAX: usize = 64;

/// Signs with the command key of the newest epoch.
///
/// An implementation signs [`Signer::message`] for this node's own cluster, incarnation and id, and
/// signs nothing while it is sealed. It must not block, because it is called on the proposal path.
pub trait CommandSigner: Send + Sync + 'static {
    /// Returns the epoch and the Ed25519 signature, or `None` while this node is sealed.
    fn sign(&self, purpose: Purpose, payload: &[u8]) -> Option<(Epoch, [u8; 64])>;

    /// Returns whether this node is sealed now.
    fn is_sealed(&self) -> bool;

    /// Returns the epoch in which it signs now; `None` while it is sealed, or if it cannot tell.
    fn epoch(&self) -> Option<Epoch> {
        None
    }

    /// Reports the state's command key, which may be unchanged. The signer must not sign in an
    /// earlier epoch once this returns.
    ///
    /// For a log entry, the call comes before the change is visible. For an installed snapshot, it
    /// comes just after.
    fn follow(&self, _current: &CommandKey) {}
}

/// Signs a batch; `None` while this node is sealed.
pub(crate) fn sign_batch(
    me: NodeIdentity,
    signer: &dyn CommandSigner,
    batch: &Batch,
) -> Option<SignedBatch> {
    let batch = batch.to_bytes();
    let (epoch, signature) = signer.sign(Purpose::Command, &batch)?;
    Some(SignedBatch { incarnation: me.incarnation, epoch, signer: me.node, batch, signature })
}

/// Returns a state's command key; `None` before the cluster is initialized.
pub(crate) fn current_key(state: &(impl Read + ?Sized)) -> Result<Option<CommandKey>, Fault> {
    let Some(ClusterRecord { epoch, command_keys, .. }) = ClusterRecord::load(state, &())? else {
        return Ok(None);
    };
    Ok(command_keys.into_iter().find(|key| key.epoch == epoch))
}

/// A state's epoch, and the handovers that lead to its command key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Lineage {
    epoch: Epoch,
    handovers: Vec<Handover>,
}

impl Lineage {
    /// Reads it from a point-in-time view.
    pub(crate) fn of(state: &(impl Read + ?Sized)) -> Result<Self, Fault> {
        let epoch = current_key(state)?.map_or(Epoch::FIRST, |key| key.epoch);
        let history = RootRotationRecord::history(state)?;
        let older = history.len().saturating_sub(HANDOVERS_MAX);
        let handovers = history.into_iter().skip(older).map(|rotation| rotation.handover).collect();
        Ok(Self { epoch, handovers })
    }
}

/// The signature over a snapshot's manifest. The manifest names the signer.
///
/// Stored and sent as CBOR `[incarnation, epoch, signature (64 bytes)]`. From epoch 2, the array of
/// handovers follows.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct SnapshotSignature {
    /// The incarnation in which it was signed.
    #[n(0)]
    incarnation: Incarnation,
    /// The epoch whose key signed.
    #[n(1)]
    epoch: Epoch,
    /// Ed25519 over [`Signer::message`] with [`Purpose::Snapshot`].
    #[cbor(n(2), with = "minicbor::bytes")]
    signature: [u8; 64],
    /// The last handovers, oldest first. Each has its own signature.
    #[n(3)]
    handovers: Option<Vec<Handover>>,
}

/// This node is sealed, or has the key of another epoch than the snapshot.
#[derive(Debug, thiserror::Error)]
#[error("this node does not have the snapshot's command key")]
pub(crate) struct NoKey;

/// Why a snapshot's signature is rejected.
#[derive(Debug, thiserror::Error)]
pub enum SignatureError {
    /// The bytes do not decode as a signature.
    #[error("the signature is malformed")]
    Malformed,
    /// No data node of this cluster and incarnation signed it with a key that this node knows.
    #[error("it is not signed by a data node of this cluster and incarnation")]
    NotSigned,
    /// It is signed with the key of an epoch that the verifier does not have.
    #[error(
        "it is signed in epoch {signed}, but the recovery bundle has only the key of epoch {known}"
    )]
    OtherEpoch {
        /// The epoch whose key signed.
        signed: Epoch,
        /// The epoch whose key is known.
        known: Epoch,
    },
    /// The state could not be read.
    #[error(transparent)]
    State(#[from] Fault),
}

impl SnapshotSignature {
    /// Signs a manifest that names this node as its signer, for a state with this lineage.
    pub(crate) fn sign(
        me: NodeIdentity,
        signer: &dyn CommandSigner,
        lineage: Lineage,
        manifest: &[u8],
    ) -> Result<Vec<u8>, NoKey> {
        let signed = signer.sign(Purpose::Snapshot, manifest);
        let (epoch, signature) =
            signed.filter(|(epoch, _)| *epoch == lineage.epoch).ok_or(NoKey)?;
        let handovers = Some(lineage.handovers).filter(|handovers| !handovers.is_empty());
        let signed = Self { incarnation: me.incarnation, epoch, signature, handovers };
        Ok(minicbor::to_vec(signed).expect("a Vec takes every byte that is written to it"))
    }

    /// Verifies the signature over a manifest that names `by` as its signer.
    ///
    /// Verification starts from the state's command key, or without a state from the key that the
    /// node pinned when it joined, and follows each handover that the key so far has signed.
    /// A signer without a record here is accepted, since it may have joined after this node's
    /// applied index; only unsealed data nodes have the key.
    ///
    /// # Errors
    /// [`SignatureError`] when the snapshot must not be used.
    pub(crate) fn verify(
        bytes: &[u8],
        by: NodeId,
        manifest: &[u8],
        context: &VerifyContext<'_, impl Read + ?Sized>,
    ) -> Result<(), SignatureError> {
        let signed: Self = minicbor::decode(bytes).map_err(|_| SignatureError::Malformed)?;
        let handovers = signed.handovers.as_deref().unwrap_or_default();
        if handovers.len() > HANDOVERS_MAX {
            return Err(SignatureError::Malformed);
        }
        if NodeRecord::load(context.state, &by)?.is_some_and(|node| node.role != NodeRole::Data) {
            return Err(SignatureError::NotSigned);
        }
        // The epoch of a pinned key is unknown.
        let (mut epoch, mut key) = match current_key(context.state)? {
            Some(current) => (Some(current.epoch), current.public),
            None => (None, *context.genesis_key),
        };
        for handover in handovers {
            if handover.is_signed_by(&key, context.me.cluster, context.verifier) {
                (epoch, key) = (Some(handover.to.epoch), handover.to.public);
            }
        }
        if epoch.is_some_and(|epoch| epoch != signed.epoch) {
            return Err(SignatureError::NotSigned);
        }
        signed.check((context.me, &key), by, manifest, context.verifier)
    }

    /// Verifies the signature over the manifest of a saved snapshot, for the incarnation that `me`
    /// names and with the only known command key.
    ///
    /// # Errors
    /// [`SignatureError`] when the snapshot must not be used.
    pub(crate) fn verify_saved(
        bytes: &[u8],
        by: NodeId,
        manifest: &[u8],
        (me, key): (NodeIdentity, &CommandKey),
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), SignatureError> {
        let signed: Self = minicbor::decode(bytes).map_err(|_| SignatureError::Malformed)?;
        if signed.epoch != key.epoch {
            return Err(SignatureError::OtherEpoch { signed: signed.epoch, known: key.epoch });
        }
        signed.check((me, &key.public), by, manifest, verifier)
    }

    fn check(
        &self,
        (me, key): (NodeIdentity, &[u8; 32]),
        by: NodeId,
        manifest: &[u8],
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), SignatureError> {
        let NodeIdentity { cluster, incarnation, .. } = me;
        let signer = Signer { cluster, incarnation, epoch: self.epoch, node: by };
        let message = signer.message(Purpose::Snapshot, manifest);
        let is_valid =
            self.incarnation == incarnation && verifier.verify(key, &message, &self.signature);
        if is_valid { Ok(()) } else { Err(SignatureError::NotSigned) }
    }
}

/// What is needed to verify a snapshot's signature.
pub(crate) struct VerifyContext<'a, S: ?Sized> {
    pub(crate) me: NodeIdentity,
    pub(crate) genesis_key: &'a [u8; 32],
    pub(crate) state: &'a S,
    pub(crate) verifier: &'a dyn SignatureVerifier,
}

#[cfg(test)]
mod tests;
