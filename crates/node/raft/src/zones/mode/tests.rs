use super::*;
use crate::timing::{SYNC_LEASE, Timing};
use crate::zones::Progress;
use crate::zones::testing::view;

const FIRST_RESPONSE_MAX: Duration = Timing::DEFAULT.first_response;
const FIRST_RESPONSE_AFTER_TRANSFER_MAX: Duration = Timing::DEFAULT.first_response_after_transfer;
const TICK: Duration = Duration::from_millis(25);

impl ModeMonitor {
    /// Polls for a zone without earlier failures.
    fn check(&mut self, view: &View, mode: &Mode, now: Instant) -> Option<Change> {
        self.poll(view, mode, &Probation::<()>::of_zone(), now)
    }
}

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
    voters.for_each(|voter| (voter.silent_for, voter.progress) = (silence, Progress::Lagging));
    view
}

/// Polls on every tick for `lasts`, and returns the first change.
fn watched(view: &View, mode: &Mode, lasts: Duration) -> Option<Mode> {
    let (mut monitor, began) = (ModeMonitor::default(), Instant::now());
    let ticks = (0..).map(|n| TICK * n).take_while(|passed| *passed <= lasts);
    let mut changes = ticks.filter_map(|passed| monitor.check(view, mode, began + passed));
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
    assert_eq!(monitor.check(&gone, &degraded("b"), now), None);
    assert_eq!(monitor.check(&gone, &degraded("b"), now + 2 * PAUSE_MIN), None);
}

#[test]
fn zone_that_responds_but_stays_behind_is_marked_unavailable() {
    let mut view = view([100; 4]);
    view.others[1].progress = Progress::LeftOut;
    assert_eq!(at_once(&view, &Mode::Sync), None);
    view.others[2].progress = Progress::LeftOut;
    assert_eq!(at_once(&view, &Mode::Sync), Some(degraded("b")));
    assert_eq!(watched(&view, &degraded("b"), 2 * STEADY_MIN), None);
}

#[test]
fn zone_that_relapsed_stays_unavailable_during_its_probation() {
    let (mut probation, began) = (Probation::<()>::of_zone(), Instant::now());
    probation.failed(began);
    probation.returned(true, began);
    probation.failed(began);
    let (mut monitor, view, mode) = (ModeMonitor::default(), view([100; 4]), degraded("b"));
    let mut is_due = |passed| monitor.poll(&view, &mode, &probation, began + passed).is_some();
    let due = (0..).map(|n| TICK * n).find(|passed| is_due(*passed));
    assert_eq!(due, Some(Duration::from_secs(8)));
}

#[test]
fn zones_get_time_to_respond_after_the_quorum_was_lost() {
    let gone = silent(view([100; 4]), "b", Some(5 * SILENCE_MAX));
    let (mut monitor, now) = (ModeMonitor::default(), Instant::now());
    let stalled = View { has_lost_quorum: true, ..gone.clone() };
    assert_eq!(monitor.check(&stalled, &Mode::Sync, now), None);
    assert_eq!(monitor.check(&gone, &Mode::Sync, now + TICK), None);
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
    behind.others.iter_mut().for_each(|voter| voter.progress = Progress::Lagging);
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
            assert_eq!(monitor.check(&view, &mode, now), None, "round {round}");
            now += TICK;
        }
        assert_eq!(monitor.check(&behind, &mode, now), None);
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
    assert_eq!(monitor.check(&unread, &Mode::Sync, now), None);
    let stood_still = PAUSE_MIN - TICK;
    unread.led_for += stood_still;
    assert_eq!(monitor.check(&unread, &Mode::Sync, now + stood_still), None);
    let read = view([100; 4]);
    assert_eq!(monitor.check(&read, &Mode::Sync, now + stood_still + TICK), None);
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
    assert_eq!(monitor.check(&heard, &mode, now), None);
    let woken = now + 5 * SILENCE_MAX;
    assert_eq!(monitor.check(&gone, &mode, woken), None);
    let mut later = woken;
    while later < woken + SILENCE_MAX {
        assert_eq!(monitor.check(&gone, &mode, later), None);
        later += TICK;
    }
    assert!(monitor.check(&gone, &mode, later).is_some());
}
