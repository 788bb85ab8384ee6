//! The witness's watchdog: decides when the witness, which normally never leads, must campaign.
//!
//! The witness votes and stores the log, but its election timer is disabled. However, if the two
//! zones are partitioned and the witness reaches both, it may be the only node with the newest
//! entries after the leader's zone fails. No other node can win then. So the witness campaigns
//!
//! - as soon as its election lease has expired, if it recently rejected a data node whose log was
//!   shorter than its own: that node cannot win, and the witness can;
//! - otherwise after twice the sum of the lease and the longest election timeout, by which time any
//!   data node that can win has won.
//!
//! It uses pre-vote, so it never disrupts a healthy leader. As leader it serves no clients: it
//! brings a data node up to date and transfers leadership.

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};
use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::name::ZoneName;

use crate::boot::Boot;
use crate::observe::{observe, raft_leads};
use crate::roster::Roster;
use crate::state_machine::Raft;
use crate::timing::Timing;
use crate::transport::PeerLinks;
use crate::types::TypeConfig;

/// When this node last rejected a candidate for a shorter log.
#[derive(Default)]
pub(crate) struct Refusals {
    last: Mutex<Option<Instant>>,
    fresh: Notify,
}

impl Refusals {
    /// Inspects this node's response to a data node's vote or pre-vote request.
    pub(crate) fn note(
        &self,
        request: &VoteRequest<TypeConfig>,
        response: &VoteResponse<TypeConfig>,
    ) {
        if !response.vote_granted && request.last_log_id < response.last_log_id {
            *self.last.lock() = Some(Instant::now());
            self.fresh.notify_one();
        }
    }

    fn is_fresh(&self, now: Instant, timing: &Timing) -> bool {
        self.last
            .lock()
            .is_some_and(|at| now.saturating_duration_since(at) <= timing.refusal_memory())
    }
}

/// Starts elections and transfers leadership on the witness.
pub(crate) struct Watchdog {
    pub(crate) raft: Raft,
    pub(crate) roster: Arc<Roster>,
    pub(crate) refusals: Arc<Refusals>,
    pub(crate) boot: Arc<Boot>,
    pub(crate) links: Arc<PeerLinks>,
    pub(crate) timing: Timing,
}

impl Watchdog {
    /// Runs until Raft stops.
    pub(crate) async fn run(self) {
        while let Some(last_heard) = self.last_heard().await {
            if raft_leads(&self.raft) {
                self.transfer_leadership().await;
                continue;
            }
            let now = Instant::now();
            let refused_shorter = self.refusals.is_fresh(now, &self.timing);
            let due = match self.links.resignation.is_on_probation() {
                true => last_heard + self.timing.last_resort(),
                false => due(last_heard, self.timing.election_max, refused_shorter),
            };
            if due > now {
                self.wait(due).await;
                continue;
            }
            if self.may_campaign() {
                tracing::info!("the witness is starting an election");
                if self.raft.trigger().elect(true).await.is_err() {
                    return;
                }
            }
            // One round of pre-vote and vote fits into a lease. No writes are served while the
            // witness leads, so it transfers leadership at once.
            tokio::select! {
                () = self.wait(now + self.timing.election_max) => {}
                () = self.until_leader() => {}
            }
        }
    }

    /// Returns when this node last heard from a leader or voted; `None` once Raft has stopped.
    async fn last_heard(&self) -> Option<Instant> {
        let silence = self
            .raft
            .with_raft_state(|state| state.vote_last_modified().map(|at| at.elapsed()))
            .await
            .ok()?;
        Some(Instant::now() - silence.unwrap_or_default())
    }

    /// Waits until `until`, or until a new rejection may have moved the election earlier.
    async fn wait(&self, until: Instant) {
        tokio::select! {
            () = sleep_until(until) => {}
            () = self.refusals.fresh.notified() => {}
        }
    }

    fn may_campaign(&self) -> bool {
        let is_voter = observe(&self.raft, |metrics| {
            metrics.membership_config.voter_ids().any(|node| node == metrics.id)
        });
        is_voter && self.boot.may_campaign() && !is_off(Guarantee::Watchdog)
    }

