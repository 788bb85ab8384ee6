//! The last restore from a backup. Needs cluster version 18.

use crate::clock::UnixMs;
use crate::id::{Incarnation, NodeId, hex_into};
use crate::record::Record;
use crate::state::Table;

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

impl Record for RestoreRecord {
    const TABLE: Table = Table::Cluster;
    type Id = ();

    fn row((): &()) -> Vec<u8> {
        b"last-restore".to_vec()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&())
    }
}
