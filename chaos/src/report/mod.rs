//! Reports a checked history: on the terminal, as `chaos.json` for programs, and as `chaos.svg` and
//! `chaos.html` for people.

mod chart;
mod page;
mod series;

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use twinkeep_report::{Report, Target};
use twinkeep_tests::writes::WriteKind;

use crate::checks::{self, Verdict};
use crate::history::{Begun, Call, Caller, History, Micros, SECOND};
use crate::tenant::events::{Change, Response};
use crate::testbed::FRESHNESS_LEASE_MS;

/// How many violations of one rule are printed.
const SHOWN_MAX: usize = 5;

/// Checks a history, and writes its reports in the same directory. Exits with 1 if a rule is
/// violated.
pub(crate) fn check_history(path: &Path) -> anyhow::Result<ExitCode> {
    let (history, folder) = (History::read(path)?, path.parent().unwrap_or(Path::new(".")));
    let verdicts = checks::check_history(&history);
    let report = figures(&history, &verdicts);
    let chart = chart::draw(&history, &verdicts);
    report.write(folder, "chaos")?;
    fs::write(folder.join("chaos.html"), page::write(&history, &verdicts, &report, &chart))?;
    fs::write(folder.join("chaos.svg"), chart)?;

    println!("\n{report}\n");
    for verdict in &verdicts {
        for violation in verdict.violations.iter().take(SHOWN_MAX) {
            println!(
                "VIOLATION of `{}` at {}: {}",
                verdict.name,
                clock(violation.at),
                violation.what
            );
        }
    }
    println!(
        "the report, with the history and the nodes' logs beside it: {}",
        folder.join("chaos.html").display()
    );
    if verdicts.iter().all(|verdict| verdict.violations.is_empty()) {
        return Ok(ExitCode::SUCCESS);
    }
    println!("repeat these faults with: {}", replay(&history.begun));
    Ok(ExitCode::FAILURE)
}

fn figures(history: &History, verdicts: &[Verdict]) -> Report {
    let mut report = Report::new();
    let mut show =
        |name: &str, value: u64, unit| report.add(name, value as f64, unit, Target::None);
    let calls =
        |counts: fn(&Call) -> bool| history.calls.iter().filter(|call| counts(call)).count() as u64;
    let whole_ms = history
        .rounds
        .iter()
        .filter_map(|round| Some((round.whole.as_ref().ok()? - round.mended) / 1000));
    show("seed", history.begun.seed, "");
    show("length", history.length() / SECOND, "s");
    show("faults", history.faults.len() as u64, "faults");
    show("time with two faults or more", 100 * overlapped(history) / history.length().max(1), "%");
    show(
        "packets that met a fault",
        history.faults.iter().map(|fault| fault.packets).sum(),
        "packets",
    );
    show("calls", history.calls.len() as u64, "calls");
    show(
        "calls through the library",
        calls(|call| matches!(call.caller, Caller::Library(_))),
        "calls",
    );
    show(
        "of them failed",
        calls(|call| matches!(call.caller, Caller::Library(_)) && call.outcome.is_failure()),
        "calls",
    );
    show(
        "changes acknowledged",
        calls(|call| call.ask.token().is_some() && call.outcome.key().is_some()),
        "calls",
    );
    show("longest time until whole", whole_ms.max().unwrap_or(0), "ms");
    let changes = history
        .writes
        .iter()
        .filter(|write| write.change != Change::Create && write.result.is_ok());
    let reads = |counts: fn(&Response) -> bool| {
        history.reads.iter().filter(|read| counts(&read.response)).count() as u64
    };
    show("tenant changes acknowledged", changes.clone().count() as u64, "changes");
    show(
        "tenant changes repeated",
        changes.filter(|write| write.attempts > 1).count() as u64,
        "changes",
    );
    show(
        "tenant uses refused as deleted",
        reads(|response| *response == Response::Refused),
        "calls",
    );
    show(
        "tenant uses in a grace period",
        reads(|response| matches!(response, Response::Used { is_stale: true, .. })),
        "calls",
    );
    let tokens = history.tokens.iter().flat_map(|token| &token.uses);
    show(
        "calls refused for their token",
        tokens.filter(|call| call.response == Response::Refused).count() as u64,
        "calls",
    );
    let switches = history.root_rotations.iter().filter(|one| one.is_switched_during_faults);
    show("root key switches during faults", switches.count() as u64, "switches");
    if let Some(backup) = &history.backup {
        show("declared gaps in the backup", backup.chain.gaps.len() as u64, "gaps");
    }
    if let Some(newest) = history.logins.iter().map(|login| login.version).max() {
        show("database passwords rotated", newest.saturating_sub(1), "rotations");
    }
    show("workloads skipped for lack of tools", history.skipped.len() as u64, "workloads");
    add_resume_times(&mut report, history);
    for verdict in verdicts {
        let name = format!("{}: violations in {} {}", verdict.name, verdict.cases, verdict.unit);
        report.add(name, verdict.violations.len() as f64, "", Target::AtMost(0.0));
    }
    report
}

