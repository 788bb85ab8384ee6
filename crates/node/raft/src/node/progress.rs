//! Watches the progress of the voters and of this node while it leads, and resigns when it cannot
//! make any ([`crate::zones`], [`crate::resignation`]).
//!
//! This task never waits for the disk. It waits for openraft's core only after it has resigned, or
//! with a timeout.

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use tokio::time::{Instant, sleep, timeout};
use twinkeep_core::health::Disk;
use twinkeep_core::id::Revision;

use super::Shared;
use super::health::REPORT_AGE_MAX;
use super::leader::Leader;
use crate::metrics;
use crate::observe::observe;
use crate::timing::SILENCE_MAX;
use crate::zones::{
    LEADER_GRACE, POLL_INTERVAL, Probation, Sample, Stall, Timeline, VoterSample, has_quorum,
};

/// After a resignation that elected nobody, a leader waits this long before the next. The wait
/// doubles up to the maximum, since no freshness lease is renewed during a resignation.
const RETRY_MIN: Duration = Duration::from_secs(8);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The last resignation that elected nobody.
#[derive(Clone, Copy)]
struct Withdrawal {
    term: u64,
    at: Instant,
    retry_after: Duration,
}

/// What this node knows about its own return after a resignation.
struct Recovery {
    /// An operator's leadership command clears it.
    probation: Probation<Option<Revision>>,
    commits: Timeline,
    well_since: Option<Instant>,
}