    /// Brings a data node up to date and transfers leadership to it.
    async fn transfer_leadership(&self) {
        let mut metrics = self.raft.metrics();
        let elected = Instant::now();
        while raft_leads(&self.raft) {
            if let Some(successor) = self.successor(elected.elapsed()) {
                tracing::info!(successor, "the witness is transferring leadership");
                if self.raft.trigger().transfer_leader(successor).await.is_err() {
                    return;
                }
                let end = Instant::now() + self.timing.election_max;
                // A timeout means that the transfer failed, and it is retried.
                let _ = timeout_at(end, self.until_not_leader()).await;
            } else if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    async fn until_leader(&self) {
        let mut metrics = self.raft.metrics();
        while !raft_leads(&self.raft) && metrics.changed().await.is_ok() {}
    }

    async fn until_not_leader(&self) {
        let mut metrics = self.raft.metrics();
        while raft_leads(&self.raft) && metrics.changed().await.is_ok() {}
    }

    /// Returns the data node to transfer leadership to, after leading for `led_for`.
    fn successor(&self, led_for: Duration) -> Option<u64> {
        let (records, peer_infos) = (self.roster.records(), self.links.peer_infos());
        // A node that resigned is chosen only after the others have had their chance.
        let is_passed_over = |node| {
            led_for < self.timing.failover
                && peer_infos.get(&node).is_some_and(|info| info.is_on_probation)
        };
        observe(&self.raft, |metrics| {
            let (matched, heard) = (metrics.replication.as_ref()?, metrics.heartbeat.as_ref()?);
            let voter = |node: u64| {
                let may_lead = self.roster.is_data(node) && !is_passed_over(node);
                let record = records.get(&node).filter(|_| may_lead)?;
                let log_id = matched.get(&node).copied().flatten();
                let heard_at = heard.get(&node).copied().flatten();
                Some(DataVoter {
                    node,
                    zone: &record.placement.zone,
                    has_whole_log: log_id.map(|id| id.index) >= metrics.last_log_index,
                    responds: heard_at.is_some_and(|at| at.elapsed() <= self.timing.election_max),
                })
            };
            let voters: Vec<_> = metrics.membership_config.voter_ids().filter_map(voter).collect();
            let majority = metrics.membership_config.voter_ids().count() / 2 + 1;
            choose(&voters, majority, led_for, &self.timing)
        })
    }
}

/// A voting data node, as the witness sees it while it leads.
struct DataVoter<'a> {
    node: u64,
    zone: &'a ZoneName,
    has_whole_log: bool,
    responds: bool,
}

/// Chooses a successor that has the whole log.
///
/// The witness cannot see whether the zones reach each other. A node whose zone forms a majority
/// with the witness wins its election either way, so such a node is preferred. Any other is chosen
/// once all voters have had time to respond.
fn choose(
    voters: &[DataVoter<'_>],
    majority: usize,
    led_for: Duration,
    timing: &Timing,
) -> Option<u64> {
    let can_win = |candidate: &DataVoter<'_>| {
        let same_zone =
            voters.iter().filter(|voter| voter.responds && voter.zone == candidate.zone);
        same_zone.count() + 1 >= majority
    };
    let mut ready = voters.iter().filter(|voter| voter.has_whole_log && voter.responds);
    if let Some(preferred) = ready.clone().find(|voter| can_win(voter)) {
        return Some(preferred.node);
    }
    let wait = if voters.iter().any(can_win) { timing.failover } else { timing.election_max / 2 };
    ready.next().filter(|_| led_for >= wait).map(|voter| voter.node)
}

/// Returns when the witness may campaign.
fn due(last_heard: Instant, lease: Duration, refused_shorter: bool) -> Instant {
    // The longest election timeout equals the lease.
    last_heard + if refused_shorter { lease } else { 2 * (lease + lease) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LeaderId, LogId, Vote};

    fn id(index: u64) -> Option<LogId> {
        Some(LogId::new(LeaderId { term: 1, node_id: 1 }, index))
    }

    fn noted(asked: Option<LogId>, own: Option<LogId>, granted: bool) -> bool {
        let refusals = Refusals::default();
        let request = VoteRequest::new(Vote::new(2, 1), asked);
        refusals.note(&request, &VoteResponse::new(Vote::new(1, 1), own, granted));
        refusals.is_fresh(Instant::now(), &Timing::DEFAULT)
    }

    #[test]
    fn only_a_refusal_for_a_shorter_log_counts() {
        assert!(noted(id(3), id(4), false));
        assert!(noted(None, id(4), false));
        assert!(!noted(id(4), id(4), false));
        assert!(!noted(id(5), id(4), false));
        assert!(!noted(id(3), id(4), true));
    }

    #[test]
    fn a_refusal_is_forgotten_after_two_seconds() {
        let refusals = Refusals::default();
        let request = VoteRequest::new(Vote::new(2, 1), id(3));
        refusals.note(&request, &VoteResponse::new(Vote::new(1, 1), id(4), false));
        let now = Instant::now();
        assert!(refusals.is_fresh(now + Duration::from_millis(1_900), &Timing::DEFAULT));
        assert!(!refusals.is_fresh(now + Duration::from_millis(2_100), &Timing::DEFAULT));
    }

    #[test]
    fn leadership_goes_to_the_zone_that_forms_a_majority_with_the_witness() {
        let (a, b): (ZoneName, ZoneName) = ("a".parse().unwrap(), "b".parse().unwrap());
        let chosen = |states: [(bool, bool); 4], led_ms| {
            let voters = (1..).zip([&a, &a, &b, &b]).zip(states);
            let voters = voters.map(|((node, zone), (responds, has_whole_log))| DataVoter {
                node,
                zone,
                has_whole_log,
                responds,
            });
            choose(&voters.collect::<Vec<_>>(), 3, Duration::from_millis(led_ms), &Timing::DEFAULT)
        };
        let (ready, behind, down) = ((true, true), (true, false), (false, false));
        assert_eq!(chosen([ready, down, behind, ready], 0), Some(4));
        assert_eq!(chosen([ready, down, behind, behind], 500), None);
        assert_eq!(chosen([ready, down, behind, behind], 1_000), Some(1));
        // One node is left in each zone: they can only win together.
        assert_eq!(chosen([ready, down, ready, down], 0), None);
        assert_eq!(chosen([ready, down, ready, down], 150), Some(1));
    }

    #[test]
    fn the_witness_waits_for_the_lease_or_for_every_data_node_to_have_tried() {
        let (now, lease) = (Instant::now(), Duration::from_millis(300));
        assert_eq!(due(now, lease, true), now + Duration::from_millis(300));
        assert_eq!(due(now, lease, false), now + Duration::from_millis(1_200));
    }
}
