//! The replicated state, and changes to it.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{Epoch, NodeId};
use twinkeep_core::name::ZoneName;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::replication::{Durability, Mode};
use twinkeep_core::state::{Fault, Read, RowMark};
use twinkeep_state::command::Proposal;

use crate::error::ControlError;

/// The replicated state as this node has applied it, and proposals to change it.
///
/// # What an implementation must do
/// - Show a change in [`ControlPlane::view`] before [`ControlPlane::applied_index`] and
///   [`ControlPlane::changed_at`] reflect it, and let both reflect it before the change is
///   reported. Caches depend on this order.
/// - Never let [`ControlPlane::shown_at`] lag behind the view: it is kept with the record that was
///   read.
/// - Return from [`ControlPlane::propose`] only when the outcome is committed, applied at the
///   leader and as durable as the replication mode requires, or report that the outcome is unknown.
/// - Never let [`ControlPlane::usable_up_to`] run ahead of the view.
///
/// # What a caller may rely on
/// - Calls are independent and may run concurrently.
/// - Dropping the future of `propose` discards the outcome, but does not cancel the change.
#[async_trait::async_trait]
pub trait ControlPlane: Send + Sync {
    /// Returns a point-in-time view that is at least as new as any earlier result of
    /// `applied_index`.
    fn view(&self) -> Box<dyn Read + Send + '_>;

    /// Returns the index of the last log entry that this node has applied.
    fn applied_index(&self) -> u64;

    /// Returns the epoch of this node's state. Each root key rotation increments it.
    ///
    /// # Errors
    /// [`Fault`] if the state cannot be read.
    fn epoch(&self) -> Result<Epoch, Fault> {
        let cluster = ClusterRecord::load(&*self.view(), &())?;
        Ok(cluster.map_or(Epoch::FIRST, |cluster| cluster.epoch))
    }

    /// Returns a number that moves whenever the row changes, or for the mark of a group of
    /// instances or audit destinations, whenever any row of the group does. The default moves with
    /// every applied entry, which is right and costs re-reading.
    fn changed_at(&self, row: RowMark) -> u64 {
        let _ = row;
        self.applied_index()
    }

    /// Returns the index of the last log entry that changed the row, or of a later one: a node that
    /// has applied it shows the row as this one does, or newer.
    fn shown_at(&self, row: RowMark) -> u64;

    /// Returns the index up to which created key versions may be used: later ones are not known to
    /// be durable yet.
    fn usable_up_to(&self) -> u64;

    /// Returns the replication mode as this node has applied it; `None` in a cluster that has none.
    fn replication(&self) -> Option<ReplicationStatus>;

    /// Returns the zone that new writes do not reach, if there is one.
    fn missing_zone(&self) -> Option<ZoneName> {
        self.replication()?.mode.missing().cloned()
    }

    /// Tells whether the state is known to be no old copy that was put back. Called for each call.
    fn is_disk_confirmed(&self) -> bool;

    /// Returns how stale this node's state may be. Called after each use of a key.
    fn freshness(&self) -> Freshness;

    /// Returns for how long an operator lets this node use keys beyond their grace period; zero
    /// without such an override.
    fn keep_serving_left(&self) -> Duration;

    /// Waits until every node that may use keys has applied an entry or has lost its freshness
    /// lease. Returns the nodes that are not known to have applied it. Returns before the
    /// deadline, with the information available then.
    ///
    /// # Errors
    /// [`ControlError::Unknown`] when no leader responds.
    async fn everywhere(&self, index: u64, deadline: Instant)
    -> Result<Vec<Laggard>, ControlError>;

    /// Waits up to 500 ms until the other data nodes have applied an entry that this node has
    /// applied, and returns those that are not known to have. Waits for no lease and no disk.
    async fn visible(&self, index: u64, deadline: Instant) -> Vec<NodeId>;