/// Adds the longest time from a zone loss to the acknowledgement of each kind of write.
fn add_resume_times(report: &mut Report, history: &History) {
    for kind in WriteKind::ALL {
        let writes = history.zone_losses.iter().flat_map(|loss| &loss.writes);
        let times = writes
            .filter(|write| write.kind == kind)
            .map(|write| write.took_ms.clone().unwrap_or(f64::INFINITY));
        if let Some(longest) = times.reduce(f64::max) {
            let target = Target::AtMost(kind.resume_target_ms(FRESHNESS_LEASE_MS));
            report.add(format!("{kind} after a zone loss, longest"), longest, "ms", target);
        }
    }
}

/// Returns the total time during which two or more faults overlapped.
fn overlapped(history: &History) -> Micros {
    let mut turns: Vec<_> =
        history.faults.iter().flat_map(|fault| [(fault.began, 1), (fault.ended, -1)]).collect();
    turns.sort_unstable();
    let (mut going_on, mut total) = (0, 0);
    for pair in turns.windows(2) {
        going_on += pair[0].1;
        total += if going_on >= 2 { pair[1].0 - pair[0].0 } else { 0 };
    }
    total
}

/// Returns the command that repeats the same schedule.
fn replay(Begun { seed, time_s, only }: &Begun) -> String {
    let only = only.as_ref().map(|name| format!(" ONLY={name}")).unwrap_or_default();
    format!("make chaos SEED={seed} MINUTES={}{only}", time_s.div_ceil(60))
}

/// Writes a time of the run as minutes and seconds.
fn clock(at: Micros) -> String {
    format!("{}:{:02}", at / SECOND / 60, at / SECOND % 60)
}

/// Makes text safe inside HTML.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use twinkeep_tests::writes::Resumed;

    use super::*;
    use crate::history::{Event, Fault, Recorder, ZoneLoss};

    fn fault(began: Micros, ended: Micros) -> Fault {
        Fault {
            scenario: "killed_node_loses_nothing".into(),
            what: "<a1> killed".into(),
            began,
            ended,
            packets: 0,
        }
    }

    #[test]
    fn overlap_counts_time_with_several_faults_once() {
        let faults = vec![fault(0, 10), fault(2, 12), fault(4, 6), fault(20, 30)];
        assert_eq!(overlapped(&History { faults, ..History::default() }), 8);
    }

    #[test]
    fn each_kind_of_write_is_compared_with_its_own_target() {
        use WriteKind::{CreateKey, DisableKey, TagKey};
        let writes = [(CreateKey, 600.0), (TagKey, 600.0), (TagKey, 2600.0), (DisableKey, 2600.0)]
            .map(|(kind, took_ms)| Resumed { kind, took_ms: Ok(took_ms) });
        let zone_losses = vec![ZoneLoss { at: 0, writes: writes.into() }];
        let mut report = Report::new();
        add_resume_times(&mut report, &History { zone_losses, ..History::default() });
        let holds: Vec<_> = report.figures().iter().map(twinkeep_report::Figure::holds).collect();
        assert_eq!(holds, [true, false, true]);
    }

    #[test]
    fn replayed_history_of_an_interrupted_run_fails() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(crate::history::FILE);
        let recorder = Recorder::append(&path).unwrap();
        recorder.add(&Event::Begun(Begun { seed: 7, time_s: 90, only: None }));
        recorder.add(&Event::Fault(fault(0, SECOND)));
        assert_eq!(check_history(&path).unwrap(), ExitCode::FAILURE);
        let page = fs::read_to_string(folder.path().join("chaos.html")).unwrap();
        assert!(page.contains("make chaos SEED=7 MINUTES=2") && page.contains("&lt;a1&gt; killed"));
        assert!(!page.contains("NaN") && folder.path().join("chaos.json").exists());
    }
}
