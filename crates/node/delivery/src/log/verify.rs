//! Checks a backup with nothing but the cluster's public keys.

use std::time::Duration;

use serde::Serialize;
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::id::{ClusterId, Incarnation};

use super::chain::{Chain, FINDINGS_MAX, Scan};
use super::history::History;
use super::name::Folder;
use super::read::{Listing, folders};
use crate::bucket::{Bucket, BucketError};
use crate::receipts::{Catalog, Receipt, Reference};
use crate::snapshots::{self, Name, Stored};
use crate::verify::time;

/// How long the leader is given to ship the log up to a new snapshot.
const UPLOAD_WAIT: Duration = Duration::from_secs(5);
/// How long the leader is given to write the receipt of a new snapshot.
const RECEIPT_WAIT: Duration = Duration::from_secs(2);
/// Most checks of the newest snapshot, while the leader replaces it.
const ATTEMPTS_MAX: usize = 4;

/// What to check.
#[derive(Clone, Copy)]
pub struct Checks<'a> {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's audit keys.
    pub keys: &'a [PublicKey],
    /// Largest distance between the last signed time and the clock.
    pub max_age: Duration,
    /// Whether to check every object, and not only the newest snapshot and its log.
    pub all: bool,
    /// A lifecycle rule or an operator may have deleted what was saved before this time. 0 if not.
    pub expired_before_ms: u64,
    /// Incarnations whose objects were deleted on purpose.
    pub skipped: &'a [Incarnation],
    /// Reads the wall clock.
    pub now_ms: fn() -> u64,
}

/// The result.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// Whether there are no findings, and the newest snapshot matches its signed hash.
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
    /// Snapshots that were downloaded, and match the hash in their receipts.
    pub hashed_snapshots: u64,
    /// Objects that are named by a signed object, and are gone without having expired.
    pub missing_objects: u64,
    /// Objects that no other names yet, so that their deletion would not be noticed.
    pub tail: Vec<String>,
    /// What else the result does not cover.
    pub unchecked: Vec<String>,
    /// The newest snapshot that has a receipt, if it matches the hash in it.
    #[serde(skip)]
    pub hashed: Option<Name>,
}

/// Verifies a cluster's newest snapshot and the log that continues it, or the whole backup.
///
/// # Errors
/// When the bucket cannot be read. Everything else is a finding.
pub async fn verify(bucket: &Bucket, checks: Checks<'_>) -> Result<Report, BucketError> {
    let (mut report, catalog, folder) = settled(bucket, checks).await?;
    if checks.all {
        let history = Box::pin(History::check(bucket, checks, &mut report)).await?;
        if let Some(folder) = folder {
            let mut listing = None;
            for pair in catalog
                .snapshots_of(folder)
                .windows(2)
                .filter(|pair| history.needs_scan(folder, pair[0]))
            {
                let (from, until) = (pair[0].name, Some(pair[1].name.index));
                let listing = match &listing {
                    Some(listing) => listing,
                    None => listing.insert(Listing::new(bucket, folder, from.index).await?),
                };
                let (chain, is_declared) =
                    listing.scan(bucket, &checks.scan(folder, from, until)).await?;
                report.add_earlier(&chain, is_declared);
            }
            listing
                .iter()
                .flat_map(|listing| &listing.strays)
                .for_each(|stray| report.add(stray.to_string()));
        }
        report.unchecked.extend(
            checks.skipped.iter().map(|one| format!("incarnation {one} (--skip-incarnation)")),
        );
        if checks.expired_before_ms > 0 {
            report.unchecked.push(format!(
                "snapshots from before {} and their log (--expired-before)",
                time(checks.expired_before_ms)
            ));
        }
    }
    report.findings.truncate(FINDINGS_MAX);
    report.intact = report.findings.is_empty() && report.is_newest_hashed();
    if !report.is_newest_hashed() && report.findings.is_empty() {
        report.unchecked.push("the newest snapshot, which has no signed hash".to_owned());
    }
    Ok(report)
}

/// Checks the newest snapshot, and repeats a check that may have failed because the leader was
/// writing. Also returns the listing that was used, and the folder of the snapshot's log.
async fn settled(
    bucket: &Bucket,
    checks: Checks<'_>,
) -> Result<(Report, Catalog, Option<Folder>), BucketError> {
    let mut catalog = Catalog::list(bucket, Some(checks.cluster)).await?;
    let (mut attempts, mut has_waited) = (1, false);
    loop {
        let mut report = Report::default();
        let mut result = report.check_newest(bucket, checks, &catalog).await;
        if let Ok((Some(folder), _)) = result {
            result = report.check_hash(bucket, checks, &catalog, folder).await.and(result);
        }
        let is_failed = result.is_err() || !report.findings.is_empty();
        if attempts < ATTEMPTS_MAX && (is_failed || !report.is_newest_hashed()) {
            attempts += 1;
            if !is_failed {
                // A receipt is written after its snapshot.
                tokio::time::sleep(RECEIPT_WAIT).await;
            } else if matches!(result, Ok((_, true))) && !std::mem::replace(&mut has_waited, true) {
                // With the same listing: the next snapshot would have to be waited for again.
                tokio::time::sleep(UPLOAD_WAIT).await;
                continue;
            }
            let later = Catalog::list(bucket, Some(checks.cluster)).await?;
            if later != catalog {
                (catalog, has_waited) = (later, false);
                continue;
            }
        }
        return Ok((report, catalog, result?.0));
    }
}

