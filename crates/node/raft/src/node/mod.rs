//! [`Node`]: the handle through which higher layers use Raft.
//!
//! The rest of the product proposes batches, waits for applied indexes and reads a status; it sees
//! nothing of openraft. Between [`Shared::write`] and the response in [`propose`], a write passes
//! the [`zone_gate`].

mod barrier;
mod campaign;
mod clock;
mod drain;
mod fatal;
mod granting;
mod health;
mod leader;
mod leadership;
mod marker;
mod modes;
mod notes;
mod open;
mod progress;
mod propose;
mod read;
mod reconcile;
mod renewal;
mod status;
mod visibility;
mod zone_gate;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use barrier::{BarrierError, Laggard};
use bytes::Bytes;
pub use drain::StillLeader;
pub use fatal::Fatal;
pub use open::{OpenError, Parts};
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::{Mutex, RwLock};
pub(crate) use propose::propose_response;
pub use propose::{ProposeError, Proposed};
pub use read::ReadError;
pub(crate) use read::{Reader, Round};
pub use reconcile::{InitializeError, MembershipPending};
pub use renewal::QuorumNotLost;
pub use status::{Member, PeerStatus, RaftRole, Status};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::service::Routes;
use twinkeep_core::clock::Clock;
use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::health::View;
use twinkeep_core::id::NodeId;
use twinkeep_core::machine::Machine;
use twinkeep_core::name::ZoneName;
use twinkeep_core::replication::Durability;
use twinkeep_core::signing::SignatureVerifier;
use twinkeep_core::topology::NodeRole;
use twinkeep_peer_proto::v1 as pb;
use twinkeep_state::apply::Trust;
use twinkeep_storage::snapshot::{Snapshot, SnapshotError};
use twinkeep_storage::{LogDb, StateDb};
pub(crate) use zone_gate::{GateError, Reached};

use crate::backlog::{self, Backlog, Committed};
use crate::boot::Boot;
use crate::changes::Changes;
use crate::config::Config;
use crate::election::Election;
use crate::freshness::{self, Freshness};
use crate::lease::{Lease, Leases};
use crate::log_store::LogStore;
use crate::observe::{observe, raft_leads, until_raft_leads};
use crate::recovery::LogEnd;
use crate::replication::Replication;
use crate::roster::Roster;
use crate::signing::CommandSigner;
use crate::snapshot::{Snapshots, UnusableSnapshot};
use crate::state_machine::Raft;
use crate::timing::LEARNER_HEARTBEAT;
use crate::transport::{NodeIdentity, Peer, PeerLinks, PeerServer, Transport, membership_out};

/// How long the leader works on a batch that a peer forwarded; the peer's own deadline is shorter.
pub(crate) const FORWARDED_PROPOSAL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a node that waits for the leader's response checks whether the leader has changed.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why no snapshot was taken.
#[derive(Debug, thiserror::Error)]
pub enum TakeSnapshotError {
    /// This node's state may lack acknowledged writes.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// This node is sealed and cannot sign.
    #[error("this node is sealed")]
    Sealed,
    /// The snapshot could not be built.
    #[error(transparent)]
    Unusable(#[from] UnusableSnapshot),
}

/// A node of the group. Clones share it.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
    wire: Arc<dyn Transport>,
    log: LogStore,
    backlog: Option<Arc<Backlog>>,
    changes: Arc<Changes>,
    /// The background tasks.
    tasks: Arc<Mutex<JoinSet<()>>>,
}

