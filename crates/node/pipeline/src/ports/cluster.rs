//! This node, the other nodes, membership, sealing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::BoxStream;
use tokio::sync::watch;
use twinkeep_core::admission::Approval;
use twinkeep_core::audit::Retention;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{ClusterId, Epoch, Incarnation, NodeId};
use twinkeep_core::machine::Machine;
use twinkeep_core::name::{CallerName, ZoneName};
use twinkeep_core::record::{ClusterVersion, CommandKey};
use twinkeep_core::recovery::LastEntry;
use twinkeep_core::root::{RootLabel, RootOrder, Starter};
use twinkeep_core::timing::TimingProfile;
use twinkeep_core::topology::NodeRole;
use twinkeep_envelope::SecretBytes;
use zeroize::Zeroizing;

use super::{Committed, Reached};
use crate::error::ClusterError;

/// The status of this node and its peers, membership, leadership and sealing.
#[async_trait::async_trait]
pub trait ClusterControl: Send + Sync {
    /// Returns how this node is.
    fn status(&self) -> NodeStatus;

    /// Returns [`NodeStatus::sealed`], without the cost of the other fields.
    fn is_sealed(&self) -> bool;

    /// Returns this node's view of each peer's health. The health of unlisted nodes is unknown.
    fn peers(&self) -> BTreeMap<NodeId, PeerHealth>;

    /// Offers a report to the other nodes, and returns the latest ones of those that respond.
    fn exchange_reports(&self, own: Bytes) -> Vec<(NodeId, Bytes)>;

    /// Returns diagnostics of this node's machine and peers.
    fn diagnose(&self) -> Diagnosis;

    /// Returns the endpoints that accept calls, and notifies of every change.
    fn topology(&self) -> watch::Receiver<Topology>;

    /// Admits the node with the public key of a signing request, and certifies that key.
    ///
    /// Checks the approvals before it proposes anything, as every node will when it applies the
    /// admission.
    ///
    /// # Errors
    /// [`ClusterError::BadRequest`] for a malformed signing request, and as
    /// [`ClusterControl::promote`].
    async fn admit(
        &self,
        actor: &CallerName,
        node: Admit,
        deadline: Instant,
    ) -> Result<Admitted, ClusterError>;

    /// Gives learners their votes, once they have caught up: the standing in the replicated state
    /// and the membership of the log.
    ///
    /// # Errors
    /// [`ClusterError`].
    async fn promote(
        &self,
        actor: &CallerName,
        nodes: &[NodeId],
        deadline: Instant,
    ) -> Result<Committed, ClusterError>;

    /// Has a data node deliver its audit records to every destination.
    ///
    /// # Errors
    /// Why it did not, for the operator.
    async fn deliver_trail(&self, node: NodeId, deadline: Instant) -> Result<(), String>;

    /// Takes a node out for ever.
    ///
    /// # Errors
    /// [`ClusterError::WouldStop`], and as [`ClusterControl::promote`].
    async fn remove(
        &self,
        actor: &CallerName,
        node: NodeId,
        deadline: Instant,
    ) -> Result<Committed, ClusterError>;

    /// Sets the preferred or the drained zone. A setting that already holds is a success too. After
    /// a drain, waits until leadership has left the zone, or until the deadline.
    ///
    /// # Errors
    /// [`ClusterError::NoSuccessor`] and [`ClusterError::NotDrained`], and as
    /// [`ClusterControl::promote`].
    async fn change_leadership(
        &self,
        actor: &CallerName,
        change: LeadershipChange,
        deadline: Instant,
    ) -> Result<LeadershipStatus, ClusterError>;

    /// Takes one share of the unseal key, or the passphrase, and unseals when that suffices.
    ///
    /// # Errors
    /// [`ClusterError::BadUnsealSecret`] and [`ClusterError::NoSuchSeal`] for invalid input.
    async fn unseal(&self, secret: UnsealSecret) -> Result<UnsealProgress, ClusterError>;

