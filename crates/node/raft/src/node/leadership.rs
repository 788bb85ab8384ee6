//! Leader placement: keeps leadership off sealed nodes and out of a drained zone, and returns it to
//! the preferred zone.
//!
//! Leadership moves only by transfer, to a data node that has the log and responds. The election
//! timeout is the same in all zones: a shorter one would disrupt healthy leaders.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout};
use twinkeep_core::leadership::Leadership;
use twinkeep_core::name::ZoneName;
use twinkeep_core::replication::Mode;
use twinkeep_core::topology::{NodeRole, Standing};

use super::Shared;
use crate::observe::{observe, while_learner};
use crate::replication::Applied;
use crate::zones::{Candidate, FailBack, Observation, Progress, ready, unsealed_successor};

/// How often a data node compares the current leader with the desired placement.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A node whose last `Hello` response is older than this is not eligible to lead.
const PEER_INFO_AGE_MAX: Duration = Duration::from_secs(2);

impl Shared {
    /// Enforces the leader placement for as long as Raft runs.
    pub(super) async fn manage_leadership(self: Arc<Self>) {
        let mut fail_back = FailBack::new(self.config.fail_back_after);
        while observe(&self.raft, |metrics| metrics.running_state.is_ok()) {
            sleep(POLL_INTERVAL).await;
            // A learner neither leads nor campaigns, and polling would only wake it.
            while_learner(&self.raft).await;
            // A draining node does not campaign, and transfers leadership on its own.
            if self.draining() {
                continue;
            }
            let applied = self.replication.applied().borrow().clone();
            self.zone_probation(&applied);
            let Applied { leadership, mode, .. } = applied;
            let leader = self.leader();
            let is_drained = self.own_zone().is_some_and(|zone| leadership.is_drained(&zone));
            let leader_zone = leader.and_then(|leader| self.zone_of(leader));
            let successor = self.preferred_successor(&leadership, &mode);
            let observation = Observation {
                preferred: leadership.home(),
                leader_zone: leader_zone.as_ref(),
                is_ready: successor.is_some(),
            };
            let is_due = fail_back.poll(observation, Instant::now());
            if let Some(successor) = successor.filter(|_| is_due) {
                let why = "the preferred zone is stable again";
                if !self.transfer(successor, why).await {
                    fail_back.failed();
                }
            } else if self.signer.is_sealed() && self.leads() && !self.is_removed() {
                if let Some(successor) = unsealed_successor(&self.candidates(), &leadership) {
                    self.transfer(successor, "this node is sealed").await;
                }
            } else if is_drained && self.leads() {
                let successor = ready(&self.candidates(), |zone| !leadership.is_drained(zone));
                if let Some(successor) = successor {
                    self.transfer(successor, "this zone is drained").await;
                }
            }
        }
    }

    /// Returns the node in the preferred zone that can take over leadership from this node now.
    fn preferred_successor(&self, leadership: &Leadership, mode: &Mode) -> Option<u64> {
        let preferred = leadership.home()?;
        let is_away = self.leads() && self.own_zone().as_ref() != Some(preferred);
        if !is_away || *mode != Mode::Sync {
            return None;
        }
        ready(&self.candidates(), |zone| zone == preferred)
    }

    /// Transfers leadership, if this node has it and an unsealed node can take over immediately.
    pub(super) async fn transfer_if_ready(&self, why: &'static str) {
        if let Some(successor) = ready(&self.candidates(), |_| true).filter(|_| self.leads()) {
            self.transfer(successor, why).await;
        }
    }

    /// Transfers leadership, and returns whether this node has stopped leading.
    pub(super) async fn transfer(&self, successor: u64, why: &'static str) -> bool {
        self.pause_sync_leases().await;
        // The transfer is not urgent, so do not trade a working leader for one that is not ready.
        if !self.wait_successor_ready(successor).await || self.draining() {
            return false;
        }
        tracing::info!(successor, why, "transferring leadership");
        let mut metrics = self.raft.metrics();
        self.start_transfer(successor).await;
        let handed_over = async { while self.leads() && metrics.changed().await.is_ok() {} };
        // No heartbeats are sent meanwhile: if the successor does not take over, others call an
        // election.
        timeout(self.config.timing.failover, handed_over).await.is_ok() || !self.leads()
    }

    /// Returns the other voting data nodes, as this leader sees them; empty on a follower.
    pub(super) fn candidates(&self) -> Vec<Candidate> {
        let peer_infos = self.links.peer_infos();
        let records = self.roster.records();
        let assessments = self.assessments();
        let keeps_up =
            |node| assessments.get(&node).is_some_and(|of| of.progress == Progress::KeepingUp);
        observe(&self.raft, |metrics| {
            let heard = |node| metrics.heartbeat.as_ref()?.get(&node).copied().flatten();
            let last = metrics.last_log_index.unwrap_or(0);
            let candidate = |node| {
                let record = records.get(&node).filter(|r| r.role == NodeRole::Data)?;
                let matched = metrics.replication.as_ref()?.get(&node).copied().flatten()?;
                Some(Candidate {
                    node,
                    zone: record.placement.zone.clone(),
                    is_sealed: peer_infos.get(&node).is_none_or(|reading| reading.is_sealed),
                    is_on_probation: peer_infos.get(&node).is_some_and(|r| r.is_on_probation),
                    keeps_up: keeps_up(node),
                    behind: last.saturating_sub(matched.index),
                    silent_for: heard(node).map(|at| openraft::Instant::elapsed(&*at)),
                    silence_max: self.config.timing.successor_silence,
                })
            };
            let ledger = &self.boot.ledger;
            let others = metrics.membership_config.voter_ids();
            let others = others.filter(|node| *node != metrics.id && !ledger.is_rolled_back(*node));
            others.filter_map(candidate).collect()
        })
    }

    pub(super) fn own_zone(&self) -> Option<ZoneName> {
        self.zone_of(self.me.node.get())
    }

    pub(super) fn zone_of(&self, node: u64) -> Option<ZoneName> {
        Some(self.roster.active(node)?.placement.zone)
    }

    /// Returns the voting data nodes outside a zone that recently reported being unsealed. Works on
    /// any node.
    pub(super) fn eligible_leaders(&self, outside: &ZoneName) -> Vec<u64> {
        let peer_infos = self.links.peer_infos();
        let is_fit = |node: u64| {
            if node == self.me.node.get() {
                return !self.draining() && !self.signer.is_sealed();
            }
            let reading = peer_infos.get(&node);
            reading.is_some_and(|r| !r.is_sealed && r.at.elapsed() <= PEER_INFO_AGE_MAX)
        };
        let records = self.roster.records();
        let voters = records.iter().filter(|(node, record)| {
            record.role == NodeRole::Data
                && record.standing == Standing::Voter
                && record.placement.zone != *outside
                && is_fit(**node)
        });
        voters.map(|(node, _)| *node).collect()
    }
}
