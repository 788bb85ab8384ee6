//! The record of a drill: calls, writes and node states, and the key events derived from them.

use std::time::{Duration, Instant};

use twinkeep_client::v1::ReplicationMode;
use twinkeep_core::timing::TimingProfile;

use super::watch::Observation;
use crate::cluster::load::{self, Call, Write};
use crate::cluster::loss::LossMode;

/// Longer calls count as slow: by then the client library has tried a second node.
pub(super) const SLOW: Duration = Duration::from_millis(10);
/// Calls that were due within this time after the loss, or open at it, make up the event.
pub(super) const EVENT: Duration = Duration::from_secs(2);

/// A drill from beginning to end.
#[derive(Debug)]
pub(super) struct Timeline {
    /// The zone that was lost.
    pub(super) zone: String,
    pub(super) how: LossMode,
    /// The node that led before.
    pub(super) leader: String,
    /// Whether it stood in that zone.
    pub(super) led_there: bool,
    pub(super) timing_profile: TimingProfile,
    /// Calls a second that were due.
    pub(super) rate: u32,
    /// When all of the load was there.
    pub(super) began: Instant,
    /// When the loss started and when it took effect.
    pub(super) lost: (Instant, Instant),
    /// When the zone's processes ran again.
    pub(super) back: Instant,
    pub(super) ended: Instant,
    pub(super) calls: Vec<Call>,
    pub(super) writes: Vec<Write>,
    /// What data nodes said, in order.
    pub(super) observations: Vec<Observation>,
}

impl Timeline {
    /// Returns the time from the loss to a moment.
    pub(super) fn since_loss(&self, moment: Instant) -> Duration {
        moment.saturating_duration_since(self.lost.0)
    }

    /// Returns the calls of the event.
    pub(super) fn event(&self) -> impl Iterator<Item = &Call> {
        let (lost, _) = self.lost;
        self.calls.iter().filter(move |call| call.ended() >= lost && call.due < lost + EVENT)
    }

    /// Returns the first call that failed at all.
    pub(super) fn first_failed(&self) -> Option<&Call> {
        self.calls.iter().filter(|call| call.failed.is_some()).min_by_key(|call| call.ended())
    }

    /// Returns the first call that the loss made slow.
    pub(super) fn first_slow(&self) -> Option<&Call> {
        self.event().filter(|call| call.took > SLOW).min_by_key(|call| call.due)
    }

    /// Returns when the first control write was acknowledged after the loss.
    pub(super) fn first_write_after(&self) -> Option<Instant> {
        load::first_write_after(&self.writes, self.lost)
    }

    /// Returns the leaders over time, as the nodes reported. Nodes in the lost zone are ignored
    /// after the loss, because a paused leader still considers itself the leader.
    pub(super) fn leaders(&self) -> Vec<(Instant, &str)> {
        let (lost, _) = self.lost;
        let counts =
            |observation: &&Observation| observation.zone != self.zone || observation.at < lost;
        let mut leaders = vec![(self.began, self.leader.as_str())];
        let leads = |observation: &&Observation| observation.state.is_some_and(|state| state.leads);
        for observation in self.observations.iter().filter(counts).filter(leads) {
            if leaders.last().is_none_or(|(_, last)| *last != observation.node) {
                leaders.push((observation.at.max(self.began), &observation.node));
            }
        }
        leaders
    }

    /// Returns the first node that led after the loss, if another one did before, and since when.
    pub(super) fn new_leader(&self) -> Option<(Instant, &str)> {
        self.leaders().into_iter().find(|(at, _)| *at >= self.lost.0)
    }

    /// Returns the replication modes and since when, as those nodes say that are not in the lost
    /// zone.
    pub(super) fn modes(&self) -> Vec<(Instant, ReplicationMode)> {
        let mut revision = None;
        let mut modes = Vec::new();
        let others = self.observations.iter().filter(|observation| observation.zone != self.zone);
        for (at, state) in
            others.filter_map(|observation| Some((observation.at, observation.state?)))
        {
            // Each node says it when it has applied it: the first one tells when.
            if revision.is_none_or(|last| state.revision > last) {
                revision = Some(state.revision);
                modes.push((at.max(self.began), state.mode));
            }
        }
        modes
    }

    /// Returns when a mode was first reached after a moment.
    pub(super) fn reached(&self, mode: ReplicationMode, after: Instant) -> Option<Instant> {
        let modes = self.modes().into_iter();
        modes.filter(|(at, reached)| *reached == mode && *at >= after).map(|(at, _)| at).next()
    }

