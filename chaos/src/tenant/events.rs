//! What the tenant workload adds to a history.

use serde::{Deserialize, Serialize};

use crate::history::Micros;
use crate::plan::Node;

/// A resource with exactly one writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Resource {
    RotatedKey,
    DeletedKey,
    Secret,
    Instance,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Change {
    /// Stands for the setup, and gives the initial state.
    Create,
    /// Rotates a key, adds a version to a secret, or raises an instance's key quota by one.
    Advance,
    /// Schedules the deletion of a key or secret, or the release of an instance.
    Delete,
    /// Cancels that.
    Restore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) revision: u64,
    /// A key's primary version, a secret's current version, or an instance's key quota.
    pub(crate) version: u64,
    pub(crate) is_deleted: bool,
}

/// A change with all its attempts, which share an idempotency token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Write {
    pub(crate) resource: Resource,
    pub(crate) change: Change,
    /// When the first attempt was sent. Also the trace id of every attempt.
    pub(crate) sent: Micros,
    pub(crate) returned: Micros,
    pub(crate) attempts: u32,
    /// After an error the outcome is unknown, and the resource has no further writes.
    pub(crate) result: Result<Ack, String>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Ack {
    pub(crate) state: State,
    pub(crate) state_index: u64,
    pub(crate) effective_everywhere: bool,
}

/// One attempt at one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Read {
    pub(crate) resource: Resource,
    pub(crate) node: Node,
    /// Also its trace id.
    pub(crate) sent: Micros,
    pub(crate) returned: Micros,
    pub(crate) min_state_index: u64,
    /// Made after all faults and writes, so it must not fail.
    pub(crate) is_final: bool,
    pub(crate) response: Response,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Response {
    Described(State),
    /// The node used a key, or returned the secret's value.
    Used {
        /// The resource's current version, if the response shows it.
        version: Option<u64>,
        /// Whether the node reported that it relied on a grace period.
        is_stale: bool,
    },
    /// Refused because a deletion or release is scheduled, or because a token is not valid.
    Refused,
    /// A response that no fault excuses.
    Wrong(String),
    Failed(String),
}

/// Calls with one token, or a failed login. Later calls with the token have another record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Token {
    /// Of its secret id.
    pub(crate) created: Propagated,
    pub(crate) revocation_sent: Option<Micros>,
    /// `None` if the revocation was not acknowledged.
    pub(crate) revoked: Option<Propagated>,
    pub(crate) uses: Vec<TokenUse>,
}

/// When a change was acknowledged, and whether the response promised it for every node.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Propagated {
    pub(crate) at: Micros,
    pub(crate) is_everywhere: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TokenUse {
    pub(crate) node: Node,
    pub(crate) sent: Micros,
    pub(crate) returned: Micros,
    pub(crate) response: Response,
}

/// The ids of the data nodes between two rounds. A node that loses its disk is replaced under a new
/// id.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Members {
    pub(crate) at: Micros,
    pub(crate) ids: Vec<u64>,
}

/// The audit record of one of the tenant's calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) node: u64,
    pub(crate) sequence: u64,
    /// From its trace id: when the call was sent.
    pub(crate) sent: Micros,
    pub(crate) is_ok: bool,
}

/// The audit trail at the end of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Trail {
    pub(crate) at: Micros,
    /// In the logs of the remaining nodes, before they were flushed.
    pub(crate) logged: Vec<Record>,
    /// In the bucket afterwards.
    pub(crate) delivered: Vec<Record>,
    /// From `twinkeep audit verify`.
    pub(crate) findings: Vec<String>,
}

impl Resource {
    pub(crate) const ALL: [Self; 4] =
        [Self::RotatedKey, Self::DeletedKey, Self::Secret, Self::Instance];

    /// Tells whether a node without a lease may use it. The others are `fail_closed`.
    pub(crate) fn has_grace(self) -> bool {
        matches!(self, Self::RotatedKey | Self::Secret)
    }

    /// Tells whether it belongs to the instance whose audit records are delivered.
    pub(crate) fn is_audited(self) -> bool {
        self != Self::Instance
    }
}

impl Token {
    /// Tells whether a node accepted it, and refused it later.
    pub(crate) fn worked_and_ended_at(&self, node: Node) -> bool {
        let mut calls = self.uses.iter().filter(|call| call.node == node);
        calls.any(|call| matches!(call.response, Response::Used { .. }))
            && calls.any(|call| call.response == Response::Refused)
    }
}

impl State {
    pub(crate) fn after(self, change: Change) -> Self {
        let revision = self.revision + 1;
        match change {
            Change::Create => self,
            Change::Advance => Self { revision, version: self.version + 1, ..self },
            Change::Delete => Self { revision, is_deleted: true, ..self },
            Change::Restore => Self { revision, is_deleted: false, ..self },
        }
    }
}
