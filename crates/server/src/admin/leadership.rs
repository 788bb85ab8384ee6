//! Leader placement: prefers, drains and undrains zones, and waits for leadership to move.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use twinkeep_core::id::{Epoch, NodeId};
use twinkeep_core::leadership::Leadership;
use twinkeep_core::name::{CallerName, ZoneName};
use twinkeep_core::outcome::{Outcome, Refusal};
use twinkeep_core::record::NodeRecord;
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_pipeline::ports::{
    ClusterError, Committed, ControlError, ControlPlane, LeadershipChange, LeadershipStatus,
    Reached,
};
use twinkeep_state::command::{Command, Proposal};

use super::voters::Voters;
use crate::ports::cluster::Cluster;

/// How often the leader and its possible successors are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a drain waits for leadership to move. After a timeout, leadership still moves later.
const MOVE_MAX: Duration = Duration::from_secs(5);
/// Peers report their seal state once a second, so one that was just unsealed still looks sealed.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(2);

impl Cluster {
    /// Applies a change. After a drain, waits until leadership has left the zone.
    pub(crate) async fn make_leadership_change(
        &self,
        actor: &CallerName,
        change: &LeadershipChange,
        deadline: Instant,
    ) -> Result<LeadershipStatus, ClusterError> {
        let epoch = self.epoch()?;
        // Catch up first: stale local state could reject a valid change.
        let index = self.node().read_index(deadline.into()).await;
        let index = index.map_err(|_| ControlError::NoLeader)?;
        self.control.wait_applied(index, deadline).await?;
        if let LeadershipChange::Drain(zone) = change
            && self.has_voters(zone)
            && !self.wait_for_successor(zone, deadline).await
        {
            return Err(ClusterError::NoSuccessor(zone.clone()));
        }
        if let LeadershipChange::Drain(zone) = change
            && let Some(faults) = self.lasting_faults_without(zone, deadline).await
        {
            return Err(ClusterError::ZoneNeeded { zone: zone.clone(), faults });
        }
        if let LeadershipChange::Undrain(zone) = change
            && !self.has_data(zone)
            && !self.is_drained(zone)?
        {
            return Err(Refusal::NoDataZone(zone.clone()).into());
        }
        let reached = self.set_leadership(epoch, actor, change, deadline).await?;
        let moved = match change {
            LeadershipChange::Drain(zone) => self.wait_for_leader_outside(zone, deadline).await,
            LeadershipChange::Undrain(_) | LeadershipChange::Prefer(_) => true,
        };
        let leader = self.node().leader().and_then(|leader| NodeId::new(leader).ok());
        Ok(LeadershipStatus { leader, moved, reached })
    }

    /// Proposes the change even if it looks like a no-op here: only the leader's state can decide
    /// that.
    async fn set_leadership(
        &self,
        epoch: Epoch,
        actor: &CallerName,
        change: &LeadershipChange,
        deadline: Instant,
    ) -> Result<Reached, ClusterError> {
        loop {
            let (from, expected) =
                Leadership::read(&self.state.latest()).map_err(ControlError::Fault)?;
            let command = Command::SetLeadership { to: changed(from, change)?, expected };
            let proposal = Proposal::new(Some(actor.clone()), command);
            let Committed { outcome, reached } =
                self.control.propose_in(epoch, proposal, deadline).await?;
            match outcome {
                Outcome::Applied(_) => return Ok(reached),
                Outcome::Refused(Refusal::RevisionMismatch { .. }) if Instant::now() < deadline => {
                    self.control.wait_applied(reached.index, deadline).await?;
                }
                Outcome::Refused(refusal) => return Err(refusal.into()),
            }
        }
    }

    /// Waits until this node sees a leader outside the zone. Returns `false` on timeout.
    async fn wait_for_leader_outside(&self, zone: &ZoneName, deadline: Instant) -> bool {
        let has_moved = || {
            let leader = self.node().leader().and_then(|node| self.node().roster().active(node));
            leader.is_some_and(|leader| leader.placement.zone != *zone)
        };
        poll_until(has_moved, deadline.min(Instant::now() + MOVE_MAX)).await
    }

