//! What all runs together say: the figures of the report.

use twinkeep_report::{Report, Target};
use twinkeep_tests::writes::WriteKind;

use super::deployment::LEASE_MS;
use super::faults::PartialFault;
use super::load::latencies::Latencies;
use super::records::{
    Calls, DisableRun, EtcdRun, Kind, LossRun, Outcome, PartialRun, Record, RollingRun, Writes,
};
use crate::ledger::Ledger;

/// Longest time without control writes after the leader's zone is lost, in milliseconds: half of
/// the losses, and nearly all.
const LEADER_P50_MS: f64 = 550.0;
const LEADER_P99_MS: f64 = 1000.0;
/// The longest write pause after a fault of the other zone, its link or the witness.
const OTHER_MAX_MS: f64 = 350.0;
/// The same after a fault of the leader's disk.
const LEADER_DISK_MAX_MS: f64 = 1000.0;
/// 99.9 % of the crypto calls that are sent during an event.
const CALLS_P999_MS: f64 = 60.0;
/// From here on a standstill of the disk is told with a run: calls wait for it.
const DISK_STALL_MS: f64 = 50.0;
/// Longest time without control writes when a node is restarted, in milliseconds.
const GAP_MAX_MS: f64 = 50.0;
/// Longest wait of any kind of write when a node is restarted, in milliseconds.
const WAIT_MAX_MS: f64 = 100.0;

/// Adds up all runs.
pub(crate) fn report(ledger: &Ledger<Record>) -> Report {
    let mut report = Report::new();
    for kind in Kind::LOSSES {
        losses(&mut report, kind, &results(ledger, kind, Outcome::loss));
    }
    rolling(&mut report, &results(ledger, Kind::Rolling, Outcome::rolling));
    disable(&mut report, &results(ledger, Kind::Disable, Outcome::disable));
    for kind in [Kind::EtcdDefault, Kind::EtcdTuned] {
        etcd(&mut report, kind, &results(ledger, kind, Outcome::etcd));
    }
    for kind in Kind::partial() {
        partial(&mut report, kind, &results(ledger, kind, Outcome::partial));
    }
    let is_broken = |record: &&Record| matches!(record.result, Outcome::Broken(_));
    let broken = ledger.records().iter().filter(is_broken).count();
    report.add("runs that could not be finished", count(broken), "runs", Target::AtMost(0.0));
    report
}

fn results<R>(ledger: &Ledger<Record>, kind: Kind, of: fn(&Outcome) -> Option<&R>) -> Vec<&R> {
    let records = ledger.records().iter().filter(|record| record.kind == kind);
    records.filter_map(|record| of(&record.result)).collect()
}

fn losses(report: &mut Report, kind: Kind, runs: &[&LossRun]) {
    if runs.is_empty() {
        return;
    }
    report.add(format!("{kind}: runs"), count(runs.len()), "runs", Target::None);
    let again = Sorted::of(runs.iter().map(|run| run.writes_again_ms));
    let sent_after = Sorted::of(runs.iter().map(|run| run.sent_after_ms));
    let (p50, p99, max) = match kind {
        Kind::OtherKilled | Kind::OtherSilent => (None, None, Some(OTHER_MAX_MS)),
        Kind::WitnessNewest => (None, Some(LEADER_P99_MS), None),
        Kind::LeaderKilled
        | Kind::LeaderSilent
        | Kind::Rolling
        | Kind::Disable
        | Kind::EtcdDefault
        | Kind::EtcdTuned
        | Kind::Partial(_)
        | Kind::EtcdPartial(_) => (Some(LEADER_P50_MS), Some(LEADER_P99_MS), None),
    };
    times(report, &format!("{kind}: control writes again"), &again, [p50, p99, None, max]);
    let what = format!("{kind}: a write sent after it is acknowledged");
    times(report, &what, &sent_after, [None, p99, None, max]);
    for write in WriteKind::ALL {
        let resumed = runs.iter().flat_map(|run| &run.resumed).filter(|one| one.kind == write);
        let took = Sorted::of(resumed.map(|one| one.took_ms.clone().ok()));
        let what = format!("{kind}: {write} acknowledged");
        let target = Target::AtMost(write.resume_target_ms(LEASE_MS));
        report.add(format!("{what}, p50"), took.at(500), "ms", Target::None);
        report.add(format!("{what}, max"), took.at(1000), "ms", target);
    }
    calls(report, &kind.to_string(), runs.iter().map(|run| &run.calls));
    writes(report, kind, runs.iter().map(|run| &run.writes));
    let taken = Sorted::of(runs.iter().map(|run| Some(100.0 * (run.steal + run.foreign))));
    let name = format!("{kind}: of the machine taken by others during events, median");
    report.add(name, taken.at(500), "%", Target::None);
    disk(report, kind, runs.iter().map(|run| run.disk_still_ms));
}

