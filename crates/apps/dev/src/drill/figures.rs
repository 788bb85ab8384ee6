//! The objectives of docs/internals/benchmarks.md, "Zone loss", each with the figure that a drill
//! measured.

use twinkeep_client::v1::ReplicationMode;
use twinkeep_core::timing::TimingProfile;
use twinkeep_report::{Report, Target};

use super::keys::Disabled;
use super::timeline::Timeline;
use crate::cluster::load::{ms, percentile_ms};

/// 99.9 % of the calls of the event, in milliseconds.
const CALLS_P999_MS: f64 = 60.0;
/// Longest time without control writes when the leader's zone is lost, and when the other one is,
/// in milliseconds.
const LEADER_MAX_MS: f64 = 1000.0;
const OTHER_MAX_MS: f64 = 1100.0;
/// The same for either zone with the wide-area timing profile.
const WIDE_AREA_MAX_MS: f64 = 4000.0;
/// 99 % of the disables, healthy, in milliseconds.
const DISABLE_P99_MS: f64 = 50.0;

/// A figure with a target, under a name that is short enough for the chart.
pub(super) struct Objective {
    pub(super) short: &'static str,
    pub(super) name: &'static str,
    pub(super) value: f64,
    pub(super) unit: &'static str,
    pub(super) at_most: f64,
}

/// Compares the measurements with the objectives.
pub(super) fn objectives(timeline: &Timeline, lost: usize, disabled: &Disabled) -> Vec<Objective> {
    let failed = timeline.calls.iter().filter(|call| call.failed.is_some()).count();
    let event = timeline.event().map(|call| Some(call.took));
    let again = timeline.first_write_after().map_or(f64::NAN, |at| ms(timeline.since_loss(at)));
    let (first_write_after, again_max) = match timeline.led_there {
        true => ("control writes again after the leader's zone was lost", LEADER_MAX_MS),
        false => ("control writes again after the other zone was lost", OTHER_MAX_MS),
    };
    let again_max = match timeline.timing_profile {
        TimingProfile::Default => again_max,
        TimingProfile::WideArea => WIDE_AREA_MAX_MS,
    };
    let disable = percentile_ms(disabled.took.iter().copied(), 990);
    let objective =
        |short, name, value, unit, at_most| Objective { short, name, value, unit, at_most };
    vec![
        objective("crypto calls failed", "crypto calls failed", count(failed), "calls", 0.0),
        objective(
            "p99.9, 2 s after the loss",
            "p99.9 of the calls in the 2 s after the loss",
            percentile_ms(event, 999),
            "ms",
            CALLS_P999_MS,
        ),
        objective("control writes again", first_write_after, again, "ms", again_max),
        objective("acknowledged keys lost", "acknowledged keys lost", count(lost), "keys", 0.0),
        objective(
            "disable everywhere, p99",
            "disable effective everywhere, healthy, p99",
            disable,
            "ms",
            DISABLE_P99_MS,
        ),
        objective(
            "used after a disable",
            "calls answered with a key after its disable was",
            count(disabled.used_after),
            "calls",
            0.0,
        ),
    ]
}

/// Builds the report: the objectives first, then the figures without a target.
pub(super) fn report(timeline: &Timeline, objectives: &[Objective], disabled: &Disabled) -> Report {
    let mut report = Report::new();
    for objective in objectives {
        let Objective { name, value, unit, at_most, .. } = objective;
        report.add(*name, *value, unit, Target::AtMost(*at_most));
    }
    let mut shown = |name: &str, value, unit| report.add(name, value, unit, Target::None);
    let (lost, _) = timeline.lost;
    let since = |at, from| ms(timeline.since_loss(at) - timeline.since_loss(from));
    shown("crypto calls", count(timeline.calls.len()), "calls");
    let before =
        timeline.calls.iter().filter(|call| call.ended() < lost).map(|call| Some(call.took));
    shown("p99 of the calls before the loss", percentile_ms(before, 990), "ms");
    let all = timeline.calls.iter().map(|call| Some(call.took));
    shown("p99.9 of all calls, the zone's return among them", percentile_ms(all, 999), "ms");
    if let Some((at, _)) = timeline.new_leader() {
        shown("another node leads, after", since(at, lost), "ms");
    }
    if let Some(at) = timeline.reached(ReplicationMode::Degraded, lost) {
        shown("the zone is not counted on any more, after", since(at, lost), "ms");
    }
    if let Some(at) = timeline.in_sync() {
        shown("the zone is counted on again, after its return", since(at, timeline.back), "ms");
    }
    let created = timeline.writes.iter().filter(|write| write.created.is_ok()).count();
    shown("keys acknowledged", count(created), "keys");
    shown("control writes failed", count(timeline.writes.len() - created), "keys");
    shown("keys disabled one by one", count(disabled.took.len()), "keys");
    report
}

#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
fn count(number: usize) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::timeline::tests::timeline;
    use super::*;

    fn disabled(took_ms: &[u64]) -> Disabled {
        let took = took_ms.iter().map(|ms| Some(Duration::from_millis(*ms))).collect();
        Disabled { took, used_after: 0 }
    }

    fn holds(timeline: &Timeline, lost: usize, disabled: &Disabled) -> Vec<bool> {
        let objectives = objectives(timeline, lost, disabled);
        let report = report(timeline, &objectives, disabled);
        report.figures().iter().take(objectives.len()).map(|figure| figure.holds()).collect()
    }

    #[test]
    fn each_objective_is_missed_by_its_own_figure() {
        let quick = disabled(&[5; 100]);
        assert_eq!(holds(&timeline(), 0, &quick), [true; 6]);
        let missed = |timeline: &Timeline, lost, disabled: &Disabled| {
            let holds = holds(timeline, lost, disabled);
            assert_eq!(holds.iter().filter(|holds| !**holds).count(), 1, "{holds:?}");
            holds.iter().position(|holds| !holds)
        };
        let mut failing = timeline();
        failing.calls[40].failed = Some("no node".to_owned());
        assert_eq!(missed(&failing, 0, &quick), Some(0));
        let mut slow = timeline();
        for call in &mut slow.calls[3000..3003] {
            call.took = Duration::from_millis(61);
        }
        assert_eq!(missed(&slow, 0, &quick), Some(1));
        let mut stuck = timeline();
        stuck.writes.retain(|write| write.ended < stuck.lost.0);
        assert_eq!(missed(&stuck, 0, &quick), Some(2));
        assert_eq!(missed(&timeline(), 1, &quick), Some(3));
        assert_eq!(missed(&timeline(), 0, &disabled(&[60, 5, 5])), Some(4));
        let pending = Disabled { took: vec![None], used_after: 0 };
        assert_eq!(missed(&timeline(), 0, &pending), Some(4));
        let used = Disabled { used_after: 1, ..disabled(&[5]) };
        assert_eq!(missed(&timeline(), 0, &used), Some(5));
    }

    #[test]
    fn write_target_follows_the_timing_profile() {
        let targets = |timing_profile| {
            [true, false].map(|led_there| {
                let timeline = Timeline { led_there, timing_profile, ..timeline() };
                objectives(&timeline, 0, &disabled(&[5]))[2].at_most.to_string()
            })
        };
        assert_eq!(targets(TimingProfile::Default), ["1000", "1100"]);
        assert_eq!(targets(TimingProfile::WideArea), ["4000", "4000"]);
    }

    #[test]
    fn no_disables_at_all_are_a_miss() {
        assert!(!holds(&timeline(), 0, &disabled(&[]))[4]);
    }
}