    /// Returns whether a node outside the zone became able to lead in time.
    async fn wait_for_successor(&self, zone: &ZoneName, deadline: Instant) -> bool {
        let has_successor = || !self.node().eligible_leaders(zone).is_empty();
        poll_until(has_successor, deadline.min(Instant::now() + SUCCESSOR_WAIT_MAX)).await
    }

    /// Waits for the peers' next reports, since a node that has just stopped looks like a broken
    /// link until they all have noticed.
    async fn lasting_faults_without(&self, zone: &ZoneName, deadline: Instant) -> Option<String> {
        let deadline = deadline.min(Instant::now() + SUCCESSOR_WAIT_MAX);
        poll_until(|| self.faults_without(zone).is_none(), deadline).await;
        self.faults_without(zone)
    }

    /// Describes the links and disks that would keep the running voters outside the zone from
    /// forming a majority. Too few running voters are no reason to refuse: the response warns then.
    fn faults_without(&self, zone: &ZoneName) -> Option<String> {
        let voters = Voters::of(self.node());
        voters.faults_among(|record| record.placement.zone != *zone, voters.count())
    }

    /// Tells whether the zone has a data node. Other zones cannot have been drained.
    fn has_data(&self, zone: &ZoneName) -> bool {
        let records = self.node().roster().records();
        let is_there =
            |record: &NodeRecord| record.role == NodeRole::Data && record.placement.zone == *zone;
        records.values().any(|record| record.standing != Standing::Removed && is_there(record))
    }

    /// Tells whether the zone is drained; its nodes may have been removed since.
    fn is_drained(&self, zone: &ZoneName) -> Result<bool, ControlError> {
        let (leadership, _) =
            Leadership::read(&self.state.latest()).map_err(ControlError::Fault)?;
        Ok(leadership.is_drained(zone))
    }

    /// Tells whether any node is recorded in the zone. For other zones, the state machine reports
    /// the error.
    fn has_voters(&self, zone: &ZoneName) -> bool {
        let records = self.node().roster().records();
        records.values().any(|record| record.placement.zone == *zone)
    }
}

fn changed(
    mut leadership: Leadership,
    change: &LeadershipChange,
) -> Result<Leadership, ClusterError> {
    match change {
        LeadershipChange::Drain(zone) => leadership.drained = Some(zone.clone()),
        LeadershipChange::Undrain(zone) => {
            if let Some(drained) = leadership.drained.take_if(|drained| drained != zone) {
                return Err(ClusterError::NotDrained { zone: zone.clone(), drained });
            }
            leadership.drained = None;
        }
        LeadershipChange::Prefer(zone) => leadership.preferred.clone_from(zone),
    }
    Ok(leadership)
}

/// Returns whether a condition became true before the deadline.
async fn poll_until(condition: impl Fn() -> bool, deadline: Instant) -> bool {
    while !condition() {
        if Instant::now() + POLL_INTERVAL >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone(name: &str) -> ZoneName {
        name.parse().unwrap()
    }

    #[test]
    fn only_the_drained_zone_can_be_undrained() {
        let drained = Leadership { preferred: Some(zone("a")), drained: Some(zone("b")) };
        let back = changed(drained.clone(), &LeadershipChange::Undrain(zone("b"))).unwrap();
        assert_eq!(back, Leadership { drained: None, ..drained.clone() });
        // A retry after a lost response.
        assert_eq!(changed(back.clone(), &LeadershipChange::Undrain(zone("b"))).unwrap(), back);
        let other = changed(drained, &LeadershipChange::Undrain(zone("a"))).unwrap_err();
        assert!(other.to_string().contains("zone a is not drained, but b is"), "{other}");
    }

    #[test]
    fn preference_and_drain_are_independent() {
        let none = Leadership::default();
        let preferred = changed(none, &LeadershipChange::Prefer(Some(zone("a")))).unwrap();
        let both = changed(preferred, &LeadershipChange::Drain(zone("a"))).unwrap();
        assert_eq!(
            (both.preferred.clone(), both.drained.clone()),
            (Some(zone("a")), Some(zone("a")))
        );
        let drained = changed(both, &LeadershipChange::Prefer(None)).unwrap();
        assert_eq!(drained, Leadership { preferred: None, drained: Some(zone("a")) });
    }
}
