//! Which runs there are, in which order, and how long those take that are left.

use std::time::Duration;

use super::records::{Kind, Outcome, Record};
use crate::ledger::Ledger;

/// The most runs of each partial failure, since a run takes about 15 s.
const PARTIAL_RUNS_MAX: u32 = 10;

/// A run that is to be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) kind: Kind,
    pub(crate) number: u32,
}

/// Returns the runs that are not finished. The kinds of loss alternate, so that drift affects all
/// of them equally, and leadership moves between the zones by itself.
pub(crate) fn left(runs: u32, only: Option<&str>, ledger: &Ledger<Record>) -> Vec<Step> {
    let steps = all(runs).into_iter();
    let chosen = steps.filter(|step| only.is_none_or(|only| is_chosen(step.kind, only)));
    let is_finished = |step: &Step| {
        let same = |record: &Record| (record.kind, record.number) == (step.kind, step.number);
        // One that broke stays in the report as a miss, and has measured nothing.
        let is_broken = |record: &Record| matches!(record.result, Outcome::Broken(_));
        ledger.records().iter().any(|record| same(record) && !is_broken(record))
    };
    chosen.filter(|step| !is_finished(step)).collect()
}

/// Tells whether a kind has one of some words, set apart by commas, in its name.
pub(crate) fn is_chosen(kind: Kind, only: &str) -> bool {
    only.split(',').any(|word| kind.name().contains(word.trim()))
}

fn all(runs: u32) -> Vec<Step> {
    let in_turns = (1..=runs).flat_map(|number| Kind::LOSSES.map(|kind| Step { kind, number }));
    // Each has five restarts, of which one at least is the leader's.
    let rolling = (1..=runs.div_ceil(5)).map(|number| Step { kind: Kind::Rolling, number });
    // Each waits for a freshness lease. The first four are one of each sort.
    let disable = (1..=runs.div_ceil(5)).map(|number| Step { kind: Kind::Disable, number });
    let etcd = [Kind::EtcdDefault, Kind::EtcdTuned];
    let etcd =
        etcd.into_iter().flat_map(|kind| (1..=runs).map(move |number| Step { kind, number }));
    let partial = (1..=runs.min(PARTIAL_RUNS_MAX))
        .flat_map(|number| Kind::partial().map(move |kind| Step { kind, number }));
    in_turns.chain(rolling).chain(disable).chain(etcd).chain(partial).collect()
}

/// Estimates how long runs will take, by those that are finished.
pub(crate) fn time_for(steps: &[Step], ledger: &Ledger<Record>) -> Duration {
    Duration::from_secs_f64(steps.iter().map(|step| usual_s(step.kind, ledger)).sum())
}

fn usual_s(kind: Kind, ledger: &Ledger<Record>) -> f64 {
    let took = ledger.records().iter().filter(|record| record.kind == kind);
    let took: Vec<_> = took.map(|record| record.took_s).collect();
    let guess = match kind {
        Kind::LeaderKilled | Kind::LeaderSilent | Kind::OtherKilled | Kind::OtherSilent => 6.0,
        Kind::WitnessNewest | Kind::Disable => 9.0,
        Kind::Rolling => 20.0,
        Kind::EtcdDefault | Kind::EtcdTuned => 4.0,
        Kind::Partial(_) | Kind::EtcdPartial(_) => 15.0,
    };
    let count = f64::from(u32::try_from(took.len()).unwrap_or(u32::MAX));
    if took.is_empty() { guess } else { took.iter().sum::<f64>() / count }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_runs_and_losses_are_interleaved() {
        let steps = all(100);
        let count = |kind| steps.iter().filter(|step| step.kind == kind).count();
        for kind in Kind::all() {
            let expected = match kind {
                Kind::Rolling | Kind::Disable => 20,
                Kind::Partial(_) | Kind::EtcdPartial(_) => 10,
                _ => 100,
            };
            assert_eq!(count(kind), expected, "{kind}");
        }
        let first: Vec<_> = steps.iter().take(5).map(|step| step.kind).collect();
        assert_eq!(first, Kind::LOSSES);
    }

    #[test]
    fn broken_run_is_repeated() {
        let folder = tempfile::tempdir().unwrap();
        let [programs, machine, parameters] = Default::default();
        let basis = crate::ledger::Basis { programs, machine, parameters };
        let mut ledger = Ledger::open(folder.path(), "bench-test", basis).unwrap();
        let (kind, result) = (Kind::Rolling, Outcome::Broken("no".to_owned()));
        ledger.add(Record { kind, number: 1, ended_unix_ms: 0, took_s: 1.0, result }).unwrap();
        assert_eq!(left(1, Some("rolling"), &ledger), [Step { kind, number: 1 }]);
    }

    #[test]
    fn only_filter_matches_parts_of_names() {
        assert!(is_chosen(Kind::LeaderSilent, "silent"));
        assert!(is_chosen(Kind::Rolling, "silent, rolling"));
        assert!(!is_chosen(Kind::EtcdTuned, "silent,rolling"));
        let chosen = |only| Kind::all().filter(|kind| is_chosen(*kind, only)).count();
        assert_eq!(["partial", "partial-twinkeep", "black-hole"].map(chosen), [16, 8, 2]);
    }
}