    /// Returns when the zone became a required zone again.
    pub(super) fn in_sync(&self) -> Option<Instant> {
        self.reached(ReplicationMode::Sync, self.back)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use twinkeep_client::v1::Durability;

    use super::*;
    use crate::cluster::load::CreatedKey;
    use crate::drill::watch::NodeState;

    const MS: Duration = Duration::from_millis(1);

    fn observation(
        at: Instant,
        node: &str,
        leads: bool,
        mode: ReplicationMode,
        revision: u64,
    ) -> Observation {
        let (node, zone) = (node.to_owned(), node[..1].to_owned());
        Observation { at, node, zone, state: Some(NodeState { leads, mode, revision }) }
    }

    /// The leader's zone a is silent for 5 s and comes back, as it goes.
    pub(in crate::drill) fn timeline() -> Timeline {
        use ReplicationMode::{Degraded, Recovering, Sync};
        let began = Instant::now();
        let lost = began + 3000 * MS;
        let back = lost + 5000 * MS;
        let calls = (0..10_000_u32).map(|n| {
            let due = began + n * MS;
            let slow = due + 20 * MS >= lost && due < lost + 200 * MS && n % 7 == 0;
            let took = if slow { 23 * MS } else { MS + MS * (n % 10) / 10 };
            Call { due, took, failed: None }
        });
        let created = |durability| {
            let (key_id, state_index) = (String::new(), 1);
            Ok(CreatedKey { key_id, durability, state_index, ciphertext: Ok(Bytes::new()) })
        };
        let write = |(sent, took): (Instant, Duration)| {
            let degraded = sent > lost && sent < back + 700 * MS;
            let durability = if degraded { Durability::SingleZone } else { Durability::EveryZone };
            Write { sent, ended: sent + took, created: created(durability) }
        };
        let before = (0..149_u32).map(|n| (began + n * 20 * MS, 4 * MS));
        let during = [(lost - 10 * MS, 548 * MS)];
        let after = (0..220_u32).map(|n| (lost + (560 + n * 20) * MS, 3 * MS));
        let writes = before.chain(during).chain(after).map(write).collect();
        let observations = vec![
            observation(began, "a1", true, Sync, 4),
            observation(began, "b1", false, Sync, 4),
            observation(began, "b2", false, Sync, 4),
            Observation { state: None, ..observation(lost + 250 * MS, "a1", false, Sync, 0) },
            observation(lost + 530 * MS, "b1", true, Sync, 4),
            observation(lost + 545 * MS, "b1", true, Degraded, 5),
            observation(lost + 560 * MS, "b2", false, Degraded, 5),
            observation(back + 20 * MS, "a1", true, Sync, 4),
            observation(back + 420 * MS, "b2", false, Recovering, 6),
            observation(back + 430 * MS, "b1", true, Recovering, 6),
            observation(back + 700 * MS, "b1", true, Sync, 7),
        ];
        let (zone, leader, how) = ("a".to_owned(), "a1".to_owned(), LossMode::Silent);
        Timeline {
            zone,
            how,
            leader,
            led_there: true,
            timing_profile: TimingProfile::Default,
            rate: 1000,
            began,
            lost: (lost, lost + MS),
            back,
            ended: began + 10_000 * MS,
            calls: calls.collect(),
            writes,
            observations,
        }
    }

    #[test]
    fn event_times_come_from_the_surviving_zones() {
        let timeline = timeline();
        let after = |at: Option<Instant>| at.map(|at| timeline.since_loss(at).as_millis());
        let new = timeline.new_leader().unwrap();
        assert_eq!((new.1, after(Some(new.0))), ("b1", Some(530)));
        assert_eq!(after(timeline.first_write_after()), Some(538));
        assert_eq!(after(timeline.reached(ReplicationMode::Degraded, timeline.lost.0)), Some(545));
        // The old leader comes back with its old belief, which counts for nothing.
        assert_eq!(after(timeline.in_sync()), Some(5700));
        assert_eq!(timeline.leaders().len(), 2);
        assert!(timeline.first_failed().is_none());
        let slow = timeline.first_slow().unwrap();
        assert!(slow.due < timeline.lost.0 && slow.ended() >= timeline.lost.0, "{slow:?}");
    }

    #[test]
    fn unchanged_leader_is_not_a_new_leader() {
        let mut timeline = timeline();
        (timeline.zone, timeline.leader, timeline.led_there) =
            ("b".to_owned(), "a1".to_owned(), false);
        timeline.observations =
            vec![observation(timeline.began, "a1", true, ReplicationMode::Sync, 4)];
        assert_eq!(timeline.new_leader(), None);
        assert_eq!(timeline.in_sync(), None);
    }
}
