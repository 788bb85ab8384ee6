//! Decides when the replication mode changes: a zone falls silent, responds again, or has caught
//! up.

use std::time::Duration;

use tokio::time::Instant;
use twinkeep_core::name::ZoneName;
use twinkeep_core::replication::Mode;

use super::{SILENCE_MAX, View};

/// Entries that a returning zone may lack and still become required.
const LAG_MAX: u64 = 1_000;
/// How long a returning zone must keep up before it is required again.
const STEADY_MIN: Duration = Duration::from_secs(2);
/// A gap between two polls that means this process was paused. The voters' silence then proves
/// nothing.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// The most that one gap between polls counts toward the wait for first responses: a paused process
/// has not read the responses that arrived meanwhile.
const GAP_MAX: Duration = Duration::from_millis(30);

/// Monitors the zones for the duration of one leadership.
#[derive(Debug, Default)]
pub(crate) struct ModeMonitor {
    /// Since when the returning zone keeps up.
    steady_since: Option<Instant>,
    last_poll: Option<Instant>,
    /// How long this leader has been awake and waiting.
    awake_for: Duration,
    /// When this process was last found to have been paused.
    paused_at: Option<Instant>,
}

/// A mode change that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    /// The mode.
    pub(crate) to: Mode,
    /// Why, for the operator.
    pub(crate) why: &'static str,
}

impl ModeMonitor {
    /// Returns the mode change that is due, if any.
    pub(crate) fn poll(&mut self, view: &View, mode: &Mode, now: Instant) -> Option<Change> {
        let gap = self.last_poll.map_or(view.led_for, |last| now - last);
        self.awake_for += gap.min(GAP_MAX);
        let view = &View { led_for: view.led_for.min(self.awake_for), ..view.clone() };
        self.note_pause(now);
        let lost = view.other_zones().into_iter().find(|zone| self.is_silent(view, zone, now));
        let steady = match mode {
            Mode::Recovering { zone, target } if lost.is_none() => keeps_up(view, zone, *target),
            _ => false,
        };
        let since = *self.steady_since.get_or_insert(now);
        if !steady {
            self.steady_since = None;
        }
        match (mode, lost) {
            (Mode::Degraded { zone }, Some(lost)) if zone == lost => None,
            (_, Some(lost)) => {
                let to = Mode::Degraded { zone: lost.clone() };
                Some(Change { to, why: "no voter of the zone responds" })
            }
            (Mode::Sync, None) => None,
            // A zone that is merely not known to be silent has not responded.
            (Mode::Degraded { zone }, None) if !is_back(view, zone) => None,
            (Mode::Degraded { zone }, None) => {
                let to = Mode::Recovering { zone: zone.clone(), target: view.last_index };
                Some(Change { to, why: "the zone responds again" })
            }
            (Mode::Recovering { .. }, None) => (steady && now - since >= STEADY_MIN)
                .then_some(Change { to: Mode::Sync, why: "the zone has caught up" }),
        }
    }

    /// Forgets the last poll, so that time spent on other work does not count as a pause.
    pub(crate) fn reset_poll_time(&mut self) {
        self.last_poll = None;
    }

    /// Detects a pause of this process, after which every voter would appear silent for the length
    /// of the pause.
    fn note_pause(&mut self, now: Instant) {
        let last = self.last_poll.replace(now);
        if last.is_some_and(|last| now - last >= PAUSE_MIN) {
            self.paused_at = Some(now);
        }
    }

    fn is_silent(&self, view: &View, zone: &ZoneName, now: Instant) -> bool {
        let was_paused = self.paused_at.is_some_and(|at| now - at < SILENCE_MAX);
        !was_paused && !view.is_heard(zone)
    }
}

/// Returns whether an unavailable zone responds again, or has no voting data node left.
fn is_back(view: &View, zone: &ZoneName) -> bool {
    *zone == view.own_zone || view.data_in(zone).next().is_none() || view.has_responded(zone)
}

