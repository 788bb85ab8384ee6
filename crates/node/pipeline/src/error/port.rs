//! The errors that the traits in [`ports`](crate::ports) return.

use twinkeep_core::id::NodeId;
use twinkeep_core::name::ZoneName;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::state::Fault;

/// Why there is no outcome.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// No leader is accepting writes. Nothing was proposed.
    #[error("no leader is accepting writes; retry the call")]
    NoLeader,
    /// The call must be sent to the leader. Nothing was proposed.
    #[error(
        "node {0} is the leader and must transfer leadership before removal; send the call to \
         that node"
    )]
    AskLeader(NodeId),
    /// The change was proposed and no outcome came back in time.
    #[error(
        "the change may or may not have been applied; retry the call, with the same idempotency \
         token if the call takes one"
    )]
    Unknown,
    /// The node holds no key to sign with. Nothing was proposed.
    #[error("this node is sealed; unseal it or call another node")]
    Sealed,
    /// As many changes wait as may wait. Nothing was proposed.
    #[error("{waiting} writes are already queued; retry later")]
    Busy {
        /// How many wait.
        waiting: usize,
    },
    /// The node has not applied the index that the call requires.
    #[error(
        "this node has applied index {applied}, but the call requires {wanted}; retry or call \
         another node"
    )]
    Lagging {
        /// The required index.
        wanted: u64,
        /// The index applied.
        applied: u64,
    },
    /// The node is shutting down. Nothing was proposed.
    #[error("this node is shutting down; call another node")]
    Stopping,
    /// The root key was switched after the change was prepared. Nothing was changed.
    #[error("the root key was rotated during the call; retry the call")]
    EpochChanged,
    /// The state store failed.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// Why the cluster was not changed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The replicated state refused it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// There was no outcome.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The node is no voter yet: sealed, not reachable, or behind.
    #[error("node {node} cannot become a voter now: {why}")]
    NotReady {
        /// The learner.
        node: NodeId,
        /// Why it is not ready.
        why: String,
    },
    /// A node does not support the target cluster version, or its version is unknown.
    #[error("the version cannot be raised to {to} now: node {node} {why}")]
    VersionUnsupported {
        /// The version.
        to: u32,
        /// The node.
        node: NodeId,
        /// The node's version, or why it is unknown.
        why: String,
    },
    /// A raise of the version needs a choice of audit retention.
    #[error(
        "the cluster has no audit retention, so choose one (`--audit-retention` in the CLI): \
         `default` deletes each node's oldest audit records beyond 4 GiB, and `unlimited` keeps \
         all records until the disk is full"
    )]
    RetentionNotChosen,
    /// The choice would change the audit retention of a cluster that has one, or is not raised.
    #[error(
        "only a raise that finds no audit retention can choose one; omit the choice, and have an \
         admin run `twinkeep audit retention`"
    )]
    RetentionStored,
    /// The remaining voters would have no reachable quorum.
    #[error(
        "node {node} cannot be removed now: {left} voters would be left, and too few of them are \
         reachable for a quorum; restore an unreachable node, or remove it first if it is lost: \
         {silent}"
    )]
    WouldStop {
        /// The node that was to go.
        node: NodeId,
        /// Voters that would be left.
        left: usize,
        /// Ids of the remaining voters that are unreachable.
        silent: String,
    },
    /// The remaining voters run, but could not form a majority.
    #[error(
        "node {node} cannot be removed now, because writes could stop without it: {faults}; \
         {remedy}"
    )]
    NodeNeeded {
        /// The node that was to go.
        node: NodeId,
        /// The broken links and slow disks of the remaining voters.
        faults: String,
        /// What the operator can safely do.
        remedy: &'static str,
    },
    /// Another node was promoted and does not vote yet. Only one membership change runs at a time.
    #[error(
        "node {node} cannot be removed now: node {awaited} was promoted but does not vote yet, \
         because it is unreachable or far behind; wait for it, or remove it first"
    )]
    Awaited {
        /// The node that was to go.
        node: NodeId,
        /// The promoted node.
        awaited: NodeId,
    },
    /// A leader transfers leadership before its removal, and no node took over.
    #[error(
        "node {0} is the leader, and no other node can take over now; see `twinkeep doctor`, and \
         try again"
    )]
    StillLeader(NodeId),
    /// No node outside the zone could take over leadership.
    #[error(
        "zone {0} cannot be drained now: no other zone has a reachable, unsealed data node to \
         take over; see `twinkeep zone list` for missing nodes"
    )]
    NoSuccessor(ZoneName),
    /// The voters outside the zone run, but could not form a majority.
    #[error(
        "zone {zone} cannot be drained now, because writes would stop without it: {faults}; fix \
         that first, or use `twinkeep zone prefer` to move only the leader"
    )]
    ZoneNeeded {
        /// The zone.
        zone: ZoneName,
        /// The broken links and slow disks outside the zone.
        faults: String,
    },
    /// Another zone is drained.
    #[error(
        "zone {zone} is not drained, but {drained} is; undrain it with `twinkeep zone undrain \
         {drained}`"
    )]
    NotDrained {
        /// The zone in the request.
        zone: ZoneName,
        /// The drained one.
        drained: ZoneName,
    },
    /// A seal took effect but was not written to disk.
    #[error(
        "the node is sealed, but may unseal itself after a restart: {0}; fix its disk and seal it \
         again, or stop it"
    )]
    SealNotSaved(String),
    /// The signing request is not one, or its key is not of a kind that is certified.
    #[error("csr_pem: {0}")]
    BadRequest(String),
    /// The share or the passphrase is not of this cluster, damaged, or given already.
    #[error("{0}")]
    BadUnsealSecret(String),
    /// The cluster has no seal of this kind.
    #[error("the cluster has no seal that can be unsealed with {what}")]
    NoSuchSeal {
        /// `a share` or `a passphrase`.
        what: &'static str,
    },
    /// Another snapshot is being saved here. Each holds files of the database for as long as it
    /// takes.
    #[error(
        "a snapshot is already being saved on this node; wait for it to finish, or call another \
         node"
    )]
    AlreadySaving,
    /// This node does not hold the staged root key.
    #[error(
        "this node does not hold the staged root key; call another node. If none holds it, run \
         `twinkeep cluster rotate-root` with --restage"
    )]
    RootNotHeld,
    /// Data nodes did not prove that they hold the staged root key.
    #[error(
        "these data nodes do not hold the staged root key: {}. Start and unseal them, or remove \
         them. A routine rotation can skip them with --without, if another voter holds the key",
        listed(.0)
    )]
    NodesNotReady(Vec<NodeId>),
    /// The passphrase for the next root key is missing or unsuitable.
    #[error("passphrase: {0}")]
    BadPassphrase(String),
    /// The HSM seal of the next root key was not created.
    #[error("cannot create the HSM seal of the new root key: {0}; fix it, or use --drop-hsm-seal")]
    HsmSeal(String),
    /// The node or a library failed.
    #[error("the node failed")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Why a record was neither sealed nor opened.
#[derive(Debug, thiserror::Error)]
pub enum CustodyError {
    /// The node holds no keys.
    #[error("this node is sealed; unseal it or call another node")]
    Sealed,
    /// The record or a key above it cannot be decrypted: the store holds data that this cluster did
    /// not seal.
    #[error("a sealed record cannot be decrypted")]
    Damaged(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The library or the operating system failed.
    #[error("sealing failed")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The state store failed.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The node holds no keys.
    #[error("this node is sealed; unseal it or call another node")]
    Sealed,
    /// The signing request is not one, or its key is not of a kind that is certified.
    #[error("csr_pem: {0}")]
    BadRequest(String),
    /// The library or the store failed.
    #[error("issuing failed")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
}

fn listed(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}
