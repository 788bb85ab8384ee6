//! [`Leader`]: the state that a node has only while it leads, and the task that owns it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use twinkeep_core::topology::NodeRole;

use super::Shared;
use crate::freshness::Granted;
use crate::lease::Grants;
use crate::metrics::ZONE_WAIT_SECONDS;
use crate::zones::{Assessment, DurabilityStatus, LeaderTerm, POLL_INTERVAL, ProgressMonitor};

/// One uninterrupted leadership. Nothing in it carries over to the next term.
pub(super) struct Leader {
    pub(super) led: LeaderTerm,
    /// What may be acknowledged; `None` once this leadership has ended, and on a witness.
    pub(super) gate: watch::Sender<Option<DurabilityStatus>>,
    /// Records how long writes wait at the gate.
    pub(super) gate_wait: ::metrics::Histogram,
    pub(super) progress: Mutex<ProgressMonitor>,
    pub(super) sync_leases: Arc<Mutex<Grants>>,
    pub(super) freshness_leases: Granted,
    /// The successor that was prepared for a transfer.
    pub(super) successor: Mutex<Option<u64>>,
    /// Locked for writing while proposals are refused, because a transfer is about to begin.
    pub(super) handover: tokio::sync::RwLock<()>,
    /// When clock skew was last logged, by this node's wall clock.
    pub(super) skew_logged_ms: AtomicU64,
}

impl Shared {
    /// Returns this node's leadership, if it leads.
    pub(super) fn leading(&self) -> Option<Arc<Leader>> {
        let leader = self.leading.read().clone()?;
        (self.led_term() == Some(leader.led.term)).then_some(leader)
    }

    /// Returns how the voters fare, including this node; empty unless it leads.
    pub(super) fn assessments(&self) -> BTreeMap<u64, Assessment> {
        let Some(leader) = self.leading() else { return BTreeMap::new() };
        let monitor = leader.progress.lock();
        let mut all = monitor.voters.clone();
        all.insert(self.me.node.get(), monitor.own);
        all
    }

    /// Runs each leadership of this node from its start to its end, for as long as Raft runs.
    pub(super) async fn lead(self: Arc<Self>) {
        let mut previous = None::<Arc<Leader>>;
        while self.until_leading().await {
            let Some(term) = self.led_term() else { continue };
            // A leader that resumes after a resignation is still bound by its promises.
            let resumed = previous.filter(|previous| previous.led.term == term);
            let grants = resumed.map(|previous| Arc::clone(&previous.sync_leases));
            let leader = Arc::new(self.new_leader(term, grants.unwrap_or_default()));
            *self.leading.write() = Some(Arc::clone(&leader));
            tracing::info!(term, "this node leads");
            match self.role {
                NodeRole::Data => tokio::select! {
                    biased;
                    () = self.track_durability(&leader) => {}
                    never = self.manage_replication_mode(&leader) => match never {},
                    never = self.propose_markers(&leader) => match never {},
                },
                NodeRole::Witness => {
                    while self.led_term() == Some(term) {
                        sleep(POLL_INTERVAL).await;
                    }
                }
            }
            *self.leading.write() = None;
            leader.gate.send_replace(None);
            previous = Some(leader);
        }
    }

    fn new_leader(&self, term: u64, sync_leases: Arc<Mutex<Grants>>) -> Leader {
        // A voter responds only once it has synced its vote.
        let first_response_timeout = self.election.vote_time()
            + self.config.timing.first_response_timeout(self.leases.was_asked_to_lead());
        let since = Instant::now();
        Leader {
            led: LeaderTerm { term, since, first_response_timeout },
            gate: watch::Sender::new((self.role == NodeRole::Data).then(Default::default)),
            gate_wait: ::metrics::histogram!(ZONE_WAIT_SECONDS),
            progress: Mutex::new(ProgressMonitor::new(&self.config, since)),
            sync_leases,
            freshness_leases: Granted::default(),
            successor: Mutex::default(),
            handover: Default::default(),
            skew_logged_ms: AtomicU64::new(0),
        }
    }
}