fn rolling(report: &mut Report, runs: &[&RollingRun]) {
    if runs.is_empty() {
        return;
    }
    let kind = Kind::Rolling;
    report.add(format!("{kind}: of five nodes"), count(runs.len()), "runs", Target::None);
    let restarts = || runs.iter().flat_map(|run| &run.restarts);
    let gap_max = [None, None, None, Some(GAP_MAX_MS)];
    let led = Sorted::of(restarts().filter(|r| r.led).map(|r| Some(r.stop_gap_ms)));
    times(report, &format!("{kind}: write gap, the leader stops"), &led, gap_max);
    let followed = Sorted::of(restarts().filter(|r| !r.led).map(|r| Some(r.stop_gap_ms)));
    times(report, &format!("{kind}: write gap, another node stops"), &followed, gap_max);
    let returned = Sorted::of(restarts().map(|r| Some(r.return_gap_ms)));
    times(report, &format!("{kind}: write gap, a node returns"), &returned, gap_max);
    // Nobody can write while the disk of all five nodes does nothing; what comes on top is ours.
    let own = [
        (
            "the leader stops",
            Sorted::of(restarts().filter(|r| r.led).map(|r| Some(r.own_stop_gap_ms()))),
        ),
        (
            "another node stops",
            Sorted::of(restarts().filter(|r| !r.led).map(|r| Some(r.own_stop_gap_ms()))),
        ),
        ("a node returns", Sorted::of(restarts().map(|r| Some(r.own_return_gap_ms())))),
    ];
    for (when, sorted) in own {
        let name = format!("{kind}: write gap, {when}, less the disk's own standstill, max");
        report.add(name, sorted.at(1000), "ms", Target::AtMost(GAP_MAX_MS));
    }
    for write in WriteKind::ALL {
        let waits = Sorted::of(restarts().map(|restart| restart.waits_ms.get(&write).copied()));
        let what = format!("{kind}: longest wait of {write}");
        report.add(format!("{what}, p50"), waits.at(500), "ms", Target::None);
        report.add(format!("{what}, max"), waits.at(1000), "ms", Target::AtMost(WAIT_MAX_MS));
    }
    let errors = count(runs.iter().map(|run| run.write_errors.len()).sum());
    report.add(format!("{kind}: failed writes of any kind"), errors, "calls", Target::AtMost(0.0));
    let usual = Sorted::of(runs.iter().map(|run| Some(run.usual_gap_ms)));
    let name = format!("{kind}: usual time between two writes");
    report.add(name, usual.at(500), "ms", Target::None);
    disk(report, kind, runs.iter().map(|run| run.disk_still_ms));
    calls(report, &kind.to_string(), runs.iter().map(|run| &run.calls));
    writes(report, kind, runs.iter().map(|run| &run.writes));
}

fn disable(report: &mut Report, runs: &[&DisableRun]) {
    if runs.is_empty() {
        return;
    }
    let kind = Kind::Disable;
    report.add(format!("{kind}: runs"), count(runs.len()), "runs", Target::None);
    let record_response = Sorted::of(runs.iter().map(|run| Some(run.answered_ms)));
    times(
        report,
        &format!("{kind}: disabled everywhere, from the cut on"),
        &record_response,
        [None; 4],
    );
    let sum = |of: fn(&DisableRun) -> usize| count(runs.iter().map(|run| of(run)).sum());
    let (before, after) = (sum(|run| run.used_while_cut_off), sum(|run| run.used_after.len()));
    report.add(format!("{kind}: uses there before the answer"), before, "calls", Target::None);
    let name = format!("{kind}: uses there that were sent after it");
    report.add(name, after, "calls", Target::AtMost(0.0));
    let refused = sum(|run| run.refused_after);
    report.add(format!("{kind}: refused there after it"), refused, "calls", Target::None);
}

fn etcd(report: &mut Report, kind: Kind, runs: &[&EtcdRun]) {
    if runs.is_empty() {
        return;
    }
    report.add(format!("{kind}: runs"), count(runs.len()), "runs", Target::None);
    let recoveries = Sorted::of(runs.iter().map(|run| run.recovery_ms));
    times(report, &format!("{kind}: leader killed, puts again"), &recoveries, [None; 4]);
}

