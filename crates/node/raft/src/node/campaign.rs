//! Starts elections when the [election timer](crate::election) expires.
//!
//! Voters campaign in a fixed order, one step apart. The first one's vote requests arrive before
//! the next one's turn, so elections rarely split.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::VoteRequest;
use tokio::time::{Instant, sleep_until};
use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::topology::NodeRole;

use super::Shared;
use crate::observe::{majority_acked_at, observe, raft_leads};
use crate::timing::CAMPAIGN_STEP;
use crate::types::TypeConfig;

const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The most that a slow disk delays a campaign.
const HANDICAP_MAX: Duration = Duration::from_secs(2);
/// A leader without a majority is silent for this many election leases, and then tries as long.
const SILENT_LEASES: u32 = 6;

impl Shared {
    /// Runs for as long as Raft does.
    pub(super) async fn campaign(self: Arc<Self>) {
        let (mut unable_at, mut tried_at) = (Instant::now(), None);
        // The term that this node leads, and since when.
        let mut led = None;
        while observe(&self.raft, |metrics| metrics.running_state.is_ok()) {
            let now = Instant::now();
            let mut wake = now + POLL_INTERVAL;
            self.watch_disk();
            let leads = self.watch_majority(&mut led, now);
            // Only openraft's own timer can make a leader campaign, after a transfer has failed.
            self.raft.runtime_config().elect(leads && !self.draining());
            if leads || !self.can_campaign() {
                unable_at = now;
            } else {
                let due = self.due(unable_at, tried_at);
                if due > now {
                    wake = wake.min(due);
                } else {
                    // The timer may be renewed while openraft's core is busy. Both calls fail only
                    // once Raft has stopped.
                    let _ = self.raft.with_raft_state(|_| ()).await;
                    if self.can_campaign() && self.due(unable_at, tried_at) <= Instant::now() {
                        // A sole voter also replaces a leader that has become a learner.
                        let with_pre_vote = self.voters() != [self.me.node.get()];
                        // Candidates whose links pass large packets go first.
                        let patience = self.config.timing.last_resort();
                        let expired = self.election.expires_at();
                        // openraft ignores the attempts of a node that does not vote.
                        let is_first = tried_at.is_none_or(|at| Some(at) < expired);
                        if is_first && self.voters().contains(&self.me.node.get()) {
                            tracing::info!("this node hears no leader and campaigns");
                        }
                        self.links.set_padding(expired.is_some_and(|at| now < at + patience));
                        let _ = self.raft.trigger().elect(with_pre_vote).await;
                        tried_at = Some(now);
                    }
                    continue;
                }
            }
            sleep_until(wake).await;
            self.election.note_timer(wake - now, wake.elapsed());
        }
    }

    /// Returns whether this node must refuse a pre-vote.
    pub(crate) fn refuses_pre_vote(&self, from: u64, asked: &VoteRequest<TypeConfig>) -> bool {
        // The witness leads only to pass on entries that the data nodes lack.
        let can_win_instead = || {
            let own = self.boot.disk_state().map(|disk_state| disk_state.last);
            let has_as_much = own.is_ok_and(|own| own >= asked.last_log_id);
            has_as_much && self.can_campaign() && !raft_leads(&self.raft)
        };
        self.election.is_engaged(Instant::now())
            || (!self.roster.is_data(from) && can_win_instead())
    }

    fn can_campaign(&self) -> bool {
        // A candidate's vote requests would wait for its entries to be synced, and miss its turn.
        let is_disk_busy =
            self.election.is_voting() || self.disk.synced_index() < self.disk.appended().0;
        let is_disabled = self.role == NodeRole::Witness && is_off(Guarantee::Watchdog);
        self.boot.may_campaign() && !self.draining() && !is_disk_busy && !is_disabled
    }

    fn voters(&self) -> Vec<u64> {
        observe(&self.raft, |metrics| metrics.membership_config.voter_ids().collect())
    }

    /// Returns when this node campaigns, given when it last could not and when it last did.
    fn due(&self, unable_at: Instant, tried_at: Option<Instant>) -> Instant {
        let (me, timing) = (self.me.node.get(), &self.config.timing);
        let mut voters = self.voters();
        let steps = |count: usize| CAMPAIGN_STEP * u32::try_from(count).unwrap_or(u32::MAX);
        let round = steps(voters.len().max(1));
        let retry_at = tried_at.map_or(unable_at, |at| at + round);
        if voters == [me] {
            return retry_at;
        }
        let leadership = self.replication.applied().borrow().leadership.clone();
        let leader = self.election.heard().map(|(node, _)| node);
        let lost_zone = leader.and_then(|node| self.zone_of(node));
        voters.sort_by_cached_key(|node| {
            let zone = self.zone_of(*node);
            let is_last = !self.roster.is_data(*node) || Some(*node) == leader;
            // The leader's zone may be lost with it.
            (is_last, zone.as_ref() != leadership.home(), zone == lost_zone)
        });
        let rank = voters.iter().position(|node| *node == me).unwrap_or(voters.len());
        let deferral = if self.links.resignation.is_on_probation() {
            timing.last_resort()
        } else if self.own_zone().is_some_and(|zone| leadership.is_drained(&zone)) {
            timing.failover
        } else {
            Duration::ZERO
        };
        // Of the nodes that defer equally, the unsealed ones go first.
        let is_sealed = self.role == NodeRole::Data && self.signer.is_sealed();
        let deferral = if is_sealed { deferral + round } else { deferral };
        let expired = self.election.expires_at().map_or(unable_at, |at| at.max(unable_at));
        // Nodes with faster disks go first.
        let handicap = HANDICAP_MAX.min(self.probes.latest_sync() / 2);
        retry_at.max(expired + deferral + handicap + steps(rank + 1))
    }

    /// Returns whether this node leads, and silences it at intervals while it has no majority.
    /// Otherwise a voter that still hears it, such as the witness during a partition between the
    /// zones, would never vote for the connected majority.
    fn watch_majority(&self, led: &mut Option<(u64, Instant)>, now: Instant) -> bool {
        let leadership = observe(&self.raft, |metrics| {
            metrics.state.is_leader().then(|| (metrics.current_term, majority_acked_at(metrics)))
        });
        let Some((term, acked)) = leadership else { return false };
        led.take_if(|(of, _)| *of != term);
        let acked = acked.unwrap_or(led.get_or_insert((term, now)).1);
        if !self.election.is_voting() {
            self.election.note_leader(self.me.node.get(), acked);
        }
        let phase = SILENT_LEASES * self.config.timing.election_max;
        let lost_for = now.saturating_duration_since(acked).checked_sub(self.election.timeout());
        let is_silent =
            lost_for.is_some_and(|time| (time.as_millis() / phase.as_millis()).is_multiple_of(2));
        self.links.resignation.pause(is_silent.then_some(term));
        true
    }
}
