//! What a restore or a rehearsal tells the operator.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use twinkeep_core::backup::Backups;
use twinkeep_core::clock::{Clock as _, UnixMs};
use twinkeep_core::record::ClusterVersion;
use twinkeep_core::recovery::{CarriedOver, Item};
use twinkeep_pki::text::plain;

use super::file::cluster;
use super::point::{Origin, Point};
use crate::clock::SystemClock;
use crate::identity::DataDir;

/// Most items of a list that are printed.
pub(super) const PRINTED_MAX: usize = 20;
/// The file in the data folder that has all items.
const REVIEW_FILE: &str = "restore-review.txt";
/// The end of the year 9999, after which RFC 3339 has no times.
const TIME_MAX_MS: UnixMs = 253_402_300_799_999;

/// The facts about a point, which outlast its scratch folder.
pub(super) struct Report {
    origin: Option<Origin>,
    index: u64,
    unix_ms: UnixMs,
    complete_ms: UnixMs,
    carried: Option<CarriedOver>,
    version: ClusterVersion,
    has_schedule: bool,
}

impl Report {
    pub(super) fn new(point: &Point<'_>, carried: Option<CarriedOver>) -> anyhow::Result<Self> {
        Ok(Self {
            origin: point.origin,
            index: point.index,
            unix_ms: point.unix_ms,
            complete_ms: point.complete_ms,
            carried,
            version: cluster(&point.state)?.version,
            has_schedule: Backups::current(&point.state.latest())?.schedule.is_some(),
        })
    }

    /// Writes the complete lists, if there are any, and returns their file.
    pub(super) fn save_review(&self, data: &DataDir) -> anyhow::Result<Option<PathBuf>> {
        let Some(carried) = &self.carried else { return Ok(None) };
        data.write(REVIEW_FILE, lists(carried, usize::MAX).as_bytes())?;
        Ok(Some(data.path(REVIEW_FILE)))
    }

    pub(super) fn print(&self, review: Option<&Path>) {
        let (index, complete) = (self.index, time(self.complete_ms));
        if let Some(Origin { snapshot, .. }) = self.origin {
            let age_s = SystemClock.unix_ms().saturating_sub(self.complete_ms) / 1000;
            let age = humantime::format_duration(Duration::from_secs(age_s));
            let entries = index.saturating_sub(snapshot.index);
            println!("snapshot: {snapshot}");
            println!("replayed {entries} log entries, up to log entry {index}");
            println!("the backup is complete until {complete} ({age} ago)");
            println!("restored point: log entry {index}, {}", time(self.unix_ms));
        }
        if let Some(carried) = &self.carried {
            print!("{}", lists(carried, PRINTED_MAX));
        }
        if let Some(review) = review {
            println!("the full list is in {}", review.display());
        }
        warn(&format!(
            "certificates, tokens and roles that were revoked after {complete}, and keys that were \
             disabled after it, are valid again"
        ));
    }

    pub(super) fn print_next_steps(&self) {
        if self.has_schedule {
            println!(
                "the snapshot schedule is paused: resume it now, with `twinkeep cluster snapshot \
                 schedule set`"
            );
        }
        let needed = ClusterVersion::CONTINUOUS_BACKUP;
        if self.version >= needed {
            println!(
                "if audit records are delivered to a bucket, acknowledge the lost nodes with \
                 `twinkeep audit acknowledge`"
            );
        } else {
            println!(
                "below cluster version {}, the numbers of lost key and secret versions are used \
                 again, and the audit trail does not record the restore",
                needed.0
            );
        }
    }
}

/// Formats both lists, with up to `limit` items of each.
fn lists(carried: &CarriedOver, limit: usize) -> String {
    let mut lines = Vec::new();
    for (title, items) in
        [("applied again from after the point", &carried.applied), ("to review", &carried.review)]
    {
        lines.push(format!("{title}: {}", items.len()));
        for Item { kind, instance, name, detail } in items.iter().take(limit) {
            let place = instance.map(|id| format!(" in {id}")).unwrap_or_default();
            lines.push(plain(&format!("  {kind} {name}{place}: {detail}")));
        }
    }
    lines.join("\n") + "\n"
}

/// Prints a warning, which may quote an object's name.
pub(super) fn warn(text: &str) {
    eprintln!("warning: {}", plain(text));
}

pub(super) fn time(unix_ms: UnixMs) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(unix_ms.min(TIME_MAX_MS));
    humantime::format_rfc3339_millis(time).to_string()
}