fn partial(report: &mut Report, kind: Kind, runs: &[&PartialRun]) {
    if runs.is_empty() {
        return;
    }
    report.add(format!("{kind}: runs"), count(runs.len()), "runs", Target::None);
    let target = match kind {
        Kind::Partial(PartialFault::LeaderSyncHang | PartialFault::LeaderSyncSlow) => {
            Target::AtMost(LEADER_DISK_MAX_MS)
        }
        Kind::Partial(_) => Target::AtMost(OTHER_MAX_MS),
        _ => Target::None,
    };
    let pauses = Sorted::of(runs.iter().map(|run| run.pause_ms));
    report.add(format!("{kind}: write pause, p50"), pauses.at(500), "ms", Target::None);
    report.add(format!("{kind}: write pause, max"), pauses.at(1000), "ms", target);
    let late = Sorted::of(runs.iter().map(|run| run.late_write_ms));
    let name = format!("{kind}: write latency in the fault's second half, p50");
    report.add(name, late.at(500), "ms", Target::None);
    if matches!(kind, Kind::Partial(_)) {
        calls(report, &kind.to_string(), runs.iter().filter_map(|run| run.calls.as_ref()));
        writes(report, kind, runs.iter().filter_map(|run| run.writes.as_ref()));
    }
}

/// Adds a distribution of times with what its parts may be at most.
fn times(report: &mut Report, what: &str, sorted: &Sorted, limits: [Option<f64>; 4]) {
    let parts = [("p50", 500), ("p99", 990), ("p99.9", 999), ("max", 1000)];
    for ((part, per_mille), limit) in parts.into_iter().zip(limits) {
        let target = limit.map_or(Target::None, Target::AtMost);
        report.add(format!("{what}, {part}"), sorted.at(per_mille), "ms", target);
    }
}

fn disk(report: &mut Report, kind: Kind, still: impl Iterator<Item = Option<f64>>) {
    let still = Sorted::of(still.flatten().map(Some));
    let name = format!("{kind}: the disk stood still, longest");
    report.add(name, still.at(1000), "ms", Target::None);
}

fn calls<'a>(report: &mut Report, what: &str, runs: impl Iterator<Item = &'a Calls>) {
    let (mut sent, mut failed, mut during) = (0, 0, Latencies::default());
    for run in runs {
        sent += run.sent;
        failed += run.failures.len();
        during.merge(&run.during);
    }
    report.add(format!("{what}: crypto calls"), count(sent), "calls", Target::None);
    report.add(format!("{what}: of these failed"), count(failed), "calls", Target::AtMost(0.0));
    let what = format!("{what}: calls during the event");
    report.add(format!("{what}, p50"), during.percentile_ms(50.0), "ms", Target::None);
    report.add(format!("{what}, p99"), during.percentile_ms(99.0), "ms", Target::None);
    let p999 = during.percentile_ms(99.9);
    report.add(format!("{what}, p99.9"), p999, "ms", Target::AtMost(CALLS_P999_MS));
    report.add(format!("{what}, max"), during.max_ms(), "ms", Target::None);
}

fn writes<'a>(report: &mut Report, kind: Kind, runs: impl Iterator<Item = &'a Writes>) {
    let (mut acknowledged, mut failed, mut lost) = (0, 0, 0);
    for run in runs {
        acknowledged += run.acknowledged;
        failed += run.failures.len();
        lost += run.lost.len();
    }
    report.add(format!("{kind}: acknowledged writes"), count(acknowledged), "keys", Target::None);
    report.add(format!("{kind}: of these lost"), count(lost), "keys", Target::AtMost(0.0));
    // Planned work fails no call of any kind; after a loss that is promised of crypto calls.
    let target = if kind == Kind::Rolling { Target::AtMost(0.0) } else { Target::None };
    report.add(format!("{kind}: failed writes"), count(failed), "keys", target);
}

/// Times in order. One that never came is longer than all others.
struct Sorted(Vec<f64>);

impl Sorted {
    fn of(times: impl Iterator<Item = Option<f64>>) -> Self {
        let mut sorted: Vec<_> = times.map(|time| time.unwrap_or(f64::INFINITY)).collect();
        sorted.sort_unstable_by(f64::total_cmp);
        Self(sorted)
    }

