//! The state of the continuous backup.

use serde::Serialize;
use twinkeep_client::v1;

use super::LastError;
use crate::ui::output::{duration, plain, time};

/// The continuous backup as `schedule show`, `cluster status`, `doctor` and the console report it.
#[derive(Clone, Debug, Serialize)]
pub struct LogView {
    shipped_index: u64,
    complete_until: String,
    /// How far the bucket is behind the cluster, in seconds.
    pub lag_s: u64,
    /// Whether the lag is over its limit.
    pub lagging: bool,
    /// Whether shipping waits for a snapshot to start from.
    pub awaits_snapshot: bool,
    last_error: Option<LastError>,
    /// The most recent gap, if any.
    pub last_gap: Option<Gap>,
}

/// A period whose log entries never reached the bucket.
#[derive(Clone, Debug, Serialize)]
pub struct Gap {
    from: String,
    until: String,
    /// The end of the gap, in Unix seconds.
    #[serde(skip)]
    pub until_unix: u64,
}

impl Gap {
    /// Returns `from START to END`.
    pub fn period(&self) -> String {
        format!("from {} to {}", self.from, self.until)
    }
}

impl LogView {
    pub(super) fn of(wire: v1::LogBackupStatus) -> Self {
        Self {
            shipped_index: wire.shipped_index,
            complete_until: time(wire.complete_until_unix_ms),
            lag_s: wire.lag_s,
            lagging: wire.lagging,
            awaits_snapshot: wire.awaits_snapshot,
            last_gap: (wire.gap_until_unix_ms != 0).then(|| Gap {
                from: time(wire.gap_from_unix_ms),
                until: time(wire.gap_until_unix_ms),
                until_unix: wire.gap_until_unix_ms / 1000,
            }),
            last_error: (!wire.last_error.is_empty()).then(|| LastError {
                time: time(wire.last_error_unix_ms),
                message: wire.last_error,
            }),
        }
    }

    /// Whether the last upload failed.
    pub fn is_failing(&self) -> bool {
        self.last_error.is_some()
    }

    fn state(&self) -> &'static str {
        match self {
            Self { last_error: Some(_), .. } => "failing",
            Self { awaits_snapshot: true, .. } => "waiting for a snapshot",
            Self { lagging: true, .. } => "lagging",
            _ => "enabled",
        }
    }

    /// Returns the state, the lag and the error in one line.
    pub fn summary(&self) -> String {
        let error = self.last_error.as_ref().map(LastError::suffix).unwrap_or_default();
        plain(&format!("{}; lag: {}{error}", self.state(), duration(self.lag_s)))
    }

    /// Returns the labels and values for `schedule show`.
    pub(super) fn rows(&self) -> Vec<(&'static str, String)> {
        let lag = duration(self.lag_s);
        let coverage = match self.awaits_snapshot {
            true => "new writes are not protected until the snapshot is uploaded".to_owned(),
            false => format!("backed up until {}", self.complete_until),
        };
        let mut rows = vec![
            ("continuous", self.state().to_owned()),
            ("lag", format!("{lag} ({coverage})")),
            ("shipped index", self.shipped_index.to_string()),
        ];
        rows.extend(self.last_error.as_ref().map(|last| ("log error", last.row())));
        rows.extend(self.last_gap.as_ref().map(|gap| ("last gap", gap.period())));
        rows
    }
}