impl Shared {
    /// Runs for as long as Raft does. Sleeps while this node follows and is not on probation.
    pub(super) async fn watch_progress(self: Arc<Self>) {
        let (probation, commits) = (Probation::of_leader(), Timeline::default());
        let mut recovery = Recovery { probation, commits, well_since: None };
        let (mut withdrawal, mut not_before) = (None::<Withdrawal>, Instant::now());
        while observe(&self.raft, |metrics| metrics.running_state.is_ok()) {
            if self.links.resignation.is_on_probation() {
                self.poll_recovery(&mut recovery);
            } else if !self.until_leading().await {
                return;
            }
            if let Some((leader, sample)) = self.leading().zip(self.sample()) {
                let term = leader.led.term;
                withdrawal.take_if(|last| last.term != term);
                let stall = self.judge(&leader, &sample);
                if stall.is_some() && !self.is_replaceable() {
                    // Disks that have just returned need a moment to commit.
                    not_before = Instant::now() + SILENCE_MAX;
                }
                let may_resign = Instant::now() >= not_before
                    && withdrawal.is_none_or(|last| last.at.elapsed() >= last.retry_after);
                if let Some(stall) = stall.filter(|_| may_resign) {
                    self.resign(term, stall, &mut recovery).await;
                    let retry_after =
                        withdrawal.map_or(RETRY_MIN, |last| RETRY_MAX.min(2 * last.retry_after));
                    withdrawal = Some(Withdrawal { term, at: Instant::now(), retry_after });
                } else if !sample.has_quorum {
                    self.check_core(term).await;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn judge(&self, leader: &Leader, sample: &Sample) -> Option<Stall> {
        let mut monitor = leader.progress.lock();
        let stall = monitor.poll(sample, Instant::now());
        self.links.set_padding(monitor.suspects_links);
        stall
    }

    /// Returns `None` if this node no longer leads.
    fn sample(&self) -> Option<Sample> {
        let (appended, appended_bytes) = self.disk.appended();
        let (synced, applied) = (self.disk.synced_index(), self.applied_index());
        let peer_infos = self.links.peer_infos();
        let data = peer_infos.iter().filter(|(node, _)| self.roster.is_data(**node));
        let applied_elsewhere = data.filter_map(|(_, info)| info.applied_index).max();
        // Any call that is older than this has a working connection.
        let connected_after = self.config.timing.dead_connection();
        let slack = self.election.slack();
        observe(&self.raft, |metrics| {
            let (matched, heard) = (metrics.replication.as_ref()?, metrics.heartbeat.as_ref()?);
            let voter = |node: u64| VoterSample {
                matched: matched.get(&node).copied().flatten().map(|id| id.index),
                silent_for: heard.get(&node).copied().flatten().map(|at| at.elapsed()),
                has_slow_disk: peer_infos.get(&node).is_some_and(|of| of.health.disk == Disk::Slow),
                gets_snapshot: self
                    .links
                    .sending(node)
                    .is_some_and(|call| call.began.elapsed() >= connected_after),
            };
            let others = metrics.membership_config.voter_ids().filter(|node| *node != metrics.id);
            let committed = metrics.cluster_committed;
            Some(Sample {
                has_quorum: has_quorum(metrics) == Some(true),
                slack,
                appended,
                appended_bytes,
                committed: committed.map(|id| id.index).max(applied),
                has_committed_own: committed
                    .is_some_and(|id| id.leader_id == metrics.vote.leader_id),
                synced,
                applied,
                applied_elsewhere,
                voters: others.map(|node| (node, voter(node))).collect(),
            })
        })
    }

    /// Returns whether the other voters whose disks may work are a majority with a data node that
    /// may be unsealed. They need not respond to this node: they may still reach each other.
    fn is_replaceable(&self) -> bool {
        let peer_infos = self.links.peer_infos();
        let may_lead = |node: &u64| {
            self.roster.is_data(*node) && peer_infos.get(node).is_none_or(|info| !info.is_sealed)
        };
        let hangs = |node: &u64| {
            let info = peer_infos.get(node).filter(|info| info.at.elapsed() <= REPORT_AGE_MAX);
            info.is_some_and(|info| info.health.disk == Disk::Hung)
        };
        observe(&self.raft, |metrics| {
            let sets = metrics.membership_config.membership().get_joint_config();
            sets.iter().all(|set| {
                let mut others = set.iter().filter(|node| **node != metrics.id && !hangs(node));
                others.clone().count() > set.len() / 2 && others.any(may_lead)
            })
        })
    }

    /// Stays silent until another node is elected, or until it is clear that none will be.
    async fn resign(&self, term: u64, stall: Stall, recovery: &mut Recovery) {
        recovery.probation.pardon_on_change(self.leadership_revision());
        recovery.probation.failed(Instant::now());
        recovery.well_since = None;
        self.links.resignation.set_probation(true);
        self.links.resignation.begin(term);
        metrics::resigned(stall);
        tracing::warn!(term, stalled = stall.name(), "this leader makes no progress and resigns");
        sleep(self.config.timing.last_resort()).await;
        self.resume_unless_replaced(term).await;
    }

    /// Stops leading for as long as openraft's core is blocked on the disk. Its metrics would keep
    /// naming this node, although it sends no heartbeats and the others elect a new leader.
    async fn check_core(&self, term: u64) {
        if timeout(SILENCE_MAX, self.raft.with_raft_state(|_| ())).await.is_err() {
            self.links.resignation.begin(term);
            tracing::warn!(term, "this leader is blocked on its disk and has lost its quorum");
            self.resume_unless_replaced(term).await;
        }
    }

    /// Waits until openraft's core responds, and leads again if it knows of no other vote.
    async fn resume_unless_replaced(&self, term: u64) {
        let current = self.raft.with_raft_state(|state| state.vote_ref().leader_id).await;
        if current.is_ok_and(|vote| (vote.term, vote.node_id) == (term, self.me.node.get())) {
            self.links.resignation.withdraw();
            tracing::warn!(term, "this node knows of no other leader, and resumes its leadership");
        }
    }

    /// Ends the probation once this node has kept up with a leader for long enough.
    fn poll_recovery(&self, recovery: &mut Recovery) {
        let (now, uptime) = (Instant::now(), self.opened.elapsed());
        let committed = observe(&self.raft, |metrics| {
            metrics.cluster_committed.filter(|id| id.leader_id == metrics.vote.leader_id)
        });
        recovery.commits.record(committed.map(|id| id.index), 0, uptime);
        let behind = recovery.commits.age_after(self.applied_index(), uptime);
        // As leader, it would resign again. An idle node knows that only from its probes.
        let is_slow = behind.max(self.probes.latest_sync())
            >= self.config.stall_timeout + LEADER_GRACE + self.election.slack();
        if committed.is_none() || self.leader().is_none() || is_slow {
            recovery.well_since = None;
            return;
        }
        recovery.probation.pardon_on_change(self.leadership_revision());
        if recovery.probation.is_over(now - *recovery.well_since.get_or_insert(now), now) {
            recovery.probation.returned(true, now);
            self.links.resignation.set_probation(false);
            tracing::info!("this node keeps up again, and may lead");
        }
    }

    fn leadership_revision(&self) -> Option<Revision> {
        self.replication.applied().borrow().leadership_revision
    }
}