impl Checks<'_> {
    fn scan(&self, folder: Folder, from: Name, until: Option<u64>) -> Scan<'_> {
        Scan {
            folder,
            root: from.root,
            from: from.index,
            until,
            keys: self.keys,
            spool: None,
            progress: &ignore_progress,
        }
    }
}

const fn ignore_progress(_: u64, _: u64) {}

impl Report {
    pub(super) fn add(&mut self, finding: String) {
        // Several checks can read the same object.
        if self.findings.len() < FINDINGS_MAX && !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    /// Adds a finding unless the catalog has the object.
    pub(super) fn require(&mut self, catalog: &Catalog, object: &Reference, named_by: &str) {
        match object {
            Reference::Receipt(name) if catalog.receipts.contains_key(name) => {}
            Reference::Snapshot(Stored { name, bytes })
                if let Some(found) = catalog.size(*name) =>
            {
                if found != *bytes {
                    self.add(format!(
                        "{}: it was changed: it has {found} bytes, not {bytes}",
                        name.path()
                    ));
                }
            }
            _ => {
                let before = self.findings.len();
                self.add(format!("{object}: it is missing; {named_by} names it"));
                self.missing_objects += u64::from(self.findings.len() > before);
            }
        }
    }

    pub(super) fn require_content(&mut self, snapshot: Stored) {
        if snapshot.bytes == 0 {
            self.add(format!("{}: it is empty", snapshot.name.path()));
        }
    }

    /// Downloads a snapshot, and returns whether it has the hash that its receipt states.
    pub(super) async fn require_hash(
        &mut self,
        bucket: &Bucket,
        snapshot: Stored,
        sha256: [u8; 32],
    ) -> Result<bool, BucketError> {
        let is_same = snapshots::sha256(bucket, snapshot).await? == sha256;
        if is_same {
            self.hashed_snapshots += 1;
        } else {
            let path = snapshot.name.path();
            self.add(format!("{path}: it was changed: its SHA-256 differs from its receipt"));
        }
        Ok(is_same)
    }

    fn is_newest_hashed(&self) -> bool {
        self.hashed.is_some_and(|name| Some(name.to_string()) == self.snapshot)
    }

    /// Hashes the last snapshot that has a receipt. Of its receipts, only the uploader's has a
    /// hash.
    async fn check_hash(
        &mut self,
        bucket: &Bucket,
        checks: Checks<'_>,
        catalog: &Catalog,
        folder: Folder,
    ) -> Result<(), BucketError> {
        let Some(last) = catalog.receipts_of(folder).next_back() else { return Ok(()) };
        for name in Vec::from_iter(catalog.receipts_for(last.snapshot)) {
            if let Ok(Receipt { snapshot, sha256: Some(sha256), .. }) =
                Receipt::read(bucket, name, catalog.receipts[&name], checks.keys).await?
                && catalog.size(snapshot.name) == Some(snapshot.bytes)
            {
                let is_same = self.require_hash(bucket, snapshot, sha256).await?;
                self.hashed = is_same.then_some(snapshot.name);
                break;
            }
        }
        Ok(())
    }

    /// Returns the folder of the newest snapshot's log, and whether nothing follows the snapshot
    /// yet.
    async fn check_newest(
        &mut self,
        bucket: &Bucket,
        checks: Checks<'_>,
        catalog: &Catalog,
    ) -> Result<(Option<Folder>, bool), BucketError> {
        let Some(last) = catalog.snapshots.last().copied() else {
            self.add(format!("{} has no snapshot under this URL", checks.cluster));
            return Ok((None, false));
        };
        let logs = folders(bucket, checks.cluster).await?;
        let folder = self.choose(catalog, logs, last.name);
        let newest = folder.and_then(|folder| catalog.snapshots_of(folder).pop()).unwrap_or(last);
        (self.snapshot, self.last_index) = (Some(newest.name.to_string()), newest.name.index);
        self.require_content(newest);
        let since = newest.name.saved_s + 1..=(checks.now_ms)() / 1000;
        let names = catalog
            .snapshots
            .iter()
            .map(|one| one.name)
            .chain(catalog.receipts.keys().map(|one| one.snapshot));
        if let Some(rival) = names
            .filter(|name| {
                name.incarnation < newest.name.incarnation && since.contains(&name.saved_s)
            })
            .max()
        {
            self.add(format!(
                "{rival} is newer than incarnation {}, which was checked; restore again with a \
                 higher --incarnation, or move the unused incarnation away",
                newest.name.incarnation
            ));
        }
        let Some(folder) = folder else { return Ok((None, false)) };
        if let Some(name) = catalog.receipts_of(folder).next_back() {
            match Receipt::read(bucket, name, catalog.receipts[&name], checks.keys).await? {
                Ok(receipt) => {
                    self.require(catalog, &Reference::Snapshot(receipt.snapshot), &name.path());
                    if !receipt.is_continuous {
                        self.add_without_log(name.snapshot, checks);
                        return Ok((Some(folder), false));
                    }
                }
                Err(finding) => self.add(finding),
            }
        }
        let listing = Listing::new(bucket, folder, newest.name.index).await?;
        // Before the downloads, which can take longer than the allowed age.
        let now_ms = (checks.now_ms)();
        let (chain, _) = listing.scan(bucket, &checks.scan(folder, newest.name, None)).await?;
        let is_waiting =
            chain.objects.is_empty() && chain.findings.is_empty() && self.findings.is_empty();
        self.add_newest(&chain, now_ms, checks.max_age);
        self.findings.extend(listing.strays.iter().map(ToString::to_string));
        // The log shows whether the newest snapshot was deleted together with its receipt.
        let receipts = chain.objects.iter().flat_map(|stored| {
            stored.requires.iter().flatten().filter_map(move |object| match object {
                Reference::Receipt(name)
                    if name.folder() == folder && name.snapshot >= newest.name =>
                {
                    Some((*name, &stored.path))
                }
                _ => None,
            })
        });
        if let Some((name, named_by)) = receipts.max()
            && !catalog.receipts.contains_key(&name)
        {
            let later = Catalog::list(bucket, Some(checks.cluster)).await?;
            self.require(&later, &Reference::Receipt(name), named_by);
        }
        Ok((Some(folder), is_waiting))
    }

    fn add_without_log(&mut self, snapshot: Name, checks: Checks<'_>) {
        let saved = time(snapshot.saved_ms());
        self.unchecked.push(format!("writes since {saved}: continuous backup is off"));
        if Duration::from_millis((checks.now_ms)().abs_diff(snapshot.saved_ms())) > checks.max_age {
            self.add(format!(
                "the backup has no log, and its last signed snapshot is from {saved}, which \
                 exceeds --max-age; give more than the schedule's interval, or see `twinkeep \
                 backup schedule set --continuous`"
            ));
        }
    }

    /// Returns the folder of the newest snapshot's log, unless there is none or it is ambiguous.
    fn choose(&mut self, catalog: &Catalog, logs: Vec<Folder>, newest: Name) -> Option<Folder> {
        let mut folders = catalog.folders();
        folders.extend(logs);
        for later in folders.iter().filter(|folder| folder.incarnation > newest.incarnation) {
            self.findings.push(format!("{later} is the log of an incarnation without a snapshot"));
        }
        folders.retain(|folder| folder.incarnation == newest.incarnation);
        // A repeated restore differs from a copy that runs beside the cluster: it began after the
        // others had ended.
        let dates = |folder: Folder| catalog.receipts_of(folder).map(|name| name.snapshot.saved_s);
        let is_successor = |one: &Folder| {
            folders.iter().all(|other| other == one || dates(*other).max() < dates(*one).min())
        };
        if let Some(folder) = folders.iter().copied().find(is_successor) {
            return Some(folder);
        }
        let mut own = folders.iter();
        let problem = match (own.next(), own.next()) {
            (Some(one), Some(other)) => format!(
                "{one} and {other} have the same incarnation: two restored clusters use this URL"
            ),
            _ => format!(
                "incarnation {} has no log; see `twinkeep backup schedule set --continuous`",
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
                "no log object continues the newest snapshot; check `twinkeep backup schedule \
                 show`"
                    .to_owned(),
            );
        };
        self.objects = chain.objects.len() as u64;
        (self.last_index, self.complete_until_unix_ms) = (header.last, header.complete_ms);
        let distance = Duration::from_millis(now_ms.abs_diff(header.complete_ms));
        if distance > max_age {
            let (signed, seconds) = (time(header.complete_ms), distance.as_secs());
            self.findings.push(if header.complete_ms < now_ms {
                format!(
                    "the log is complete only until {signed}, {seconds} s ago, which exceeds \
                     --max-age: backup has stopped, or the newest objects were deleted"
                )
            } else {
                format!(
                    "the log claims to be complete until {signed}, {seconds} s from now; check \
                     the clocks"
                )
            });
        }
    }

    fn add_earlier(&mut self, chain: &Chain, is_declared: bool) {
        let mut findings = chain.findings.iter().map(ToString::to_string);
        if is_declared {
            let gap = findings.next().filter(|gap| !self.gaps.contains(gap));
            self.gaps.extend(gap);
        }
        findings.for_each(|finding| self.add(finding));
    }
}
