//! What a restore or a rehearsal tells the operator.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use twinkeep_core::backup::Backups;
use twinkeep_core::clock::{Clock as _, UnixMs};
use twinkeep_files::text::plain;
use twinkeep_state::recovery::{CarriedOver, Item};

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
    has_schedule: bool,
    /// The incarnations that the point was compared with.
    compared: Vec<String>,
    /// What the restore cannot know, and what a migration has changed.
    warnings: Vec<String>,
}

impl Report {
    pub(super) fn new(point: &Point<'_>, carried: Option<CarriedOver>) -> anyhow::Result<Self> {
        let compared = point.others.iter().map(|other| {
            format!(
                "compared with incarnation {}, which is complete until {}",
                other.folder.incarnation,
                time(other.complete_ms)
            )
        });
        Ok(Self {
            compared: compared.collect(),
            warnings: warnings(point),
            origin: point.origin,
            index: point.index,
            unix_ms: point.unix_ms,
            complete_ms: point.complete_ms,
            carried,
            has_schedule: Backups::current(&point.state.latest())?.schedule.is_some(),
        })
    }

    /// Writes the complete lists, if there are any, and returns their file.
    pub(super) fn save_review(&self, data: &DataDir) -> anyhow::Result<Option<PathBuf>> {
        if self.carried.is_none() {
            return Ok(None);
        }
        let warnings = self.warnings.iter().map(|text| format!("warning: {}", plain(text)));
        let lines: Vec<_> = warnings.chain(self.lists(usize::MAX)).collect();
        data.write(REVIEW_FILE, (lines.join("\n") + "\n").as_bytes())?;
        Ok(Some(data.path(REVIEW_FILE)))
    }

    pub(super) fn print(&self, review: Option<&Path>) {
        self.print_up_to(PRINTED_MAX, review);
    }

    pub(super) fn print_all(&self) {
        self.print_up_to(usize::MAX, None);
    }

    fn print_up_to(&self, limit: usize, review: Option<&Path>) {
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
        self.lists(limit).iter().for_each(|line| println!("{line}"));
        if let Some(review) = review {
            println!("the full list is in {}", review.display());
        }
        self.warnings.iter().for_each(|text| warn(text));
    }

    /// Formats both lists, with up to `limit` items of each.
    fn lists(&self, limit: usize) -> Vec<String> {
        let Some(CarriedOver { applied, review, .. }) = &self.carried else { return Vec::new() };
        let mut lines = self.compared.clone();
        for (title, items) in
            [("to review", review), ("applied again from after the point", applied)]
        {
            lines.push(format!("{title}: {}", items.len()));
            for Item { kind, instance, name, detail, incarnations, .. } in items.iter().take(limit)
            {
                let place = instance.map(|id| format!(" in {id}")).unwrap_or_default();
                let numbers: Vec<_> = incarnations.iter().map(ToString::to_string).collect();
                let numbers = numbers.join(", ");
                lines.push(plain(&format!(
                    "  {kind} {name}{place}: {detail} [incarnation {numbers}]"
                )));
            }
            if items.len() > limit {
                lines.push(format!(
                    "and {} more, which `backup restore --dry-run` prints",
                    items.len() - limit
                ));
            }
        }
        lines
    }

    pub(super) fn print_next_steps(&self) {
        if self.has_schedule {
            println!(
                "the snapshot schedule is paused: resume it now, with `twinkeep backup schedule \
                 set`"
            );
        }
        println!(
            "the audit log is not in the backup: before you wipe a previous node, copy `audit` \
             from its data directory to your archive"
        );
        println!(
            "if audit records are delivered to a bucket, acknowledge the lost nodes with \
                 `twinkeep audit acknowledge`"
        );
    }
}

fn warnings(point: &Point<'_>) -> Vec<String> {
    let unknown: BTreeSet<_> = point.unknown.iter().collect();
    let mut all: Vec<_> =
        unknown.iter().map(|text| format!("revocations may be missing: {text}")).collect();
    let is_later = point.others.iter().any(|other| other.complete_ms > point.complete_ms);
    let exception = if is_later { ", unless the review lists them as applied again" } else { "" };
    all.push(format!(
        "certificates, tokens and roles that were revoked after {}, and keys that were disabled \
         after it, are valid again{exception}",
        time(point.complete_ms)
    ));
    if point.origin.is_none() {
        all.push(
            "a restore from a file cannot know what happened later: revocations, disabled keys, \
             changes of policies, rotations of the root key and the CAs, and other restores. If \
             there is a bucket, restore with --bucket instead, or with an --incarnation above all \
             that `twinkeep backup list` shows. Keep your file of audit keys"
                .to_owned(),
        );
    }
    all.extend(point.migration.iter().flat_map(crate::offline::migration_warnings));
    all
}

/// Prints a warning, which may quote an object's name.
pub(super) fn warn(text: &str) {
    eprintln!("warning: {}", plain(text));
}

pub(super) fn time(unix_ms: UnixMs) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(unix_ms.min(TIME_MAX_MS));
    humantime::format_rfc3339_millis(time).to_string()
}
