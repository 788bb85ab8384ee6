//! The state of scheduled snapshots.

mod log;

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::v1;

pub use self::log::{Gap, LogView};
use crate::ui::output::{Show, duration, plain, time};

/// Returns the time that the kept snapshots cover; `None` without a limit.
pub fn history_s(interval_s: u32, keep: u32) -> Option<u64> {
    (keep != 0).then(|| u64::from(interval_s) * u64::from(keep))
}

/// The schedule as `schedule show`, `cluster status` and `doctor` report it.
#[derive(Clone, Debug, Serialize)]
pub struct ScheduleView {
    /// The bucket's URL.
    pub bucket: String,
    access_key_id: String,
    interval_s: u32,
    /// `None` keeps all.
    keep: Option<u32>,
    /// Whether a restore has paused the schedule.
    pub paused: bool,
    /// Whether the next snapshot is overdue.
    pub overdue: bool,
    next_due: Option<String>,
    last_success: Option<LastSuccess>,
    last_error: Option<LastError>,
    continuous: bool,
    /// `None` unless the schedule is continuous and not paused.
    pub log: Option<LogView>,
}

#[derive(Clone, Debug, Serialize)]
struct LastSuccess {
    time: String,
    name: String,
    bytes: u64,
}

#[derive(Clone, Debug, Serialize)]
struct LastError {
    time: String,
    message: String,
}

impl LastError {
    fn row(&self) -> String {
        format!("{}, {}", self.time, self.message)
    }

    /// Returns the end of a summary line.
    fn suffix(&self) -> String {
        format!("; last error at {}: {}", self.time, self.message)
    }
}

impl ScheduleView {
    /// Converts the API's message.
    pub fn of(wire: v1::SnapshotSchedule) -> Self {
        Self {
            bucket: wire.bucket,
            access_key_id: wire.access_key_id,
            interval_s: wire.interval_s,
            keep: Some(wire.keep).filter(|keep| *keep != 0),
            paused: wire.paused,
            overdue: wire.overdue,
            continuous: wire.continuous,
            log: wire.log.map(LogView::of),
            next_due: (!wire.paused).then(|| time(wire.next_due_unix_ms)),
            last_success: wire.last_success.map(|last| LastSuccess {
                time: time(last.saved_unix_ms),
                name: last.name,
                bytes: last.bytes,
            }),
            last_error: (!wire.last_error.is_empty()).then(|| LastError {
                time: time(wire.last_error_unix_ms),
                message: wire.last_error,
            }),
        }
    }

    /// Whether the last attempt failed.
    pub fn is_failing(&self) -> bool {
        self.last_error.is_some()
    }

    /// Returns the message of the last failure.
    pub fn last_error(&self) -> Option<&str> {
        self.last_error.as_ref().map(|last| last.message.as_str())
    }

    fn state(&self) -> &'static str {
        match self {
            Self { paused: true, .. } => "paused by a restore",
            Self { overdue: true, .. } => "overdue",
            Self { last_error: Some(_), .. } => "failing",
            _ => "enabled",
        }
    }

    /// Returns the state, the last success and the last error in one line.
    pub fn summary(&self) -> String {
        let success = self.last_success.as_ref().map_or("none yet", |last| &last.time);
        let error = self.last_error.as_ref().map(LastError::suffix);
        plain(&format!("{}; last success: {success}{}", self.state(), error.unwrap_or_default()))
    }
}

/// The output of `schedule set` and `schedule show`.
#[derive(Debug, Serialize)]
pub struct Shown {
    /// `None` if no snapshots are scheduled.
    pub schedule: Option<ScheduleView>,
}

impl Show for Shown {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Some(view) = &self.schedule else {
            return writeln!(
                out,
                "no snapshots are scheduled; use `twinkeep backup schedule set --bucket URL`"
            );
        };
        let success =
            |last: &LastSuccess| format!("{}, {} ({} bytes)", last.time, last.name, last.bytes);
        let history = history_s(view.interval_s, view.keep.unwrap_or(0));
        let resume = "after `twinkeep backup schedule set`";
        let mut rows = vec![
            ("state", view.state().to_owned()),
            ("bucket", view.bucket.clone()),
            ("interval", duration(view.interval_s.into())),
            ("keep", view.keep.map_or("unlimited".to_owned(), |keep| keep.to_string())),
            ("history", history.map_or("unlimited".to_owned(), duration)),
            ("next due", view.next_due.as_deref().unwrap_or(resume).to_owned()),
            ("last success", view.last_success.as_ref().map_or("none yet".to_owned(), success)),
            ("last error", view.last_error.as_ref().map_or("none".to_owned(), LastError::row)),
        ];
        match &view.log {
            Some(log) => rows.extend(log.rows()),
            None if view.continuous => rows.push(("continuous", "paused".to_owned())),
            None => rows.push(("continuous", "off".to_owned())),
        }
        for (label, value) in rows {
            writeln!(out, "{label:<14}{}", plain(&value))?;
        }
        Ok(())
    }
}
