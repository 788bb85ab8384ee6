//! Checks a continuous backup with nothing but the cluster's public keys. Snapshots are known only
//! by their names.

use std::time::Duration;

use serde::Serialize;
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::id::ClusterId;

use super::chain::{Chain, FINDINGS_MAX, Scan};
use super::name::Folder;
use super::read::{Listing, folders};
use crate::bucket::{Bucket, BucketError};
use crate::snapshots::{self, Name};
use crate::verify::time;

/// How long the leader is given to ship the log up to a new snapshot.
const UPLOAD_WAIT: Duration = Duration::from_secs(5);

/// What to check.
#[derive(Clone, Copy)]
pub struct Checks<'a> {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's audit keys.
    pub keys: &'a [PublicKey],
    /// Largest distance between the last signed time and the clock.
    pub max_age: Duration,
    /// Whether to check the log between the incarnation's earlier snapshots too.
    pub all: bool,
    /// Reads the wall clock.
    pub now_ms: fn() -> u64,
}

/// The result.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// Whether there are no findings.
    pub intact: bool,
    /// The name of the newest snapshot.
    pub snapshot: Option<String>,
    /// Objects in the chain that continues that snapshot.
    pub objects: u64,
    /// The last entry that a restore would reach.
    pub last_index: u64,
    /// Every write that was acknowledged before this time is in the backup. 0 if unknown.
    pub complete_until_unix_ms: u64,
    /// What is changed, missing or too old.
    pub findings: Vec<String>,
    /// Ranges before the newest snapshot that end where a leader began a new chain.
    pub gaps: Vec<String>,
}

/// Verifies the log that continues a cluster's newest snapshot.
///
/// # Errors
/// When the bucket cannot be read. Everything else is a finding.
pub async fn verify(bucket: &Bucket, checks: Checks<'_>) -> Result<Report, BucketError> {
    let (mut report, is_waiting) = verify_once(bucket, checks).await?;
    if is_waiting {
        tokio::time::sleep(UPLOAD_WAIT).await;
        (report, _) = verify_once(bucket, checks).await?;
    }
    report.findings.truncate(FINDINGS_MAX);
    report.intact = report.findings.is_empty();
    Ok(report)
}

/// Also returns whether nothing follows the newest snapshot yet.
async fn verify_once(bucket: &Bucket, checks: Checks<'_>) -> Result<(Report, bool), BucketError> {
    let mut report = Report::default();
    let listed = snapshots::list(bucket, Some(checks.cluster)).await?;
    let Some(newest) = listed.last().map(|stored| stored.name) else {
        report.findings.push(format!("{} has no snapshot under this URL", checks.cluster));
        return Ok((report, false));
    };
    (report.snapshot, report.last_index) = (Some(newest.to_string()), newest.index);
    let Some(folder) = report.choose(&folders(bucket, checks.cluster).await?, newest) else {
        return Ok((report, false));
    };
    let mut names: Vec<_> = listed.iter().map(|stored| stored.name).collect();
    names.retain(|name| *name == newest || (checks.all && name.incarnation == newest.incarnation));
    let scan = |from: Name, until: Option<u64>| Scan {
        folder,
        root: from.root,
        from: from.index,
        until,
        keys: checks.keys,
        spool: None,
        progress: &ignore_progress,
    };

    let listing = Listing::new(bucket, folder, names.first().unwrap_or(&newest).index).await?;
    // Before the downloads, which can take longer than the allowed age.
    let now_ms = (checks.now_ms)();
    let (chain, _) = listing.scan(bucket, &scan(newest, None)).await?;
    let is_waiting = chain.objects.is_empty() && chain.findings.is_empty();
    report.add_newest(&chain, now_ms, checks.max_age);
    for pair in names.windows(2) {
        let (chain, is_declared) =
            listing.scan(bucket, &scan(pair[0], Some(pair[1].index))).await?;
        report.add_earlier(&chain, is_declared);
    }
    report.findings.extend(listing.strays.iter().map(ToString::to_string));
    Ok((report, is_waiting))
}

const fn ignore_progress(_: u64, _: u64) {}

impl Report {
    /// Returns the folder of the newest snapshot's log, unless there is none or more than one.
    fn choose(&mut self, folders: &[Folder], newest: Name) -> Option<Folder> {
        for later in folders.iter().filter(|folder| folder.incarnation > newest.incarnation) {
            self.findings.push(format!("{later} is the log of an incarnation without a snapshot"));
        }
        let mut own = folders.iter().filter(|folder| folder.incarnation == newest.incarnation);
        let problem = match (own.next(), own.next()) {
            (Some(folder), None) => return Some(*folder),
            (Some(one), Some(other)) => format!(
                "{one} and {other} have the same incarnation: two restored clusters use this URL"
            ),
            (None, _) => format!(
                "incarnation {} has no log; see `twinkeep cluster snapshot schedule set --continuous`",
                newest.incarnation
            ),
        };
        self.findings.push(problem);
        None
    }

    fn add_newest(&mut self, chain: &Chain, now_ms: u64, max_age: Duration) {
        self.findings.extend(chain.findings.iter().map(ToString::to_string));
        let Some(header) = chain.objects.last().map(|stored| stored.header) else {
            return self.findings.push(
                "no log object continues the newest snapshot; check `twinkeep cluster snapshot schedule show`".to_owned(),
            );
        };
        self.objects = chain.objects.len() as u64;
        (self.last_index, self.complete_until_unix_ms) = (header.last, header.complete_ms);
        let distance = Duration::from_millis(now_ms.abs_diff(header.complete_ms));
        if distance > max_age {
            let (signed, seconds) = (time(header.complete_ms), distance.as_secs());
            self.findings.push(if header.complete_ms < now_ms {
                format!("the log is complete only until {signed}, {seconds} s ago, which exceeds --max-age: backup has stopped, or the newest objects were deleted")
            } else {
                format!("the log claims to be complete until {signed}, {seconds} s from now; check the clocks")
            });
        }
    }

    fn add_earlier(&mut self, chain: &Chain, is_declared: bool) {
        let mut findings = chain.findings.iter().map(ToString::to_string);
        if is_declared {
            self.gaps.extend(findings.next());
        }
        // An object that spans a snapshot is scanned twice.
        for finding in findings {
            if self.findings.len() < FINDINGS_MAX && !self.findings.contains(&finding) {
                self.findings.push(finding);
            }
        }
    }
}
