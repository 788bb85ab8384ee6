//! Leader placement: which node should lead, and when leadership moves. Pure logic, driven by
//! `node::leadership`.

use std::cmp::Reverse;
use std::time::Duration;

use tokio::time::Instant;
use twinkeep_core::leadership::Leadership;
use twinkeep_core::name::ZoneName;

/// Entries that a transfer target may lack. They fit into one message, which it gets before it
/// requests votes.
const LAG_MAX: u64 = 256;
/// The longest fail-back delay. Leadership that stays in the preferred zone for this long resets
/// the delay.
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(600);
/// A gap between two polls that means this process was paused. The delay then starts again.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// A voting data node that is not the leader, as the leader sees it.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) node: u64,
    pub(crate) zone: ZoneName,
    /// Whether it is sealed, or not known to be unsealed. A leader must be able to sign.
    pub(crate) is_sealed: bool,
    /// Whether it resigned and has not proven itself since.
    pub(crate) is_on_probation: bool,
    /// Whether it was recently never a second behind.
    pub(crate) keeps_up: bool,
    /// Entries of the leader's log that it is not known to hold.
    pub(crate) behind: u64,
    /// Time since the last message that it acknowledged was sent; `None` before its first response
    /// to this leader.
    pub(crate) silent_for: Option<Duration>,
    /// Silence after which it is not chosen.
    pub(crate) silence_max: Duration,
}

impl Candidate {
    fn is_responsive(&self) -> bool {
        self.silent_for.is_some_and(|silence| silence <= self.silence_max)
    }

    /// Returns whether it can take over immediately.
    pub(crate) fn can_take_over(&self) -> bool {
        !self.is_sealed && self.is_responsive() && self.keeps_up && self.behind <= LAG_MAX
    }

    /// Returns whether it can take over immediately, and may replace a working leader.
    pub(crate) fn is_ready(&self) -> bool {
        self.can_take_over() && !self.is_on_probation
    }

    fn is_well(&self) -> bool {
        self.keeps_up && !self.is_on_probation
    }
}

/// Chooses the successor of a departing leader. In order of priority, it prefers a node that is
/// unsealed, responds, is well, is in a zone that is not drained, has the longest log, and is in
/// another zone. The last is because nodes are often stopped one zone at a time.
pub(crate) fn successor(
    candidates: &[Candidate],
    own_zone: Option<&ZoneName>,
    leadership: &Leadership,
) -> Option<u64> {
    let rank = |candidate: &&Candidate| {
        let Candidate { zone, is_sealed, behind, .. } = candidate;
        let is_drained = leadership.is_drained(zone);
        (
            !is_sealed,
            candidate.is_responsive(),
            candidate.is_well(),
            !is_drained,
            Reverse(*behind),
            Some(zone) != own_zone,
        )
    };
    candidates.iter().max_by_key(rank).map(|candidate| candidate.node)
}

/// Returns the ready candidate with the longest log, among those in zones that `may_lead` accepts.
pub(crate) fn ready(candidates: &[Candidate], may_lead: impl Fn(&ZoneName) -> bool) -> Option<u64> {
    let ready = candidates.iter().filter(|c| c.is_ready() && may_lead(&c.zone));
    ready.min_by_key(|candidate| candidate.behind).map(|candidate| candidate.node)
}

/// Chooses the successor of a sealed leader. That leader can sign no mode, marker or time, so even
/// a node on probation or in a drained zone is better.
pub(crate) fn unsealed_successor(candidates: &[Candidate], leadership: &Leadership) -> Option<u64> {
    let able = candidates.iter().filter(|candidate| candidate.can_take_over());
    let best = able.min_by_key(|c| (c.is_on_probation, leadership.is_drained(&c.zone), c.behind));
    best.map(|candidate| candidate.node)
}

/// Decides when leadership returns to the preferred zone. Every data node tracks this, so that the
/// next leader knows how the last fail-back went. A restarted node has no history.
///
/// Leadership returns once the preferred zone has been stable for a delay, which doubles each time
/// that leadership did not stay. So a flapping zone moves leadership less and less often.
#[derive(Debug)]
pub(crate) struct FailBack {
    initial_delay: Duration,
    /// How long the zone must currently be stable.
    delay: Duration,
    /// The preferred zone that this history refers to.
    preferred: Option<ZoneName>,
    /// Whether the last known leader was in the preferred zone.
    was_in_preferred: Option<bool>,
    /// When leadership last returned to the preferred zone.
    returned_at: Option<Instant>,
    steady_since: Option<Instant>,
    last_poll: Option<Instant>,
}

/// The input of one poll.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Observation<'a> {
    /// The zone that leadership should return to.
    pub(crate) preferred: Option<&'a ZoneName>,
    /// The zone of the leader; `None` while none is known.
    pub(crate) leader_zone: Option<&'a ZoneName>,
    /// Whether a node in the preferred zone can take over now. Always false except on the leader.
    pub(crate) is_ready: bool,
}

