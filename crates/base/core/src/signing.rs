//! What the cluster signs, and how signatures are verified.
//!
//! Every message starts with the label of its [`Purpose`]; see [`Signer::message`].

use crate::id::{ClusterId, Epoch, Incarnation, NodeId};

/// What a signature of ours is for. A signature over one kind never passes for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A batch of commands.
    Command,
    /// A snapshot's manifest.
    Snapshot,
    /// An order to recover a cluster that has lost its quorum.
    Recovery,
    /// An admission of a node.
    Admission,
    /// Word to a node that it was removed: its id, u64 big-endian.
    Removal,
    /// An operator's approval: the bytes of [`crate::admission`], without a [`Signer`], since the
    /// key is the operator's own.
    Approval,
}

impl Purpose {
    /// Returns the label that the signed bytes start with.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Command => "twinkeep-command-v1",
            Self::Snapshot => "twinkeep-snapshot-v1",
            Self::Recovery => "twinkeep-recovery-v1",
            Self::Admission => "twinkeep-admission-v1",
            Self::Removal => "twinkeep-removal-v1",
            Self::Approval => "twinkeep-approval-v1",
        }
    }
}

/// Who signs: the context that every signature of ours covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signer {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's incarnation.
    pub incarnation: Incarnation,
    /// The epoch whose key derives the signing key.
    pub epoch: Epoch,
    /// The node that signs.
    pub node: NodeId,
}

impl Signer {
    /// Returns the exact bytes that are signed.
    #[must_use]
    pub fn message(&self, purpose: Purpose, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + payload.len());
        out.extend_from_slice(purpose.label().as_bytes());
        out.push(0);
        out.extend_from_slice(self.cluster.as_bytes());
        out.extend_from_slice(&self.incarnation.get().to_be_bytes());
        out.extend_from_slice(&self.epoch.get().to_be_bytes());
        out.extend_from_slice(&self.node.get().to_be_bytes());
        out.extend_from_slice(payload);
        out
    }
}

/// Checks Ed25519 signatures (RFC 8032, strict: no small-order keys, no malleable encodings).
pub trait SignatureVerifier: Send + Sync {
    /// Tells whether the signature over the message is the key's.
    fn verify(&self, public: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool;
}
