//! The finding about another incarnation that writes to the backup's bucket.

use twinkeep_cli_base::ui::output::plain;
use twinkeep_cli_base::view::schedule::ScheduleView;

use super::{Finding, Remedy, warning};

/// The start of the schedule's error, as the leader words it.
const SHARED: &str = "another incarnation has written to this backup";

pub(super) fn finding(schedule: &ScheduleView) -> Option<Finding> {
    let error = schedule.last_error().filter(|error| error.starts_with(SHARED))?;
    let found = error.split_once(". ").map_or(error, |(found, _)| found);
    let text = plain(&format!("{found}; a restore from {} keeps only one", schedule.bucket));
    let remedy = "stop the cluster that you do not keep, and give the other a new location with \
                  `twinkeep backup schedule set --bucket URL`";
    Some(warning("backup-shared", text, Remedy::from(remedy).see("runbook.md", "backup-shared")))
}