    /// Forgets the shares that were given so far.
    fn forget_shares(&self) -> UnsealProgress;

    /// Raises the cluster version if every node supports it; `None` selects the newest. A version
    /// that the cluster already has is a success too. `retention` is stored if none is.
    ///
    /// # Errors
    /// [`ClusterError::VersionUnsupported`] names a node that does not support it, and as
    /// [`ClusterControl::promote`].
    async fn raise_version(
        &self,
        actor: &CallerName,
        to: Option<ClusterVersion>,
        retention: Option<Retention>,
        deadline: Instant,
    ) -> Result<RaisedVersion, ClusterError>;

    /// Generates the next root key with its seals, shares and recovery bundle, and stages it.
    /// Returns once this node has applied the change and holds the key. Dropping the future does
    /// not cancel the work.
    ///
    /// # Errors
    /// [`ClusterError::BadPassphrase`] and [`ClusterError::HsmSeal`], and as
    /// [`ClusterControl::promote`].
    async fn stage_root(
        &self,
        actor: &CallerName,
        stage: Stage,
        deadline: Instant,
    ) -> Result<Reached, ClusterError>;

    /// Switches to the staged root key, if every data node outside `without` proves that it holds
    /// the key. Returns once this node has applied the switch.
    ///
    /// # Errors
    /// [`ClusterError::RootNotHeld`] and [`ClusterError::NodesNotReady`], and as
    /// [`ClusterControl::promote`].
    async fn switch_root(
        &self,
        actor: &CallerName,
        confirmations: Vec<Approval>,
        without: &[NodeId],
        deadline: Instant,
    ) -> Result<Reached, ClusterError>;

    /// Returns the command key of the staged root key that this node holds, if any.
    fn staged_root(&self) -> Option<CommandKey>;

    /// Takes a copy of the whole state that holds every change acknowledged before the call. One at
    /// a time.
    ///
    /// # Errors
    /// [`ClusterError::AlreadySaving`], and [`ClusterError::Control`] with `Sealed`, `NoLeader` or
    /// `Lagging`.
    async fn save_snapshot(&self, deadline: Instant) -> Result<SavedSnapshot, ClusterError>;

    /// Reads and encrypts a few megabytes of the committed log entries that follow `after`. For
    /// `None`, or if the next entry is gone, returns an empty part at the applied index.
    ///
    /// # Errors
    /// [`ClusterError::Control`] with `Sealed`, `NoLeader`, `Lagging` or `EpochChanged`, and
    /// [`ClusterError::Failed`] when the disk fails.
    async fn read_log(
        &self,
        after: Option<u64>,
        deadline: Instant,
    ) -> Result<LogPart, ClusterError>;

    /// Forgets every key. When it returns, no open key is left in the node's own memory but those
    /// that running calls hold.
    async fn seal(&self) -> Result<(), ClusterError>;

    /// Persists the sealed state across a restart. Separate from [`Self::seal`], so that a hung
    /// disk keeps no key in memory.
    async fn save_seal(&self) -> Result<(), ClusterError>;

    /// Returns how the node unseals itself, and why it does not.
    fn seal_status(&self) -> twinkeep_proto::v1::SealStatus;
}

/// A node to admit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admit {
    /// Its signing request, PEM.
    pub csr_pem: String,
    /// Its role.
    pub role: NodeRole,
    /// The zone in which it must be located.
    pub zone: ZoneName,
    /// Until when the admission holds.
    pub expires_ms: UnixMs,
    /// The operators' signatures over exactly this.
    pub approvals: Vec<Approval>,
}

/// A node that may join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted {
    /// The id that it was given.
    pub node: NodeId,
    /// When the admission expires, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// The join pass with which the node contacts its peers, in TOML.
    pub pass: String,
    /// The admission's index and durability.
    pub reached: Reached,
}

/// The result of raising the cluster version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaisedVersion {
    /// The version before.
    pub from: ClusterVersion,
    /// The version now.
    pub to: ClusterVersion,
    /// The change's index and durability.
    pub reached: Reached,
}