    /// Waits until everything that this node has applied may be acknowledged.
    ///
    /// # Errors
    /// [`ControlError::Unknown`] when no leader confirms that by the deadline.
    async fn acknowledged(&self, deadline: Instant) -> Result<Reached, ControlError>;

    /// Returns the leader, if this node knows one that serves callers.
    fn leader(&self) -> Option<Leader>;

    /// Waits until this node has applied the index.
    ///
    /// # Errors
    /// [`ControlError::Lagging`] when it has not by the deadline.
    async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<(), ControlError>;

    /// Waits until this node has applied everything that the cluster had committed when this was
    /// called.
    ///
    /// # Errors
    /// [`ControlError::NoLeader`] and [`ControlError::Lagging`].
    async fn catch_up(&self, deadline: Instant) -> Result<(), ControlError>;

    /// Waits until [`ControlPlane::usable_up_to`] has come to the index; `false` when it has not by
    /// the deadline.
    async fn wait_usable(&self, index: u64, deadline: Instant) -> bool;

    /// Signs a change, sends it to the leader and waits for the outcome. If the root key is
    /// switched meanwhile, the change is signed again, so use [`ControlPlane::propose_in`] for a
    /// caller's change.
    ///
    /// # Errors
    /// [`ControlError::NoLeader`], [`ControlError::Sealed`] and [`ControlError::Busy`] when nothing
    /// was proposed; [`ControlError::Unknown`] when the change may or may not be applied.
    async fn propose(
        &self,
        proposal: Proposal,
        deadline: Instant,
    ) -> Result<Committed, ControlError>;

    /// As [`ControlPlane::propose`], but the change takes effect only in `epoch`. Read the epoch
    /// before checking the caller: the switch of a root key may revoke that caller.
    ///
    /// # Errors
    /// [`ControlError::EpochChanged`], and as [`ControlPlane::propose`].
    async fn propose_in(
        &self,
        epoch: Epoch,
        proposal: Proposal,
        deadline: Instant,
    ) -> Result<Committed, ControlError>;
}

/// The outcome of a committed change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The outcome, the same on every node.
    pub outcome: Outcome,
    /// The change's index and durability.
    pub reached: Reached,
}

/// How far an acknowledged change reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reached {
    /// A node that has applied this log entry shows the change, and allows the use of its new key
    /// versions.
    pub index: u64,
    /// Where the change is on disk; `None` in a cluster that promises a majority and no more.
    pub durability: Option<Durability>,
}

/// How old a node's state may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// As new as a freshness lease allows.
    Fresh,
    /// Older: the lease is over.
    Stale {
        /// Time since the state was last known to be new; `None` on a node that never knew.
        age: Option<Duration>,
    },
}

/// A node that is not known to have applied a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Laggard {
    /// The node.
    pub node: NodeId,
    /// Time until its freshness lease is surely over, in milliseconds; below zero: time since then.
    pub lease_left_ms: i64,
    /// The last entry that it is known to have applied and synced.
    pub synced_index: u64,
    /// Whether it has returned its lease at a clean stop.
    pub has_stopped: bool,
}

impl Laggard {
    /// Returns a node of which only the end of its lease is known.
    #[must_use]
    pub const fn silent(node: NodeId, lease_left_ms: i64) -> Self {
        Self { node, lease_left_ms, synced_index: 0, has_stopped: false }
    }
}

/// The cluster's durability guarantee for changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationStatus {
    /// The mode.
    pub mode: Mode,
    /// Since when, by the replicated clock; 0 before the first change.
    pub since_ms: UnixMs,
    /// Counts changes of the mode; 0 before the first.
    pub revision: u64,
    /// Until when this node's zone is known to hold every acknowledged change, by this node's
    /// clock.
    pub zone_complete_until_ms: Option<UnixMs>,
}

/// The Raft leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// The node.
    pub node: NodeId,
    /// Where callers reach it.
    pub address: SocketAddr,
}