/// Returns whether a returning zone has nearly caught up. A zone without voting data nodes has
/// nothing to catch up with.
fn keeps_up(view: &View, zone: &ZoneName, target: u64) -> bool {
    if *zone != view.own_zone && view.data_in(zone).next().is_none() {
        return true;
    }
    let held = view.held_in(zone);
    held >= Some(target) && held.is_some_and(|held| held + LAG_MAX >= view.last_index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing::{SYNC_LEASE, Timing};
    use crate::zones::testing::view;

    const FIRST_RESPONSE_MAX: Duration = Timing::DEFAULT.first_response;
    const FIRST_RESPONSE_AFTER_TRANSFER_MAX: Duration =
        Timing::DEFAULT.first_response_after_transfer;
    const TICK: Duration = Duration::from_millis(25);

    fn zone(name: &str) -> ZoneName {
        name.parse().unwrap()
    }

    fn degraded(name: &str) -> Mode {
        Mode::Degraded { zone: zone(name) }
    }

    fn recovering(name: &str, target: u64) -> Mode {
        Mode::Recovering { zone: zone(name), target }
    }

    fn silent(mut view: View, name: &str, silence: Option<Duration>) -> View {
        let voters = view.others.iter_mut().filter(|voter| voter.zone == zone(name));
        voters.for_each(|voter| voter.silent_for = silence);
        view
    }

    /// Polls on every tick for `lasts`, and returns the first change.
    fn watched(view: &View, mode: &Mode, lasts: Duration) -> Option<Mode> {
        let (mut monitor, began) = (ModeMonitor::default(), Instant::now());
        let ticks = (0..).map(|n| TICK * n).take_while(|passed| *passed <= lasts);
        let mut changes = ticks.filter_map(|passed| monitor.poll(view, mode, began + passed));
        changes.next().map(|change| change.to)
    }

    fn at_once(view: &View, mode: &Mode) -> Option<Mode> {
        watched(view, mode, Duration::ZERO)
    }

    #[test]
    fn zone_is_marked_unavailable_after_a_second_of_silence_and_not_before() {
        let just_before = silent(view([100; 4]), "b", Some(SILENCE_MAX - TICK));
        assert_eq!(at_once(&just_before, &Mode::Sync), None);
        let gone = silent(view([100; 4]), "b", Some(SILENCE_MAX));
        assert_eq!(at_once(&gone, &Mode::Sync), Some(degraded("b")));
        assert_eq!(at_once(&gone, &degraded("b")), None);
    }

    #[test]
    fn unavailable_zone_is_not_back_before_it_has_responded() {
        let mut unheard = silent(view([100; 4]), "b", None);
        unheard.led_for = Duration::ZERO;
        assert_eq!(watched(&unheard, &degraded("b"), FIRST_RESPONSE_MAX), None);
        // A leader that was paused knows nothing either.
        let gone = silent(view([100; 4]), "b", Some(5 * SILENCE_MAX));
        let (mut monitor, now) = (ModeMonitor::default(), Instant::now());
        assert_eq!(monitor.poll(&gone, &degraded("b"), now), None);
        assert_eq!(monitor.poll(&gone, &degraded("b"), now + 2 * PAUSE_MIN), None);
    }

    #[test]
    fn one_responding_voter_keeps_its_zone_available() {
        let mut view = silent(view([100; 4]), "b", Some(SILENCE_MAX));
        view.others[2].silent_for = Some(TICK);
        assert_eq!(at_once(&view, &Mode::Sync), None);
    }

    #[test]
    fn witness_is_no_zone() {
        let view = silent(view([100; 4]), "w", Some(SILENCE_MAX));
        assert_eq!(at_once(&view, &Mode::Sync), None);
    }

    #[test]
    fn new_leader_marks_a_zone_unavailable_that_never_responds() {
        let mut view = silent(view([100; 4]), "b", None);
        view.led_for = FIRST_RESPONSE_MAX - TICK;
        assert_eq!(at_once(&view, &Mode::Sync), None);
        view.led_for = FIRST_RESPONSE_MAX;
        assert_eq!(watched(&view, &Mode::Sync, FIRST_RESPONSE_MAX), Some(degraded("b")));
    }

    #[test]
    fn leader_elected_by_transfer_waits_for_its_predecessors_leases() {
        let mut view = silent(view([100; 4]), "b", None);
        view.first_response_timeout = FIRST_RESPONSE_AFTER_TRANSFER_MAX;
        view.led_for = FIRST_RESPONSE_AFTER_TRANSFER_MAX - TICK;
        assert!(FIRST_RESPONSE_AFTER_TRANSFER_MAX > SYNC_LEASE);
        assert_eq!(at_once(&view, &Mode::Sync), None);
        view.led_for = FIRST_RESPONSE_AFTER_TRANSFER_MAX;
        let first_response_timeout = FIRST_RESPONSE_AFTER_TRANSFER_MAX;
        assert_eq!(watched(&view, &Mode::Sync, first_response_timeout), Some(degraded("b")));
    }

    #[test]
    fn leases_expire_before_a_silent_zone_is_marked_unavailable() {
        // A lease is granted at most one lease after the last response, and lasts one more.
        assert!(SYNC_LEASE + SYNC_LEASE < SILENCE_MAX);
    }

    #[test]
    fn returning_zone_catches_up_and_keeps_up_before_it_is_required() {
        let view = view([100; 4]);
        assert_eq!(at_once(&view, &degraded("b")), Some(recovering("b", 100)));
        let mode = recovering("b", 100);
        assert_eq!(watched(&view, &mode, STEADY_MIN - TICK), None);
        assert_eq!(watched(&view, &mode, STEADY_MIN), Some(Mode::Sync));
        let mut behind = view.clone();
        (behind.others[1].matched, behind.others[2].matched) = (Some(99), Some(10));
        assert_eq!(watched(&behind, &mode, 2 * STEADY_MIN), None);
        behind.others[2].matched = Some(100);
        behind.last_index = 100 + LAG_MAX + 1;
        assert_eq!(watched(&behind, &mode, 2 * STEADY_MIN), None);
    }

    #[test]
    fn zone_that_falls_behind_restarts_its_wait() {
        let (view, mode) = (view([100; 4]), recovering("b", 100));
        let mut behind = view.clone();
        behind.others.iter_mut().for_each(|voter| voter.matched = Some(1));
        let (mut monitor, mut now) = (ModeMonitor::default(), Instant::now());
        for round in 0..3 {
            for _ in 0..79 {
                assert_eq!(monitor.poll(&view, &mode, now), None, "round {round}");
                now += TICK;
            }
            assert_eq!(monitor.poll(&behind, &mode, now), None);
            now += TICK;
        }
    }

    #[test]
    fn either_zone_may_be_lost_while_one_returns() {
        let mode = recovering("b", 100);
        let again = silent(view([100; 4]), "b", Some(SILENCE_MAX));
        assert_eq!(at_once(&again, &mode), Some(degraded("b")));
        let mut from_b = again;
        from_b.own_zone = zone("c");
        assert_eq!(at_once(&from_b, &recovering("c", 1)), Some(degraded("b")));
    }

    #[test]
    fn new_leader_that_was_paused_reads_the_responses_first() {
        let mut unread = silent(view([100; 4]), "b", None);
        let (mut monitor, now) = (ModeMonitor::default(), Instant::now());
        unread.led_for = Duration::from_millis(1);
        assert_eq!(monitor.poll(&unread, &Mode::Sync, now), None);
        let stood_still = PAUSE_MIN - TICK;
        unread.led_for += stood_still;
        assert_eq!(monitor.poll(&unread, &Mode::Sync, now + stood_still), None);
        let read = view([100; 4]);
        assert_eq!(monitor.poll(&read, &Mode::Sync, now + stood_still + TICK), None);
    }

    #[test]
    fn leader_in_the_unavailable_zone_counts_it_as_back() {
        let mut view = view([100; 4]);
        view.own_zone = zone("b");
        view.others[0].zone = zone("a");
        assert_eq!(at_once(&view, &degraded("b")), Some(recovering("b", 100)));
        assert_eq!(watched(&view, &recovering("b", 100), STEADY_MIN), Some(Mode::Sync));
    }

    #[test]
    fn zone_whose_voters_were_all_removed_is_waited_for_no_more() {
        let mut view = view([100; 4]);
        view.others.retain(|voter| voter.zone != zone("b"));
        assert_eq!(at_once(&view, &degraded("b")), Some(recovering("b", 100)));
        assert_eq!(watched(&view, &recovering("b", 100), STEADY_MIN), Some(Mode::Sync));
    }

    #[test]
    fn leader_does_not_mistake_its_own_pause_for_silence() {
        let (heard, mode) = (view([100; 4]), Mode::Sync);
        let gone = silent(view([100; 4]), "b", Some(5 * SILENCE_MAX));
        let (mut monitor, now) = (ModeMonitor::default(), Instant::now());
        assert_eq!(monitor.poll(&heard, &mode, now), None);
        let woken = now + 5 * SILENCE_MAX;
        assert_eq!(monitor.poll(&gone, &mode, woken), None);
        let mut later = woken;
        while later < woken + SILENCE_MAX {
            assert_eq!(monitor.poll(&gone, &mode, later), None);
            later += TICK;
        }
        assert!(monitor.poll(&gone, &mode, later).is_some());
    }
}