impl FailBack {
    /// `initial_delay` is how long the zone must be stable before the first fail-back.
    pub(crate) fn new(initial_delay: Duration) -> Self {
        Self {
            initial_delay,
            delay: initial_delay,
            preferred: None,
            was_in_preferred: None,
            returned_at: None,
            steady_since: None,
            last_poll: None,
        }
    }

    /// Records an observation, and returns whether leadership should return to the preferred zone
    /// now.
    pub(crate) fn poll(&mut self, observation: Observation<'_>, now: Instant) -> bool {
        if self.preferred.as_ref() != observation.preferred {
            *self =
                Self { preferred: observation.preferred.cloned(), ..Self::new(self.initial_delay) };
        }
        let was_paused = self.last_poll.replace(now).is_some_and(|last| now - last >= PAUSE_MIN);
        if was_paused {
            self.steady_since = None;
        }
        let is_in_preferred =
            observation.leader_zone.map(|zone| Some(zone) == observation.preferred);
        self.note(is_in_preferred, now);
        if observation.preferred.is_none()
            || is_in_preferred != Some(false)
            || !observation.is_ready
        {
            self.steady_since = None;
            return false;
        }
        now - *self.steady_since.get_or_insert(now) >= self.delay
    }

    fn note(&mut self, is_in_preferred: Option<bool>, now: Instant) {
        let Some(is_in_preferred) = is_in_preferred else { return };
        match (self.was_in_preferred.replace(is_in_preferred), is_in_preferred) {
            (Some(false), true) => self.returned_at = Some(now),
            (Some(true), false) => {
                let has_lasted = self.returned_at.take().is_none_or(|at| now - at >= DELAY_MAX);
                if has_lasted { self.delay = self.initial_delay } else { self.wait_longer() }
            }
            (None, _) | (Some(true), true) | (Some(false), false) => {}
        }
    }

    /// Records that a transfer was attempted and failed.
    pub(crate) fn failed(&mut self) {
        self.steady_since = None;
        self.wait_longer();
    }

