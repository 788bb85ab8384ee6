//! The rows of root key rotations, all in the cluster table.

use super::{Handout, NewKeys, RootOrder};
use crate::approval::Approval;
use crate::ca::CaSet;
use crate::cbor::decode_exact;
use crate::clock::{UnixMs, now_ms};
use crate::credential::{Details, Serial};
use crate::id::{ClusterId, Epoch};
use crate::name::CallerName;
use crate::record::{CommandKey, Digest, Record, SealRecord, SealedRecord, impl_record, to_bytes};
use crate::signing::SignatureVerifier;
use crate::state::{Fault, Read, Table};

const HANDOVER_LABEL: &[u8] = b"twinkeep-handover-v1\0";

/// What outlasts a ceremony. Row: `root`; absent until the first one is staged.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct RootState {
    /// The number of the last order that was staged.
    #[n(0)]
    pub last_order: u64,
    /// The log index and the replicated time of the last switch.
    #[n(1)]
    pub switch: Option<(u64, UnixMs)>,
    /// Set from a switch until the old keys are retired.
    #[n(2)]
    pub rewrap: Option<Progress>,
    /// The log index of the last switch after a compromise. Earlier key material is exposed.
    #[n(3)]
    pub exposed_before: Option<u64>,
}

impl RootState {
    /// Reads the row, or returns the state of a cluster that never staged a ceremony.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn current(state: &(impl Read + ?Sized)) -> Result<Self, Fault> {
        Ok(Self::load(state, &())?.unwrap_or_default())
    }
}

impl_record!(RootState in Cluster, b"root");

/// How far the re-wrap has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Progress {
    /// The records that were re-wrapped since the switch.
    #[n(0)]
    pub done: u64,
    /// The leader's count of the remaining records; `None` until it has counted.
    #[n(1)]
    pub left: Option<u64>,
}

/// The caller who staged a ceremony.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Starter {
    /// Its name.
    #[n(0)]
    pub name: CallerName,
    /// SHA-256 of its public key (SPKI DER), if it called with a certificate.
    #[n(1)]
    pub key: Option<Digest>,
}

/// A new root key that waits for confirmations. Row: `root-staged`.
///
/// Nothing in it can be decrypted with the current root key.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Staged {
    /// The order, the new public keys and the encrypted shares.
    #[n(0)]
    pub handout: Handout,
    /// The current operators' approvals of the order.
    #[n(1)]
    pub approvals: Vec<Approval>,
    /// Who staged it.
    #[n(2)]
    pub starter: Starter,
    /// The new seals.
    #[n(3)]
    pub seals: Vec<SealRecord>,
    /// The new root key under each seal, and all epoch keys under the new root key.
    #[n(4)]
    pub sealed: Vec<SealedRecord>,
    /// Set exactly if the order is for a compromise.
    #[n(5)]
    pub reset: Option<Reset>,
}

impl Staged {
    /// Reads the staged ceremony, unless its order has expired by the replicated clock.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn current(state: &(impl Read + ?Sized)) -> Result<Option<Self>, Fault> {
        let Some(staged) = Self::load(state, &())? else { return Ok(None) };
        Ok((staged.handout.order.expires_ms > now_ms(state)?).then_some(staged))
    }
}

impl_record!(Staged in Cluster, b"root-staged");

/// The CAs and the one credential that replace all others after a compromise.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Reset {
    /// The new CAs.
    #[n(0)]
    pub cas: CaSet,
    /// Their private keys, under the new epoch key.
    #[n(1)]
    pub keys: Vec<SealedRecord>,
    /// The new administrator's certificate.
    #[n(2)]
    pub certificate_pem: String,
    /// Its serial number.
    #[n(3)]
    pub serial: Serial,
    /// Its record.
    #[n(4)]
    pub details: Details,
    /// When the cluster's first CAs were created.
    #[n(5)]
    pub first_created_ms: UnixMs,
}

/// A command key's signature over its successor. A node that missed the switch follows it.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Handover {
    /// The new command key.
    #[n(0)]
    pub to: CommandKey,
    /// Ed25519 over [`Self::message`], by the previous command key.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub signature: [u8; 64],
}

impl Handover {
    /// Returns the signed bytes: label, 0x00, cluster id, epoch (u32 big-endian), public key.
    #[must_use]
    pub fn message(cluster: ClusterId, to: &CommandKey) -> Vec<u8> {
        [HANDOVER_LABEL, cluster.as_bytes(), &to.epoch.get().to_be_bytes(), &to.public].concat()
    }

    /// Tells whether a command key signed the handover, for a cluster.
    #[must_use]
    pub fn is_signed_by(
        &self,
        public: &[u8; 32],
        cluster: ClusterId,
        verifier: &dyn SignatureVerifier,
    ) -> bool {
        verifier.verify(public, &Self::message(cluster, &self.to), &self.signature)
    }
}

/// A completed switch, with all signatures. Row: `root-rotation/`, the new epoch (u32 big-endian).
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct RootRotationRecord {
    /// The order.
    #[n(0)]
    pub order: RootOrder,
    /// The former operators' approvals.
    #[n(1)]
    pub approvals: Vec<Approval>,
    /// The new public keys.
    #[n(2)]
    pub keys: NewKeys,
    /// The new operators' and share holders' confirmations.
    #[n(3)]
    pub confirmations: Vec<Approval>,
    /// The former command key's signature over the new one.
    #[n(4)]
    pub handover: Handover,
    /// The log index of the switch.
    #[n(5)]
    pub index: u64,
    /// The replicated time of the switch.
    #[n(6)]
    pub at_ms: UnixMs,
}

impl RootRotationRecord {
    const PREFIX: &[u8] = b"root-rotation/";

    /// Reads all rotations, oldest first.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn history(state: &(impl Read + ?Sized)) -> Result<Vec<Self>, Fault> {
        Self::list(state, Self::PREFIX, &[], usize::MAX)
    }

    /// Encodes the rotation.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_bytes(self)
    }

    /// Decodes a rotation, without checking its signatures; `None` if the bytes are anything else.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        decode_exact(bytes).ok()
    }
}

impl Record for RootRotationRecord {
    const TABLE: Table = Table::Cluster;
    type Id = Epoch;

    fn row(epoch: &Epoch) -> Vec<u8> {
        [Self::PREFIX, &epoch.get().to_be_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&self.keys.command_key.epoch)
    }
}
