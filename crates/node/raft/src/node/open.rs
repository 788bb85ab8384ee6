//! Assembles a node and starts its background tasks.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;
use twinkeep_core::clock::Clock;
use twinkeep_core::topology::NodeRole;
use twinkeep_storage::Note;

use super::barrier::Barrier;
use super::health::Probes;
use super::visibility::{Stored, Visibility};
use super::{Node, Shared};
use crate::backlog::Backlog;
use crate::boot::{Boot, Ledger, Start};
use crate::config::{Config, InvalidConfig};
use crate::election::Election;
use crate::freshness;
use crate::lease::{Awake, Holder, Leases};
use crate::stores::{Opened, Stores, StoresError};
use crate::transport::{Network, PeerLinks, Transport};
use crate::witness::Handover;
use crate::zones::Probation;
use crate::{metrics, snapshot_keeper};

/// The dependencies of a node.
pub struct Parts {
    /// Whether it is a data node or a witness.
    pub role: NodeRole,
    /// Timing and limits.
    pub config: Config,
    /// The log, state and snapshots on disk.
    pub stores: Stores,
    /// How peers are reached.
    pub wire: Arc<dyn Transport>,
    /// The node's clocks.
    pub clock: Arc<dyn Clock>,
    /// The kernel's boot id: identifies the boot that the monotonic `clock` counts from.
    pub boot_id: [u8; 16],
}

/// Why a node does not start. Nothing on disk was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The timing is inconsistent.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The log, state and snapshots are inconsistent.
    #[error(transparent)]
    Stores(#[from] StoresError),
    /// The end of the log cannot be read.
    #[error("the end of the log cannot be read")]
    Log(#[from] std::io::Error),
    /// openraft refused the stored data.
    #[error("raft refuses to start: {0}")]
    Raft(String),
}

impl Node {
    /// Validates the data on disk and prepares the node. The node starts with [`Node::run`].
    ///
    /// # Errors
    /// [`OpenError`] with a one-line description of the inconsistency.
    pub fn open(parts: Parts) -> BoxFuture<'static, Result<Self, OpenError>> {
        // Boxed, so that openraft is compiled in this crate and not again in each caller.
        Box::pin(Self::assemble(parts))
    }

    async fn assemble(parts: Parts) -> Result<Self, OpenError> {
        let Parts { role, config, stores, wire, clock, boot_id } = parts;
        let openraft_config = Arc::new(config.openraft()?);
        let Opened { log, state_machine, applied, changes, replication, snapshots } =
            stores.open()?;
        let Stores { me, log: disk, state, roster, trust, verifier, signer, .. } = stores;
        let holder = Holder::new(boot_id, disk.note(Note::SyncLease).as_deref());
        let awake = Awake::new(clock.elapsed(), Instant::now());
        let stamp = disk.note(Note::Freshness);
        let fresh = freshness::Lease::new(boot_id, stamp.as_deref());
        let node = me.node.get();
        let mut disk_state = log.disk_state()?;
        // An installed snapshot is acknowledged before the log is purged up to it. If the node
        // stopped in between, the log is behind the state until openraft repairs it at build time.
        disk_state.last = disk_state.last.max(state_machine.applied.last_log_id);
        let start = Start { number: clock.unix_ms().max(1), disk_state };
        let remembered = disk.note(Note::Acknowledged);
        let ledger = Ledger::new(node, start, remembered.as_deref());
        let boot = Boot::new(ledger, log.clone());
        let backlog = config.backlog.clone().map(|folder| {
            let (disk, state) = (Arc::clone(&disk), Arc::clone(&state));
            Arc::new(Backlog::open(folder, disk, state, Arc::clone(&clock)))
        });
        let election = Arc::new(Election::new(config.timing.election_max));
        let log = log.of_node(&boot, Arc::clone(&election)).with_backlog(backlog.clone());
        let purger = log.clone();
        let links = PeerLinks::new(
            me,
            Arc::clone(&wire),
            Arc::clone(&roster),
            Arc::clone(&clock),
            Arc::clone(&boot),
            Arc::clone(&replication),
            config.timing,
        );
        let network = Network { links: Arc::clone(&links) };
        let raft = openraft::Raft::build(node, openraft_config, network, log, state_machine)
            .await
            .map_err(|fatal| OpenError::Raft(fatal.to_string()))?;
        metrics::register_leader_metrics();
        let shared = Arc::new(Shared {
            me,
            role,
            config,
            raft,
            state,
            snapshots,
            erasure_waits_for: Mutex::default(),
            roster,
            links,
            clock,
            signer,
            verifier,
            trust,
            election,
            boot,
            applied,
            replication,
            leading: RwLock::default(),
            zone_failures: Mutex::new(Probation::of_zone()),
            leases: Leases::new(holder, awake),
            fresh,
            visibility: Visibility::default(),
            barrier: Barrier::default(),
            disk,
            probes: Probes::default(),
            opened: Instant::now(),
            last_flush_request: tokio::sync::Mutex::default(),
            draining: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
        });
        let granting = Arc::downgrade(&shared);
        shared.links.grant_by(move |node, response| granting.upgrade()?.grant(node, response));
        Ok(Self { shared, wire, log: purger, backlog, changes, tasks: Arc::default() })
    }

    /// Starts the background tasks.
    pub(super) fn spawn_tasks(&self) {
        let shared = &self.shared;
        let mut tasks = self.tasks.lock();
        if shared.config.keeps_snapshots {
            tasks.spawn(snapshot_keeper::run(Arc::clone(shared)));
        }
        if let Some(backlog) = &self.backlog {
            tasks.spawn(Arc::clone(backlog).run());
        }
        let meeting = Arc::clone(shared);
        tasks.spawn(async move { meeting.maintain_peer_links().await });
        tasks.spawn(Arc::clone(shared).run_boot_handshake());
        tasks.spawn(Arc::clone(shared).campaign());
        tasks.spawn(self.log.clone().purge_in_background());
        tasks.spawn(Arc::clone(shared).resign_halted_leaderships());
        tasks.spawn(Arc::clone(shared).lead());
        tasks.spawn(Arc::clone(shared).watch_progress());
        tasks.spawn(Arc::clone(shared).persist_notes());
        tasks.spawn(Arc::clone(shared).probe_disk());
        match shared.role {
            NodeRole::Data => {
                let following = Arc::clone(shared);
                tasks.spawn(async move { following.reconcile_membership().await });
                tasks.spawn(Arc::clone(shared).manage_leadership());
                tasks.spawn(Arc::clone(shared).renew_freshness_lease());
                tasks.spawn(Arc::clone(shared).collect_confirmations(Stored::InMemory));
                tasks.spawn(Arc::clone(shared).collect_confirmations(Stored::OnDisk));
            }
            NodeRole::Witness => {
                let (raft, roster) = (shared.raft.clone(), Arc::clone(&shared.roster));
                let (links, timing) = (Arc::clone(&shared.links), shared.config.timing);
                tasks.spawn(Handover { raft, roster, links, timing }.run());
            }
        }
    }
}