/// The state shared by a node's tasks and its peer service.
pub(crate) struct Shared {
    pub(crate) me: NodeIdentity,
    pub(crate) role: NodeRole,
    pub(crate) config: Config,
    pub(crate) raft: Raft,
    pub(crate) state: Arc<StateDb>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) roster: Arc<Roster>,
    pub(crate) links: Arc<PeerLinks>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) signer: Arc<dyn CommandSigner>,
    pub(crate) verifier: Arc<dyn SignatureVerifier>,
    /// What this node trusts before it has any state.
    pub(crate) trust: Trust,
    pub(crate) election: Arc<Election>,
    pub(crate) boot: Arc<Boot>,
    /// The last applied entry; closes when the state machine is gone.
    applied: watch::Receiver<Option<u64>>,
    replication: Arc<Replication>,
    /// Set while this node leads; read it through [`Shared::leading`].
    leading: RwLock<Option<Arc<leader::Leader>>>,
    zone_failures: Mutex<modes::ZoneProbation>,
    /// The node whose catch-up delays an erasure.
    pub(crate) erasure_waits_for: Mutex<Option<u64>>,
    pub(crate) leases: Leases,
    fresh: freshness::Lease,
    visibility: visibility::Visibility,
    barrier: barrier::Barrier,
    /// The log database, which also stores the node's notes: leases and peers' acknowledgements.
    pub(crate) disk: Arc<LogDb>,
    pub(crate) probes: health::Probes,
    pub(crate) opened: Instant,
    /// When this learner last asked the leader to flush new entries. Locked during the request.
    last_flush_request: tokio::sync::Mutex<Option<Instant>>,
    draining: AtomicBool,
    /// Whether Raft is being stopped, or has been.
    stopping: AtomicBool,
}

impl Shared {
    /// Returns whether peer requests must be refused because Raft is stopping. openraft would log
    /// an error for each of their appends and votes, which keep arriving.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// Returns the current leader, which may be this node.
    ///
    /// openraft keeps naming a leader that has died, so the leader must also have been heard
    /// recently.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.leader_heard_within(self.election.timeout() + self.config.timing.election_max)
    }

    /// Returns the leader to send requests to. A leader that has been silent for an election lease
    /// would not respond, and will soon be replaced.
    fn responsive_leader(&self) -> Option<u64> {
        self.leader_heard_within(self.election.timeout())
    }

    fn leader_heard_within(&self, silence_max: Duration) -> Option<u64> {
        let leader = observe(&self.raft, |metrics| metrics.current_leader)?;
        // A healthy leader sends a learner heartbeats less often (ADR 15).
        let is_learner = self.roster.is_learner(self.me.node.get());
        let silence_max = if is_learner { silence_max + LEARNER_HEARTBEAT } else { silence_max };
        let heard = self.election.heard();
        let is_heard =
            heard.is_some_and(|(node, at)| node == leader && at.elapsed() <= silence_max);
        let is_current = if leader == self.me.node.get() { self.leads() } else { is_heard };
        is_current.then_some(leader)
    }

    /// Returns the term that this node leads in, unless it has resigned. openraft reports a deposed
    /// leader only once its next vote is synced.
    pub(crate) fn led_term(&self) -> Option<u64> {
        let term = observe(&self.raft, |metrics| {
            let leads = metrics.state.is_leader() && metrics.running_state.is_ok();
            leads.then_some(metrics.current_term)
        });
        term.filter(|term| !self.links.resignation.covers(*term) && !self.election.is_voting())
    }

    /// Returns whether this node is on probation, and openraft counts it as the leader.
    pub(crate) fn leads_on_probation(&self) -> bool {
        self.links.resignation.is_on_probation() && raft_leads(&self.raft)
    }

    fn leads(&self) -> bool {
        self.led_term().is_some()
    }

    /// Waits until this node leads; `false` if Raft stops first.
    async fn until_leading(&self) -> bool {
        let (mut metrics, mut resigned) = (self.raft.metrics(), self.links.resignation.subscribe());
        while until_raft_leads(&self.raft).await {
            if self.leads() {
                return true;
            }
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { break },
                _ = resigned.changed() => {}
            }
        }
        false
    }

    /// Awaits the leader's response for as long as this node follows that leader, and briefly
    /// after. A leader that was deposed, or paused with its connections open, may never respond.
    /// Returns `None` after that time or the deadline.
    async fn ask_leader<T>(
        &self,
        leader: u64,
        deadline: Instant,
        response: impl Future<Output = T>,
    ) -> Option<T> {
        let left_behind = async {
            while self.responsive_leader() == Some(leader) {
                sleep(LEADER_POLL_INTERVAL).await;
            }
            // A deposed leader reports the outcome of a proposal once it hears from the next one.
            sleep(self.config.timing.exchange).await;
        };
        tokio::select! {
            biased;
            response = response => Some(response),
            () = sleep_until(deadline) => None,
            () = left_behind => None,
        }
    }

    /// Returns the index of the last applied entry.
    pub(crate) fn applied_index(&self) -> Option<u64> {
        *self.applied.borrow()
    }

    /// Returns whether this node has applied the cluster's first command.
    pub(crate) fn is_initialized(&self) -> bool {
        self.replication.applied().borrow().is_initialized
    }

    /// Returns whether a starting node needs peer confirmation ([`crate::boot`]).
    pub(crate) fn needs_peer_confirmation(&self) -> bool {
        self.is_initialized() && !is_off(Guarantee::PeerConfirmation)
    }

    /// Returns this node's effective membership, encoded for the wire.
    pub(crate) fn effective_membership(&self) -> (Bytes, Option<pb::LogId>) {
        observe(&self.raft, |metrics| membership_out(&metrics.membership_config))
    }

    fn peer(&self, node: u64) -> Arc<Peer> {
        self.links.peer(node, None)
    }

    pub(crate) fn draining(&self) -> bool {
        self.draining.load(Ordering::SeqCst)
    }
}

