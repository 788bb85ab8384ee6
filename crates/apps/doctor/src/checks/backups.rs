//! Findings about scheduled snapshots and the continuous backup.

use super::super::facts::Facts;
use super::{Finding, Remedy, note, warning};

/// How long a gap is reported.
const GAP_REPORTED_S: u64 = 7 * 86_400;

pub(super) fn finding(facts: &Facts) -> Option<Finding> {
    let Some(schedule) = &facts.snapshot_schedule else {
        let (code, text) = ("backup-unscheduled", "no snapshots are scheduled");
        let set = "run `twinkeep backup schedule set --bucket URL`";
        return (!facts.dev).then(|| match facts.backup_disabled {
            true => note(code, text, format!("unless you save them yourself, {set}")),
            false => warning(
                code,
                text,
                format!("{set}, or choose to have none with `twinkeep backup schedule disable`"),
            ),
        });
    };
    let text = format!("scheduled snapshots to {} are {}", schedule.bucket, schedule.summary());
    let runbook = Remedy::page("runbook.md", "backup-overdue");
    Some(if schedule.paused {
        let remedy = "unless this is a rehearsal, resume them with `twinkeep backup schedule set`";
        warning("backup-paused", text, remedy)
    } else if schedule.overdue {
        warning("backup-overdue", text, runbook)
    } else if let Some(shared) = super::shared_backup::finding(schedule) {
        shared
    } else if schedule.is_failing() {
        warning("backup-failing", text, Remedy::page("runbook.md", "backup-failing"))
    } else {
        note("backup-scheduled", text, Remedy::from("verify one regularly").see("backups.md", ""))
    })
}

pub(super) fn log_findings(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    let log = facts.snapshot_schedule.as_ref().and_then(|schedule| schedule.log.as_ref());
    let Some(log) = log else { return found };
    if log.lagging || log.is_failing() {
        let text = format!("continuous backup is {}", log.summary());
        found.push(warning("backup-lagging", text, Remedy::page("runbook.md", "backup-lagging")));
    }
    if let Some(gap) = &log.last_gap
        && facts.now_unix.saturating_sub(gap.until_unix) < GAP_REPORTED_S
    {
        let text = format!(
            "continuous backup has a gap {}, so a restore cannot stop in that period",
            gap.period()
        );
        found.push(warning("backup-gap", text, Remedy::page("runbook.md", "backup-gap")));
    }
    found
}

#[cfg(test)]
mod tests {
    use twinkeep_cli_base::view::schedule::ScheduleView;
    use twinkeep_client::v1::{LogBackupStatus, SnapshotSchedule};

    use super::super::tests::{facts, two_two_one};
    use super::*;

    #[test]
    fn most_serious_state_of_the_schedule_is_reported() {
        let code = |schedule: Option<&SnapshotSchedule>| {
            let snapshot_schedule = schedule.cloned().map(ScheduleView::of);
            finding(&Facts { snapshot_schedule, ..facts(two_two_one()) }).unwrap().code
        };
        assert_eq!(code(None), "backup-unscheduled");
        let mut schedule = SnapshotSchedule::default();
        assert_eq!(code(Some(&schedule)), "backup-scheduled");
        schedule.last_error.push_str("the bucket is full");
        assert_eq!(code(Some(&schedule)), "backup-failing");
        schedule.overdue = true;
        assert_eq!(code(Some(&schedule)), "backup-overdue");
        schedule.paused = true;
        assert_eq!(code(Some(&schedule)), "backup-paused");
    }

    #[test]
    fn missing_backup_is_a_warning_unless_an_operator_has_chosen_none() {
        let level = |backup_disabled| {
            finding(&Facts { backup_disabled, ..facts(two_two_one()) }).unwrap().level
        };
        assert_eq!(level(false), warning("", "", "").level);
        assert_eq!(level(true), note("", "", "").level);
    }

    #[test]
    fn lag_and_errors_are_reported_while_they_last_and_a_gap_for_a_week() {
        let found = |log: LogBackupStatus, now_unix| {
            let schedule = SnapshotSchedule { log: Some(log), ..Default::default() };
            let snapshot_schedule = Some(ScheduleView::of(schedule));
            let all = log_findings(&Facts { snapshot_schedule, now_unix, ..facts(two_two_one()) });
            all.iter().map(|one| format!("{}: {}", one.code, one.text)).collect::<String>()
        };
        assert_eq!(found(LogBackupStatus { lag_s: 12, ..Default::default() }, 0), "");
        let lagging = LogBackupStatus { lag_s: 90, lagging: true, ..Default::default() };
        assert_eq!(found(lagging, 0), "backup-lagging: continuous backup is lagging; lag: 1m 30s");
        let failing = LogBackupStatus { last_error: "disk full".to_owned(), ..Default::default() };
        assert!(found(failing, 0).ends_with("disk full"));
        let gap = LogBackupStatus { gap_until_unix_ms: 1000, ..Default::default() };
        assert!(found(gap.clone(), GAP_REPORTED_S).starts_with("backup-gap"));
        assert_eq!(found(gap, GAP_REPORTED_S + 1), "");
    }
}