/// A root key rotation to stage.
#[derive(Debug)]
pub struct Stage {
    /// The order.
    pub order: RootOrder,
    /// The current operators' signatures over the order.
    pub approvals: Vec<Approval>,
    /// The caller, who may also cancel or restage the ceremony.
    pub starter: Starter,
    /// The staged key to replace, when the same order is staged again.
    pub replaces: Option<CommandKey>,
    /// The new passphrase of a passphrase seal. `None` uses `unseal.passphrase-file`.
    pub passphrase: Option<SecretBytes>,
    /// The new administrator's signing request, PEM, if the order recovers from a compromise.
    pub admin_csr_pem: Option<String>,
}

/// A snapshot of the whole state that is being downloaded.
pub struct SavedSnapshot {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's incarnation.
    pub incarnation: Incarnation,
    /// Index of the last log entry in it.
    pub index: u64,
    /// When it was saved.
    pub saved_ms: UnixMs,
    /// The root key whose recovery bundle decrypts it; `None` for the first one.
    pub root: Option<RootLabel>,
    /// About how long the file will be.
    pub bytes: u64,
    /// The file, in chunks of at most 1 MiB. Dropping the stream cancels the download.
    pub data: BoxStream<'static, Result<Bytes, SavingFailed>>,
}

/// Consecutive committed log entries, for the continuous backup.
#[derive(Debug, Clone)]
pub struct LogPart {
    /// The epoch whose root key encrypts the payload. No entry is from a later epoch.
    pub epoch: Epoch,
    /// The label of that root key; `None` for the first one.
    pub root: Option<RootLabel>,
    /// The public audit key of that epoch.
    pub key: [u8; 32],
    /// The index before the first entry.
    pub after: u64,
    /// The index of the last entry; equal to `after` in an empty part.
    pub last: u64,
    /// Whether any entry has a command that is not routine.
    pub has_changes: bool,
    /// No write that was acknowledged before this time is beyond `last`. `None` if more entries
    /// are waiting, or if the node is stopping and has no quorum.
    pub complete_ms: Option<UnixMs>,
    /// The entries, encrypted like a saved snapshot.
    pub payload: Vec<u8>,
}

/// The copy cannot be finished.
#[derive(Debug, thiserror::Error)]
#[error("the snapshot was not saved completely")]
pub struct SavingFailed(#[source] pub Box<dyn std::error::Error + Send + Sync>);

/// An unseal share or passphrase. Wiped on drop; `Debug` shows only its kind.
pub enum UnsealSecret {
    /// One share, as text: `tkshare1…`.
    Share(Zeroizing<String>),
    /// The passphrase of a development cluster.
    Passphrase(Zeroizing<String>),
}

impl std::fmt::Debug for UnsealSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Share(_) => "Share(…)",
            Self::Passphrase(_) => "Passphrase(…)",
        })
    }
}

/// How far unsealing has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnsealProgress {
    /// Whether the node is still sealed.
    pub sealed: bool,
    /// How many shares it holds.
    pub shares_given: u32,
    /// How many it needs.
    pub shares_needed: u32,
}

/// How a node is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// The node.
    pub node: NodeId,
    /// The leader that this node knows, whether or not it serves callers.
    pub leader: Option<NodeId>,
    /// Its term.
    pub term: u64,
    /// The last index in its log.
    pub last_log_index: u64,
    /// The last index that it knows to be committed.
    pub committed_index: u64,
    /// Whether it is sealed.
    pub sealed: bool,
    /// The version of the program.
    pub software_version: &'static str,
    /// What it observes of its own progress and of its peers.
    pub health: twinkeep_core::health::View,
}

/// How another node is, as seen from this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerHealth {
    /// Whether it was heard from within the last second.
    pub reachable: bool,
    /// Whether Raft counts its vote. That follows the node's record with a delay.
    pub is_voter: bool,
    /// The last index known to be stored there; known to the leader alone.
    pub matched_index: Option<u64>,
    /// Whether it delays entries, or is too far behind to be waited for; known to the leader alone.
    pub is_slow: bool,
    /// The progress of a snapshot that it is being sent; known to the leader alone.
    pub snapshot_percent: Option<u32>,
}