    /// Returns the smallest time that so many in a thousand do not exceed; no number if there is
    /// none.
    fn at(&self, per_mille: usize) -> f64 {
        let rank = (per_mille * self.0.len()).div_ceil(1000).max(1);
        self.0.get(rank - 1).copied().filter(|time| time.is_finite()).unwrap_or(f64::NAN)
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
fn count(number: usize) -> f64 {
    number as f64
}

impl Outcome {
    fn loss(&self) -> Option<&LossRun> {
        match self {
            Self::Loss(run) => Some(run),
            _ => None,
        }
    }

    fn rolling(&self) -> Option<&RollingRun> {
        match self {
            Self::Rolling(run) => Some(run),
            _ => None,
        }
    }

    fn disable(&self) -> Option<&DisableRun> {
        match self {
            Self::Disable(run) => Some(run),
            _ => None,
        }
    }

    fn partial(&self) -> Option<&PartialRun> {
        match self {
            Self::Partial(run) => Some(run),
            _ => None,
        }
    }

    fn etcd(&self) -> Option<&EtcdRun> {
        match self {
            Self::Etcd(run) => Some(run),
            _ => None,
        }
    }
}

/// What a run says in the line that tells of its end.
pub(crate) fn summary_line(outcome: &Outcome) -> String {
    let again = |recovery: Option<f64>| {
        recovery.map_or_else(
            || "NO writes again".to_owned(),
            |ms| format!("writes again after {ms:.0} ms"),
        )
    };
    match outcome {
        Outcome::Loss(run) => format!(
            "{} led; {}; {} of {} calls failed, p99.9 {:.1} ms; {} of {} keys lost{}",
            run.leader,
            again(run.writes_again_ms),
            run.calls.failures.len(),
            run.calls.sent,
            run.calls.during.percentile_ms(99.9),
            run.writes.lost.len(),
            run.writes.acknowledged,
            disk_stall_note(run.disk_still_ms),
        ),
        Outcome::Rolling(run) => {
            let gaps = run.restarts.iter().map(|restart| {
                let led = if restart.led { "*" } else { "" };
                format!(
                    "{}{led} {:.0}/{:.0}",
                    restart.node, restart.stop_gap_ms, restart.return_gap_ms
                )
            });
            format!(
                "write gaps stopping/returning in ms: {}; {} of {} calls and {} writes failed{}",
                gaps.collect::<Vec<_>>().join(", "),
                run.calls.failures.len(),
                run.calls.sent,
                run.writes.failures.len(),
                disk_stall_note(run.disk_still_ms),
            )
        }
        Outcome::Disable(run) => format!(
            "{} led; zone {} cut off{}; disabled everywhere after {:.0} ms; used there {} times \
             before, {} after, refused {} times",
            run.leader,
            run.cut_off,
            run.stopped.as_ref().map_or_else(String::new, |node| format!(", {node} stopped")),
            run.answered_ms,
            run.used_while_cut_off,
            run.used_after.len(),
            run.refused_after,
        ),
        Outcome::Etcd(run) => format!("{} led; {}", run.leader, again(run.recovery_ms)),
        Outcome::Partial(run) => partial_line(run),
        Outcome::Broken(error) => format!("BROKEN: {error}"),
    }
}

fn partial_line(run: &PartialRun) -> String {
    let mut parts = vec![format!("{} led, then {}", run.leader, run.leader_after)];
    parts.push(match run.pause_ms {
        Some(ms) => format!("writes paused for {ms:.0} ms"),
        None => "writes did NOT resume".to_owned(),
    });
    parts.extend(run.late_write_ms.map(|ms| format!("later writes took {ms:.0} ms")));
    if let (Some(calls), Some(writes)) = (&run.calls, &run.writes) {
        parts.push(format!("{} of {} calls failed", calls.failures.len(), calls.sent));
        parts.push(format!("{} of {} keys lost", writes.lost.len(), writes.acknowledged));
    }
    parts.join("; ")
}

/// Says that the disk stood still, if it did for long enough to be noticed.
fn disk_stall_note(still_ms: Option<f64>) -> String {
    let noticed = still_ms.filter(|still| *still >= DISK_STALL_MS);
    noticed.map_or_else(String::new, |still| format!("; the disk stood still for {still:.0} ms"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_nearest_rank_and_missing_samples_are_not_finite() {
        let sorted = Sorted::of((1..=100_u32).rev().map(|n| Some(f64::from(n))));
        assert_eq!(sorted.at(500), 50.0);
        assert_eq!(sorted.at(990), 99.0);
        assert_eq!(sorted.at(999), 100.0);
        let one_missing = Sorted::of([Some(1.0), None].into_iter());
        assert_eq!(one_missing.at(500), 1.0);
        assert!(one_missing.at(990).is_nan() && Sorted::of(std::iter::empty()).at(500).is_nan());
    }

    #[test]
    fn loss_without_recovery_is_a_miss() {
        let mut report = Report::new();
        let sorted = Sorted::of([Some(500.0), None].into_iter());
        times(&mut report, "writes", &sorted, [Some(600.0), Some(1000.0), None, None]);
        let holds: Vec<_> = report.figures().iter().map(twinkeep_report::Figure::holds).collect();
        assert_eq!(holds, [true, false, true, true]);
    }
}
