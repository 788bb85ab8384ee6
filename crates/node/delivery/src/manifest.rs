//! The signed manifest of one node's period. docs/reference/formats.md describes its fields.

use serde::{Deserialize, Serialize};
use twinkeep_audit::signed::Document;
use twinkeep_core::record::RestoreRecord;

use crate::name::{Kind, Period};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) cluster: String,
    /// The instance's id, or the cluster's.
    pub(crate) scope: String,
    pub(crate) destination: String,
    pub(crate) node: u64,
    /// Counts this node's manifests for the destination and restore, from 1.
    pub(crate) number: u64,
    /// SHA-256 of the previous manifest's file.
    pub(crate) previous: Option<String>,
    pub(crate) start_unix_ms: u64,
    pub(crate) end_unix_ms: u64,
    pub(crate) interval_s: u32,
    /// The part of the node's log that the period covers. Empty if the first is greater than the
    /// last.
    pub(crate) first_sequence: u64,
    pub(crate) last_sequence: u64,
    /// The data nodes of the cluster.
    pub(crate) nodes: Vec<u64>,
    pub(crate) objects: Vec<Object>,
    pub(crate) gaps: Vec<Gap>,
    /// Set in a node's last manifest.
    pub(crate) last: Option<Last>,
    /// The cluster's last restore. Left out without one, so that such manifests stay as they were.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) restore: Option<Restored>,
}

impl Document for Manifest {
    const TYPE: &'static str = "twinkeep-audit-manifest-v1";
}

impl Manifest {
    pub(crate) fn period(&self) -> Period<'_> {
        Period {
            scope: &self.scope,
            destination: &self.destination,
            node: self.node,
            number: self.number,
        }
    }

    /// Returns the name of the manifest whose file has this hash.
    pub(crate) fn name(&self, sha256: &str) -> String {
        self.period().name(Kind::Manifests, None, self.end_unix_ms, sha256)
    }
}

/// A restore. It begins a new trail for each destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restored {
    pub(crate) id: String,
    pub(crate) at_unix_ms: u64,
    /// The id of the restore before it.
    pub(crate) previous: Option<String>,
    /// The nodes that delivered the previous trail. Empty if the destination was enabled after the
    /// restore.
    pub(crate) former_nodes: Vec<u64>,
}

impl Restored {
    /// Describes a restore for a destination that was enabled at `enabled_ms`.
    pub(crate) fn new(record: &RestoreRecord, enabled_ms: u64) -> Self {
        let former_nodes = record.former_nodes.iter().filter(|_| enabled_ms < record.at_ms);
        Self {
            id: hex::encode(record.id),
            at_unix_ms: record.at_ms,
            previous: record.previous.map(hex::encode),
            former_nodes: former_nodes.map(|node| node.get()).collect(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Object {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) sha256: String,
    pub(crate) bytes: u64,
    pub(crate) records: u64,
}

/// Records that are not delivered. A manifest has at most one gap for each reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gap {
    pub(crate) reason: GapReason,
    pub(crate) first_sequence: u64,
    pub(crate) last_sequence: u64,
    /// How many were dropped; 0 where that is unknown.
    pub(crate) records: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum GapReason {
    BacklogFull,
    /// That part of the node's log was deleted or damaged.
    LogMissing,
    /// The node began a new log.
    LogReplaced,
    /// The node crashed, and may have lost records that were not synced yet.
    Crash,
}

/// Why a node delivers no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
pub(crate) enum Last {
    /// Without a caller, the instance was released.
    Disabled {
        by: Option<String>,
        at_unix_ms: u64,
    },
    NodeRemoved,
}