/// Diagnostics of a node's machine and peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnosis {
    /// Its wall clock.
    pub unix_ms: UnixMs,
    /// Whether it runs on a hypervisor that may pause it without its clocks knowing.
    pub virtual_machine: bool,
    /// The timing profile that it started with.
    pub timing_profile: TimingProfile,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// The shortest wait for an election.
    pub election_min: Duration,
    /// The longest wait for an election.
    pub election_max: Duration,
    /// How many syncs of the log the next field is about.
    pub log_syncs: usize,
    /// The time that 99 of 100 of them took at most.
    pub log_sync_p99: Duration,
    /// Size and free room of the file system under its data, in bytes.
    pub disk: Option<(u64, u64)>,
    /// The latest information about the other members.
    pub peers: Vec<PeerDiagnosis>,
    /// Its own certificates.
    pub certificates: Vec<Certificate>,
    /// The generation of the CA that issued its endpoint certificate.
    pub endpoint_generation: u32,
    /// The last entry of its log; `None` while that is empty.
    pub log_end: Option<LastEntry>,
    /// Whether it takes part in votes and acknowledgements.
    pub takes_part: bool,
    /// Its public key, a DER-encoded `SubjectPublicKeyInfo`.
    pub public_key: Vec<u8>,
    /// The keys and values of `DiagnoseResponse.settings`, without the allow-list.
    pub settings: Vec<(&'static str, Vec<String>)>,
    /// Its background jobs that have panicked or are stalled.
    pub job_problems: Vec<twinkeep_proto::v1::JobProblem>,
    /// The member whose catch-up delays an erasure on this node.
    pub erasure_waits_for: Option<u64>,
    /// The operator key files that may still be on its host.
    pub operator_key_files: Vec<String>,
    /// Its mount points, each with whether a backup there would be only on this host.
    pub mounts: Vec<(std::path::PathBuf, bool)>,
}

/// A node's latest information about a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerDiagnosis {
    /// The other one.
    pub node: NodeId,
    /// Time since it was last heard.
    pub read_ago: Duration,
    /// The round-trip time of that exchange.
    pub round_trip: Duration,
    /// How far its wall clock was ahead, in milliseconds.
    pub clock_ahead_ms: i64,
    /// The timing profile that it started with.
    pub timing_profile: TimingProfile,
    /// Whether it was sealed.
    pub sealed: bool,
    /// The version of its program.
    pub software_version: String,
    /// How its machine was; of a witness alone.
    pub machine: Option<Machine>,
}

/// When a certificate expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Certificate {
    /// Whose it is.
    pub kind: &'static str,
    /// Last second of its validity, unix seconds.
    pub not_after_unix: u64,
}

/// Where calls can be sent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology {
    /// The data nodes.
    pub endpoints: Vec<TopologyEndpoint>,
    /// The leader.
    pub leader: Option<NodeId>,
}

/// One data node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopologyEndpoint {
    /// The node.
    pub node: NodeId,
    /// Its zone.
    pub zone: ZoneName,
    /// Where callers reach it.
    pub address: SocketAddr,
    /// Whether it was heard from within the last second.
    pub reachable: bool,
    /// Whether its zone is drained: callers had better call others first.
    pub draining: bool,
}

/// A change of which zone shall lead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeadershipChange {
    /// No node of the zone leads as long as others can.
    Drain(ZoneName),
    /// The zone may lead again.
    Undrain(ZoneName),
    /// Keeps leadership in the zone; `None` removes the preference.
    Prefer(Option<ZoneName>),
}

/// The leadership after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeadershipStatus {
    /// The leader that this node knows.
    pub leader: Option<NodeId>,
    /// Whether the leader is in a zone that the change allows.
    pub moved: bool,
    /// The change's index and durability.
    pub reached: Reached,
}