    fn wait_longer(&mut self) {
        self.delay = (2 * self.delay).min(DELAY_MAX.max(self.initial_delay));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing::Timing;

    const SILENCE_MAX: Duration = Timing::DEFAULT.successor_silence;
    const FIRST: Duration = Duration::from_secs(30);
    const TICK: Duration = Duration::from_millis(50);

    fn zone(name: &str) -> ZoneName {
        name.parse().unwrap()
    }

    fn candidate(node: u64, name: &str, behind: u64) -> Candidate {
        let silent_for = Some(Duration::from_millis(50));
        Candidate {
            node,
            zone: zone(name),
            is_sealed: false,
            is_on_probation: false,
            keeps_up: true,
            behind,
            silent_for,
            silence_max: SILENCE_MAX,
        }
    }

    /// The candidates of a leader in zone a: one node in zone a and two in zone b.
    fn three() -> [Candidate; 3] {
        [candidate(2, "a", 0), candidate(3, "b", 0), candidate(4, "b", 3)]
    }

    fn next(candidates: &[Candidate], drained: Option<&str>) -> Option<u64> {
        let leadership = Leadership { preferred: None, drained: drained.map(zone) };
        successor(candidates, Some(&zone("a")), &leadership)
    }

    #[test]
    fn successor_is_the_best_candidate_and_preferably_in_another_zone() {
        assert_eq!(next(&three(), None), Some(3));
        let mut sealed = three();
        sealed[1].is_sealed = true;
        assert_eq!(next(&sealed, None), Some(2), "the longest log of those that can sign");
        let mut silent = three();
        silent[1].silent_for = Some(Duration::from_secs(1));
        silent[0].silent_for = None;
        assert_eq!(next(&silent, None), Some(4), "the only one that responds");
        let mut behind = three();
        behind[1].behind = 1;
        assert_eq!(next(&behind, None), Some(2));
        let mut unwell = three();
        (unwell[0].keeps_up, unwell[1].is_on_probation) = (false, true);
        assert_eq!(next(&unwell, None), Some(4));
        assert_eq!(next(&unwell[1..2], None), Some(3), "there is no other");
        assert_eq!(next(&[], None), None);
    }

    #[test]
    fn successor_is_in_a_drained_zone_only_as_a_last_resort() {
        assert_eq!(next(&three(), Some("b")), Some(2));
        let mut sealed = three();
        sealed[0].is_sealed = true;
        assert_eq!(next(&sealed, Some("b")), Some(3));
    }

    #[test]
    fn leadership_moves_only_to_a_ready_node() {
        let in_b = |candidates: &[Candidate]| ready(candidates, |zone| zone.as_str() == "b");
        assert_eq!(in_b(&three()), Some(3));
        for spoil in [
            |c: &mut Candidate| c.is_sealed = true,
            |c: &mut Candidate| c.is_on_probation = true,
            |c: &mut Candidate| c.keeps_up = false,
            |c: &mut Candidate| c.behind = LAG_MAX + 1,
            |c: &mut Candidate| c.silent_for = None,
            |c: &mut Candidate| c.silent_for = Some(SILENCE_MAX + TICK),
        ] {
            let mut candidates = three();
            spoil(&mut candidates[1]);
            assert_eq!(in_b(&candidates), Some(4));
            spoil(&mut candidates[2]);
            assert_eq!(in_b(&candidates), None);
        }
    }

    #[test]
    fn sealed_leader_falls_back_to_a_drained_zone_and_then_to_a_node_on_probation() {
        let leadership = Leadership { preferred: None, drained: Some(zone("a")) };
        let mut candidates = three();
        candidates[1].is_on_probation = true;
        for (best, position) in [(4, 2), (2, 0), (3, 1)] {
            assert_eq!(unsealed_successor(&candidates, &leadership), Some(best));
            candidates[position].is_sealed = true;
        }
        assert_eq!(unsealed_successor(&candidates, &leadership), None);
    }

    /// Polls a [`FailBack`] on every tick.
    struct Driver {
        fail_back: FailBack,
        now: Instant,
    }

    impl Driver {
        fn new() -> Self {
            Self { fail_back: FailBack::new(FIRST), now: Instant::now() }
        }

        fn poll(&mut self, leader: Option<&str>, is_ready: bool) -> bool {
            let (preferred, leader) = (zone("a"), leader.map(zone));
            self.now += TICK;
            let observation =
                Observation { preferred: Some(&preferred), leader_zone: leader.as_ref(), is_ready };
            self.fail_back.poll(observation, self.now)
        }

        /// Polls for `lasts`, or until a fail-back is due. Returns whether it is, and after how
        /// long.
        fn run(
            &mut self,
            leader: Option<&str>,
            is_ready: bool,
            lasts: Duration,
        ) -> (bool, Duration) {
            let began = self.now;
            while self.now - began < lasts {
                if self.poll(leader, is_ready) {
                    return (true, self.now - began);
                }
            }
            (false, lasts)
        }

        /// Polls with a leader in the other zone until a fail-back is due, and returns the seconds
        /// that took.
        fn away(&mut self) -> u64 {
            let (is_due, after) = self.run(Some("b"), true, 2 * DELAY_MAX);
            assert!(is_due);
            after.as_secs()
        }
    }

    #[test]
    fn leadership_fails_back_after_the_delay_and_not_before() {
        let mut driver = Driver::new();
        assert!(!driver.run(Some("b"), true, FIRST - TICK).0);
        // One unstable poll restarts the delay.
        assert!(!driver.poll(Some("b"), false));
        assert!(!driver.run(Some("b"), true, FIRST).0);
        assert!(driver.poll(Some("b"), true));
    }

    #[test]
    fn leadership_stays_in_the_preferred_zone_or_without_one() {
        assert!(!Driver::new().run(Some("a"), true, 3 * FIRST).0);
        assert!(!Driver::new().run(None, true, 3 * FIRST).0);
        let (mut fail_back, now, b) = (FailBack::new(FIRST), Instant::now(), zone("b"));
        for ticks in 0..2_000 {
            let observation =
                Observation { preferred: None, leader_zone: Some(&b), is_ready: true };
            assert!(!fail_back.poll(observation, now + TICK * ticks));
        }
    }

    #[test]
    fn fail_back_that_does_not_last_doubles_the_delay_up_to_a_limit() {
        let mut driver = Driver::new();
        let mut waits = Vec::new();
        for _ in 0..7 {
            waits.push(driver.away());
            driver.run(Some("a"), true, Duration::from_secs(5));
        }
        assert_eq!(waits, [30, 60, 120, 240, 480, 600, 600]);
        // Leadership stays this time, which resets the delay.
        driver.run(Some("a"), true, DELAY_MAX);
        assert_eq!(driver.away(), 30);
    }

    #[test]
    fn starting_in_the_preferred_zone_is_not_a_fail_back() {
        let mut driver = Driver::new();
        driver.run(Some("a"), true, Duration::from_secs(5));
        assert_eq!(driver.away(), 30);
    }

    #[test]
    fn election_within_the_preferred_zone_keeps_the_delay() {
        let mut driver = Driver::new();
        assert_eq!(driver.away(), 30);
        driver.run(Some("a"), true, Duration::from_secs(5));
        driver.run(None, true, Duration::from_secs(5));
        driver.run(Some("a"), true, DELAY_MAX);
        assert_eq!(driver.away(), 30);
    }

    #[test]
    fn failed_transfer_doubles_the_delay_and_a_new_preferred_zone_resets_it() {
        let mut driver = Driver::new();
        assert_eq!(driver.away(), 30);
        driver.fail_back.failed();
        assert_eq!(driver.away(), 60);
        let (c, b) = (zone("c"), zone("b"));
        let observation =
            Observation { preferred: Some(&c), leader_zone: Some(&b), is_ready: true };
        assert!(!driver.fail_back.poll(observation, driver.now));
        assert_eq!(driver.fail_back.delay, FIRST);
    }

    #[test]
    fn pause_of_the_leader_does_not_count_toward_the_delay() {
        let mut driver = Driver::new();
        assert!(!driver.poll(Some("b"), true));
        driver.now += 2 * FIRST;
        assert!(!driver.poll(Some("b"), true));
        assert_eq!(driver.away(), 30);
    }
}
