//! What the witness does when it leads.
//!
//! The witness votes and stores the log. If the two zones are partitioned and it reaches both, it
//! may be the only node with the newest entries after the leader's zone fails. No other node can
//! win then, so data nodes vote for a witness that has a longer log than theirs. As leader it
//! serves no clients: it brings a data node up to date and transfers leadership.

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, timeout_at};
use twinkeep_core::name::ZoneName;

use crate::observe::{observe, raft_leads, until_raft_leads};
use crate::roster::Roster;
use crate::state_machine::Raft;
use crate::timing::Timing;
use crate::transport::PeerLinks;

/// Transfers each leadership of the witness to a data node.
pub(crate) struct Handover {
    pub(crate) raft: Raft,
    pub(crate) roster: Arc<Roster>,
    pub(crate) links: Arc<PeerLinks>,
    pub(crate) timing: Timing,
}

impl Handover {
    /// Runs until Raft stops.
    pub(crate) async fn run(self) {
        let mut predecessor = None;
        while self.until_leader(&mut predecessor).await {
            self.transfer_leadership(predecessor).await;
        }
    }

    /// Notes each data node that leads, until the witness does; `false` if Raft stops first.
    async fn until_leader(&self, predecessor: &mut Option<u64>) -> bool {
        let mut server = self.raft.server_metrics();
        loop {
            let leader = server.borrow_and_update().current_leader;
            *predecessor = leader.filter(|node| self.roster.is_data(*node)).or(*predecessor);
            tokio::select! {
                biased;
                leads = until_raft_leads(&self.raft) => return leads,
                changed = server.changed() => if changed.is_err() { return false },
            }
        }
    }

    /// Brings a data node up to date and transfers leadership to it.
    async fn transfer_leadership(&self, predecessor: Option<u64>) {
        let mut metrics = self.raft.metrics();
        let elected = Instant::now();
        while raft_leads(&self.raft) {
            if let Some(successor) = self.successor(predecessor, elected.elapsed()) {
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

    async fn until_not_leader(&self) {
        let mut metrics = self.raft.metrics();
        while raft_leads(&self.raft) && metrics.changed().await.is_ok() {}
    }

    /// Returns the data node to transfer leadership to, after leading for `led_for`.
    fn successor(&self, predecessor: Option<u64>, led_for: Duration) -> Option<u64> {
        let (records, peer_infos) = (self.roster.records(), self.links.peer_infos());
        // A node that resigned or was just deposed is chosen only after the others have had their
        // chance. It has the whole log first, but its fault may persist.
        let is_passed_over = |node| {
            let has_resigned = peer_infos.get(&node).is_some_and(|info| info.is_on_probation);
            led_for < self.timing.failover && (has_resigned || predecessor == Some(node))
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
