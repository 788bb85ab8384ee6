//! What a cluster records about its restores.

use minicbor::bytes::ByteArray;

use crate::clock::UnixMs;
use crate::id::{Incarnation, NodeId, hex_into};
use crate::record::impl_record;

/// The last restore. Each restore replaces it. Row of the cluster table: `last-restore`.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct RestoreRecord {
    /// The incarnation that began with the restore.
    #[n(0)]
    pub begins: Incarnation,
    /// Random. It separates the audit trails and logs of two restores of the same backup.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub id: [u8; 16],
    /// The id of the restore before this one, if there was one.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub previous: Option<[u8; 16]>,
    /// When the restore ran.
    #[n(3)]
    pub at_ms: UnixMs,
    /// The log index of the last entry that was restored.
    #[n(4)]
    pub point_index: u64,
    /// The time of the restored state.
    #[n(5)]
    pub point_ms: UnixMs,
    /// The data nodes of the newest state in the backup.
    #[n(6)]
    pub former_nodes: Vec<NodeId>,
    /// Whether the audit record of the restore was written.
    #[n(7)]
    pub is_recorded: bool,
}

impl RestoreRecord {
    /// Returns the id as 32 lower-case hex digits, as manifests and audit records have it.
    #[must_use]
    pub fn id_hex(&self) -> String {
        let mut text = String::new();
        hex_into(&mut text, &self.id);
        text
    }
}

impl_record!(RestoreRecord in Cluster, b"last-restore");

/// What all restores that led to this state have read. Row of the cluster table: `restore-history`.
///
/// Only a restore writes it and no command reads it, so it needs no cluster version.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct RestoreHistory {
    /// One entry for each incarnation whose revocations this state has.
    #[n(0)]
    pub ends: Vec<BranchEnd>,
    /// The audit keys of those incarnations' root key rotations.
    #[n(1)]
    pub audit_keys: Vec<ByteArray<32>>,
}

/// How far a restore read one incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct BranchEnd {
    /// The incarnation.
    #[n(0)]
    pub incarnation: Incarnation,
    /// Its [`RestoreRecord::id`]. Two restores can get the same incarnation.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub restore: Option<[u8; 16]>,
    /// The last log entry that was read.
    #[n(2)]
    pub index: u64,
    /// SHA-256 of the last log object that was read; `None` for a file, or without a log.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub sha256: Option<[u8; 32]>,
    /// The last log entry that the bucket's names claimed. Above `index` if a loss was accepted.
    #[n(4)]
    pub listed: u64,
}

impl BranchEnd {
    /// Returns what identifies the incarnation.
    #[must_use]
    pub const fn id(&self) -> (Incarnation, Option<[u8; 16]>) {
        (self.incarnation, self.restore)
    }
}

impl_record!(RestoreHistory in Cluster, b"restore-history");
