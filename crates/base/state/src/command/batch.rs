//! Signed batches of commands: the payload of a log entry.
//!
//! Pending commands are collected in one [`Batch`], whose exact bytes are signed into a
//! [`SignedBatch`]. Every node verifies the signature in [`crate::apply`], so a party without the
//! epoch key (the witness, or an attacker on the network) can delay a change but not forge one.
//!
//! | signed bytes | size |
//! |---|---:|
//! | label, then 0x00 | n + 1 |
//! | cluster id | 16 |
//! | incarnation, u64 big-endian | 8 |
//! | epoch, u32 big-endian | 4 |
//! | signing node, u64 big-endian | 8 |
//! | the batch, exactly as proposed | m |

use twinkeep_core::approvals::Guard;
use twinkeep_core::cbor::decode_exact;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::groups::Membership;
use twinkeep_core::id::{ClusterId, Epoch, Incarnation, NodeId};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{Token, to_bytes};
use twinkeep_core::signing::{Purpose, SignatureVerifier, Signer};

use super::Command;

/// A batch with the signature of the data node that authorised and sealed it: the payload of a log
/// entry.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct SignedBatch {
    /// The incarnation in which the batch was signed.
    #[n(0)]
    pub incarnation: Incarnation,
    /// The epoch whose key signed.
    #[n(1)]
    pub epoch: Epoch,
    /// The node that signed.
    #[n(2)]
    pub signer: NodeId,
    /// The encoded [`Batch`], exactly as signed.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub batch: Vec<u8>,
    /// Ed25519 over [`Signer::message`] with [`Purpose::Command`].
    #[cbor(n(4), with = "minicbor::bytes")]
    pub signature: [u8; 64],
}

impl SignedBatch {
    /// Returns the bytes that travel and are logged.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_bytes(self)
    }

    /// Reads the bytes that travelled.
    ///
    /// # Errors
    /// When they are no signed batch; says nothing of the signature.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, minicbor::decode::Error> {
        decode_exact(bytes)
    }

    /// Tells whether the signature is the key's, for a cluster.
    #[must_use]
    pub fn is_signed_by(
        &self,
        public: &[u8; 32],
        cluster: ClusterId,
        verifier: &dyn SignatureVerifier,
    ) -> bool {
        let signer =
            Signer { cluster, incarnation: self.incarnation, epoch: self.epoch, node: self.signer };
        verifier.verify(public, &signer.message(Purpose::Command, &self.batch), &self.signature)
    }
}

/// Commands that are applied together, in order, each with an outcome of its own.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Batch {
    /// Refused as a whole once the replicated clock is past this, so that nobody can hold a batch
    /// back for later: see [`Batch::expiry`].
    #[n(0)]
    pub not_after_ms: UnixMs,
    /// The commands.
    #[n(1)]
    pub commands: Vec<Proposal>,
}

impl Batch {
    /// How long a signed batch is valid, in milliseconds.
    pub const TTL_MS: u64 = 30_000;
    /// Most commands of a batch.
    pub const COMMANDS_MAX: usize = 256;
    /// Most bytes of an encoded batch; a larger one is refused by every node.
    pub const BYTES_MAX: usize = 1 << 20;

    /// Returns the expiry of a batch that is signed now. It counts from the replicated clock while
    /// that is ahead of the wall clock, so that writes go on after a wrong time has been corrected.
    #[must_use]
    pub fn expiry(wall_ms: UnixMs, replicated_ms: UnixMs) -> UnixMs {
        wall_ms.max(replicated_ms).saturating_add(Self::TTL_MS)
    }

    /// Returns when the batch was signed, by its signer's clock.
    pub(crate) const fn signed_ms(&self) -> UnixMs {
        self.not_after_ms.saturating_sub(Self::TTL_MS)
    }

    /// Returns the bytes to sign.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_bytes(self)
    }

    /// Reads signed bytes.
    ///
    /// # Errors
    /// When they are no batch, or one over the limits.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, minicbor::decode::Error> {
        if bytes.len() > Self::BYTES_MAX {
            return Err(minicbor::decode::Error::message("the batch is over its size limit"));
        }
        let batch: Self = decode_exact(bytes)?;
        if batch.commands.len() > Self::COMMANDS_MAX {
            return Err(minicbor::decode::Error::message("the batch has too many commands"));
        }
        Ok(batch)
    }
}

/// A command with the caller who asked for it.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Proposal {
    /// The caller, or `None` where the cluster acts by itself.
    #[n(0)]
    pub actor: Option<CallerName>,
    /// Makes a repetition return the first outcome.
    #[n(1)]
    pub token: Option<Token>,
    /// What to change.
    #[n(2)]
    pub command: Command,
    /// Makes the command depend on the approval rules.
    #[n(3)]
    pub guard: Option<Guard>,
    /// The caller's groups, for the rules that depend on its own access.
    #[cbor(n(4), with = "twinkeep_core::cbor::omit_default", has_nil)]
    pub groups: Membership,
}

impl Proposal {
    /// Returns a proposal without a token, a guard or groups.
    #[must_use]
    pub fn new(actor: Option<CallerName>, command: Command) -> Self {
        Self { actor, token: None, command, guard: None, groups: Membership::default() }
    }
}