impl Node {
    /// Starts elections, replication, and the background tasks for this node's role.
    ///
    /// Serve [`Node::peer_service`] first: a node that does not respond delays its peers.
    pub fn run(&self) {
        self.shared.raft.run();
        self.spawn_tasks();
    }

    /// Returns the service for the peer port.
    #[must_use]
    pub fn peer_service(&self) -> Routes {
        Routes::new(PeerServer::service(Arc::clone(&self.wire), Arc::clone(&self.shared)))
    }

    /// Proposes a signed batch through the current leader, and returns the outcomes once they are
    /// applied there.
    ///
    /// # Errors
    /// [`ProposeError`]; only [`ProposeError::Timeout`] leaves open whether the batch took effect.
    pub async fn propose(&self, batch: Bytes, deadline: Instant) -> Result<Proposed, ProposeError> {
        self.shared.propose(batch, deadline).await
    }

    /// Returns an index that covers every write that any node acknowledged before this call.
    ///
    /// # Errors
    /// [`ReadError::NoLeader`] when no leader confirmed its leadership in time.
    pub async fn read_index(&self, deadline: Instant) -> Result<u64, ReadError> {
        self.shared.read_index(Reader::Other, Round::Immediate, deadline).await
    }

    /// Waits until this node has applied `index`.
    ///
    /// # Errors
    /// [`ReadError::Behind`] after the deadline, [`ReadError::Stopped`] when it never will.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<(), ReadError> {
        self.shared.wait_applied(index, deadline).await
    }

    /// Waits until key versions that were created up to entry `index` may be used here; `false`
    /// after the deadline.
    pub async fn wait_usable(&self, index: u64, deadline: Instant) -> bool {
        self.shared.wait_usable(index, deadline).await
    }

    /// Takes a snapshot that holds every write acknowledged before this call.
    ///
    /// # Errors
    /// [`TakeSnapshotError`].
    pub async fn take_snapshot(
        &self,
        deadline: Instant,
    ) -> Result<Arc<Snapshot>, TakeSnapshotError> {
        let index = self.read_index(deadline).await?;
        self.wait_applied(index, deadline).await?;
        let shared = Arc::clone(&self.shared);
        // The build takes seconds, and must not block the single-threaded runtimes that serve
        // callers.
        let built = tokio::task::spawn_blocking(move || shared.snapshots.build()).await;
        let taken = built
            .expect("the task neither panics nor is aborted")?
            .ok_or(TakeSnapshotError::Sealed)?;
        let stored = taken.stored().cloned().ok_or(SnapshotError::Empty);
        Ok(stored.map_err(UnusableSnapshot::from)?)
    }

    /// Reads the entries after `after`, up to `upto`, from the log and the backlog. This node must
    /// have applied `upto`. Stops after about `bytes_max` bytes, or before an entry that is gone;
    /// returns `None` if that is the first one. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn read_committed(
        &self,
        after: u64,
        upto: u64,
        bytes_max: usize,
    ) -> std::io::Result<Option<Committed>> {
        let Shared { disk, state, .. } = &*self.shared;
        backlog::read_committed(disk, state, self.backlog.as_deref(), after, upto, bytes_max)
    }

    /// Watches the index of the last applied entry; closed when this node has stopped applying.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Option<u64>> {
        self.shared.applied.clone()
    }

    /// Returns the index of the newest entry that this node has applied.
    #[must_use]
    pub fn applied_index(&self) -> Option<u64> {
        self.shared.applied_index()
    }

    /// Returns which rows of the state have changed.
    #[must_use]
    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// Returns the replication mode and the usable key versions, as this node has applied them.
    #[must_use]
    pub fn replication(&self) -> &Replication {
        &self.shared.replication
    }

    /// Returns how long this node has been open.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        self.shared.opened.elapsed()
    }

    /// Sets the disk and certificate status that peers get with the next `Hello` response.
    pub fn set_machine(&self, machine: Machine) {
        *self.shared.probes.machine.lock() = Some(machine);
    }

    /// Sets the report that peers get with each `Hello` response, about once a second.
    pub fn publish(&self, report: bytes::Bytes) {
        *self.shared.probes.report.lock() = report;
    }

    /// Returns what each peer has published, unless it was last heard over `age_max` ago.
    #[must_use]
    pub fn reports(&self, age_max: Duration) -> Vec<(u64, bytes::Bytes)> {
        let peer_infos = self.shared.links.peer_infos().into_iter();
        peer_infos
            .filter(|(_, reading)| reading.at.elapsed() <= age_max)
            .map(|(node, reading)| (node, reading.report))
            .collect()
    }

    /// Reconnects to all peers. Call this when the node has a new certificate.
    pub fn redial(&self) {
        self.shared.links.redial();
    }

    /// Returns whether this node's freshness lease is valid, or else the age of its state.
    #[must_use]
    pub fn freshness(&self) -> Freshness {
        let length = self.shared.replication.freshness_lease();
        let freshness = self.shared.fresh.freshness(length, &*self.shared.clock);
        if freshness != Freshness::Fresh {
            self.shared.fresh.found_expired.notify_waiters();
        }
        freshness
    }

    /// Waits until every node that may use keys has applied an entry or has lost its freshness
    /// lease, and returns the nodes that are not known to have applied it. Returns before the
    /// deadline with what is known then.
    ///
    /// # Errors
    /// [`BarrierError`] when no leader responds.
    pub async fn revocation_barrier(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Result<Vec<Laggard>, BarrierError> {
        self.shared.revocation_barrier(index, deadline).await
    }

    /// Waits up to 500 ms until the other data nodes have applied an entry that this node has
    /// applied, and returns those that have not confirmed it. Does not wait for a node that is
    /// known to be unavailable.
    pub async fn await_visible(&self, index: u64, deadline: Instant) -> Vec<NodeId> {
        self.shared.await_visible(index, deadline).await
    }

    /// Ends this node's freshness lease until its next start, and tells the leader, whose
    /// revocation barrier then does not wait for this node. Returns whether the leader has recorded
    /// it. Call this after [`Self::drain`], once the node serves no more calls.
    pub async fn return_lease(&self) -> bool {
        self.shared.return_lease().await
    }

    /// Returns until when this node's zone is known to hold every acknowledged write. Before the
    /// first grant, this is the lease that an earlier start persisted.
    #[must_use]
    pub fn sync_lease(&self) -> Option<Lease> {
        self.shared.leases.holder.held()
    }

    /// Waits until the newest entry that this node has applied may be acknowledged. Returns an
    /// index that reflects it and the durability reached, which is `None` in a cluster without
    /// replication modes.
    ///
    /// # Errors
    /// [`ProposeError::Timeout`] when no leader confirmed that before the deadline.
    pub async fn acknowledged(
        &self,
        deadline: Instant,
    ) -> Result<(u64, Option<Durability>), ProposeError> {
        let index = self.applied_index().unwrap_or(0);
        let reached = self.shared.acknowledge(index, deadline).await;
        reached
            .map(|reached| (reached.index, reached.durability))
            .map_err(|_| ProposeError::Timeout)
    }

    /// Returns the current leader, which may be this node.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.shared.leader()
    }

    /// Returns whether this node votes and acknowledges entries: it has finished its boot
    /// handshake.
    #[must_use]
    pub fn is_participating(&self) -> bool {
        self.shared.boot.is_participating()
    }

    /// Returns whether peers or an operator have confirmed, since this node started, that its disk
    /// is not an old copy. Until then its state may lack a revocation that was acknowledged as
    /// effective everywhere (ADR 22).
    #[must_use]
    pub fn is_disk_confirmed(&self) -> bool {
        self.shared.boot.is_disk_confirmed()
    }

    /// Lets this node serve and participate without peer or disk confirmation, until it restarts.
    /// The operator asserts that the cluster was not recovered without this node and that no newer
    /// disk exists.
    pub fn manual_override(&self) {
        self.shared.boot.manual_override();
        tracing::warn!("manual override: this node participates without peer or disk confirmation");
    }

    /// Returns the term of this node's last vote, and its last entry.
    ///
    /// # Errors
    /// [`std::io::Error`] when the log cannot be read.
    pub fn log_end(&self) -> std::io::Result<Option<LogEnd>> {
        Ok(LogEnd::of(&self.shared.boot.disk_state()?))
    }

    /// Returns the voting data nodes outside a zone that could lead: unsealed, and heard from
    /// within the last two seconds.
    #[must_use]
    pub fn eligible_leaders(&self, outside: &ZoneName) -> Vec<u64> {
        self.shared.eligible_leaders(outside)
    }

    /// Returns this node's id.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.shared.me.node.get()
    }

    pub(crate) fn is_data(&self) -> bool {
        self.shared.role == NodeRole::Data
    }

    /// Returns the timing and the limits that this node runs with.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.shared.config
    }

    /// Returns the status of the Raft group, as this node sees it.
    #[must_use]
    pub fn status(&self) -> Status {
        self.shared.status()
    }

    /// Returns what this node observes of its own progress, and the recent reports of its peers.
    #[must_use]
    pub fn health(&self) -> View {
        self.shared.health()
    }

    /// Returns the nodes that signed commands have recorded.
    #[must_use]
    pub fn roster(&self) -> &Arc<Roster> {
        &self.shared.roster
    }

    /// If this node leads, chooses a successor, ends the sync leases, and waits up to a second
    /// until the successor has applied what this node has. Writes continue meanwhile. Call this
    /// before [`Self::drain`], so that writes pause only for the election.
    pub async fn prepare_successor(&self) {
        self.shared.prepare_successor().await;
    }

    /// Transfers leadership, if this node has it and a successor is available, and continues as a
    /// follower.
    pub async fn step_down(&self, why: &'static str) {
        self.shared.step_down(why).await;
    }

    /// As [`Self::step_down`], but only for an unsealed node that can take over immediately. Sealed
    /// nodes can therefore repeat this call without passing leadership in a circle.
    pub async fn step_down_for_unsealed(&self, why: &'static str) {
        self.shared.transfer_if_ready(why).await;
    }

    /// Returns the node that [`Self::prepare_successor`] chose.
    #[must_use]
    pub fn successor(&self) -> Option<u64> {
        *self.shared.leading()?.successor.lock()
    }

    /// Stops accepting proposals and transfers leadership, if this node has it.
    ///
    /// # Errors
    /// [`StillLeader`] when no node took over before the deadline. The node may still be stopped,
    /// at the cost of an election.
    pub async fn drain(&self, deadline: Instant) -> Result<(), StillLeader> {
        self.shared.drain(deadline).await
    }

    /// Stops Raft and the background tasks. The databases close when the last handle and the last
    /// connection to the peer service are gone.
    pub async fn shutdown(&self) {
        self.shared.stopping.store(true, Ordering::SeqCst);
        if let Err(error) = self.shared.raft.shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
    }
}
