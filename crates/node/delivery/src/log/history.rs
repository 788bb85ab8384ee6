//! Checks every object of a cluster that has receipts: it is unchanged, and the objects that it
//! names exist or have expired.
//!
//! The cluster may write and delete meanwhile. An object is uploaded before it is named, and a
//! receipt before the deletions that it allows, so a second listing settles every doubt.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};

use super::chain::{FINDINGS_MAX, Stored, break_before};
use super::name::Folder;
use super::object::Link;
use super::read::{DOWNLOADS_MAX, Listing, download, folders};
use super::verify::{Checks, Report};
use crate::bucket::{Bucket, BucketError};
use crate::receipts::{self, Catalog, Receipt, Reference};
use crate::snapshots;

/// The state of one check.
pub(super) struct History<'a> {
    bucket: &'a Bucket,
    checks: Checks<'a>,
    catalog: Catalog,
    /// The receipts that were read, or why they are invalid.
    receipts: BTreeMap<receipts::Name, Result<Receipt, String>>,
    /// For each incarnation, the index before which retention may delete.
    retained_from: BTreeMap<Folder, u64>,
    /// For each incarnation, the index of the first snapshot after `--expired-before`.
    unexpired_from: BTreeMap<Folder, u64>,
    /// Objects that still have to be found, each with the path of an object that names it.
    wanted: BTreeMap<Reference, String>,
    /// Log objects from cluster version 23 on that nothing names so far.
    unnamed: BTreeSet<Reference>,
    /// Whether a log object is from an earlier cluster version.
    has_earlier_log: bool,
}

impl<'a> History<'a> {
    /// Adds the findings, the gaps and what cannot be checked to a report.
    pub(super) async fn check(
        bucket: &'a Bucket,
        checks: Checks<'a>,
        report: &mut Report,
    ) -> Result<Self, BucketError> {
        let mut history = Self {
            bucket,
            checks,
            catalog: Catalog::default(),
            receipts: BTreeMap::new(),
            retained_from: BTreeMap::new(),
            unexpired_from: BTreeMap::new(),
            wanted: BTreeMap::new(),
            unnamed: BTreeSet::new(),
            has_earlier_log: false,
        };
        history.read_receipts().await?;
        if !history.receipts.is_empty() {
            history.check_snapshots(report).await?;
            for folder in folders(bucket, checks.cluster).await? {
                history.check_log(folder, report).await?;
            }
            history.note_unnamed(report);
            history.find_wanted(report).await?;
        }
        history.note_earlier(report);
        Ok(history)
    }

    /// Tells whether the log after a snapshot is still needed, and may be from before receipts.
    pub(super) fn needs_scan(&self, folder: Folder, snapshot: snapshots::Stored) -> bool {
        let mut earlier =
            self.receipts.iter().take_while(|(name, _)| name.snapshot <= snapshot.name);
        !self.has_expired(&Reference::Snapshot(snapshot))
            && !earlier.any(|(name, read)| name.folder() == folder && has_hash(read))
    }

    fn has_expired(&self, object: &Reference) -> bool {
        let before_ms = self.checks.expired_before_ms;
        let is_declared = match object {
            // A log is of no use without an earlier snapshot, and is younger than that snapshot.
            Reference::Log { folder, last, .. } => {
                before_ms > 0 && self.unexpired_from.get(folder).is_none_or(|from| last < from)
            }
            Reference::Receipt(name) => name.snapshot.saved_ms() < before_ms,
            Reference::Snapshot(stored) => stored.name.saved_ms() < before_ms,
        };
        let mut retained = self.retained_from.iter();
        is_declared
            || self.checks.skipped.contains(&object.incarnation())
            || match object {
                Reference::Snapshot(stored)
                    if self.catalog.receipts_for(stored.name).next().is_some() =>
                {
                    self.catalog
                        .receipts_for(stored.name)
                        .all(|name| self.has_expired(&Reference::Receipt(name)))
                }
                _ => retained
                    .any(|(folder, from)| object.belongs_to(*folder) && object.index() < *from),
            }
    }

    /// Lists the snapshots again, and reads the receipts that are new.
    async fn read_receipts(&mut self) -> Result<(), BucketError> {
        let mut failed = None;
        loop {
            self.catalog = Catalog::list(self.bucket, Some(self.checks.cluster)).await?;
            if let Some((name, error)) = failed
                && self.catalog.receipts.contains_key(&name)
            {
                return Err(error);
            }
            failed = self.read_listed_receipts().await.err();
            if failed.is_none() {
                return Ok(());
            }
        }
    }

    async fn read_listed_receipts(&mut self) -> Result<(), (receipts::Name, BucketError)> {
        let (bucket, keys, mut new) =
            (self.bucket, self.checks.keys, self.catalog.receipts.clone());
        new.retain(|name, _| {
            !self.receipts.contains_key(name)
                && name.snapshot.saved_ms() >= self.checks.expired_before_ms
        });
        let mut downloads = stream::iter(new)
            .map(
                |(name, size)| async move { (name, Receipt::read(bucket, name, size, keys).await) },
            )
            .buffered(DOWNLOADS_MAX);
        while let Some((name, read)) = downloads.next().await {
            let read = read.map_err(|error| (name, error))?;
            self.unexpired_from.entry(name.folder()).or_insert(name.snapshot.index);
            if let Ok(receipt) = &read {
                let from = self.retained_from.entry(name.folder()).or_default();
                *from = receipt.expired_before.max(*from);
            }
            self.receipts.insert(name, read);
        }
        Ok(())
    }

    /// Accepts a failed download only if retention has deleted the object since it was listed.
    async fn excuse(&mut self, object: Reference, error: BucketError) -> Result<(), BucketError> {
        if !self.has_expired(&object) {
            self.read_receipts().await?;
        }
        if self.has_expired(&object) { Ok(()) } else { Err(error) }
    }

    fn want(&mut self, objects: impl IntoIterator<Item = Reference>, named_by: &str) {
        for object in objects {
            if !self.has_expired(&object) {
                self.wanted.entry(object).or_insert_with(|| named_by.to_owned());
            }
        }
    }

    async fn check_snapshots(&mut self, report: &mut Report) -> Result<(), BucketError> {
        for (name, read) in self.receipts.clone() {
            let Receipt { snapshot, sha256, requires, .. } = match read {
                _ if self.has_expired(&Reference::Receipt(name)) => continue,
                Ok(receipt) => receipt,
                Err(finding) => {
                    report.add(finding);
                    continue;
                }
            };
            self.want(requires.into_iter().chain([Reference::Snapshot(snapshot)]), &name.path());
            let Some(sha256) = sha256.filter(|_| report.hashed != Some(snapshot.name)) else {
                continue;
            };
            if self.catalog.size(snapshot.name) == Some(snapshot.bytes)
                && let Err(error) = report.require_hash(self.bucket, snapshot, sha256).await
            {
                self.excuse(Reference::Receipt(name), error).await?;
            }
        }
        Ok(())
    }

    async fn check_log(&mut self, folder: Folder, report: &mut Report) -> Result<(), BucketError> {
        let (bucket, keys) = (self.bucket, self.checks.keys);
        let Listing { mut objects, strays } = Listing::new(bucket, folder, 0).await?;
        strays.iter().for_each(|stray| report.add(stray.to_string()));
        objects.retain(|(name, _)| !self.has_expired(&name.reference()));
        // Parents come first.
        objects.sort_unstable_by_key(|(name, _)| (name.last, name.after, name.hash));
        let mut downloads =
            stream::iter(objects)
                .map(|(name, size)| async move {
                    (name, download(bucket, name, size, keys, None).await)
                })
                .buffered(DOWNLOADS_MAX);
        let mut end = None;
        while let Some((name, read)) = downloads.next().await {
            match read {
                Ok((_, Ok((stored, _)), _)) => self.follow(&stored, end, report),
                Ok((_, Err(problem), _)) => report.add(format!("{}: {problem}", name.path())),
                Err(error) => self.excuse(name.reference(), error).await?,
            }
            end = Some(name.last);
        }
        Ok(())
    }

    /// Notes what a valid log object names. `end` is the last index of the objects before it.
    fn follow(&mut self, stored: &Stored, end: Option<u64>, report: &mut Report) {
        let Stored { path, header, sha256, requires } = stored;
        let Some(requires) = requires else {
            self.has_earlier_log = true;
            return;
        };
        match (header.link, end) {
            (Link::Follows(previous), _) => {
                let parent = Reference::log(header.folder, header.after, &previous);
                if !self.unnamed.remove(&parent) {
                    self.want([parent], path);
                }
            }
            (Link::Begins(cause), Some(end)) if report.gaps.len() < FINDINGS_MAX => {
                report.gaps.push(break_before(stored, Some(cause), end).to_string());
            }
            (Link::Begins(_), _) => {}
        }
        self.want(requires.iter().copied(), path);
        self.unnamed.insert(Reference::log(header.folder, header.last, sha256));
    }

    /// Lists the bucket again, and reports the named objects that neither exist nor have expired.
    async fn find_wanted(&mut self, report: &mut Report) -> Result<(), BucketError> {
        for folder in folders(self.bucket, self.checks.cluster).await? {
            let listed = Listing::new(self.bucket, folder, 0).await?.objects;
            // By hash alone: a restore knows the last entry that it applied, not the object's last.
            let hashes: BTreeSet<_> = listed.iter().map(|(name, _)| name.hash).collect();
            self.wanted.retain(|object, _| {
                !matches!(
                    object,
                    Reference::Log { hash, .. }
                        if object.belongs_to(folder) && hashes.contains(hash)
                )
            });
        }
        self.read_receipts().await?;
        for (object, named_by) in self.wanted.iter().filter(|(object, _)| !self.has_expired(object))
        {
            report.require(&self.catalog, object, named_by);
        }
        Ok(())
    }

    fn note_unnamed(&self, report: &mut Report) {
        let receipts = self.receipts.keys().copied().map(Reference::Receipt);
        let unnamed = receipts
            .chain(self.unnamed.iter().copied())
            .filter(|object| !self.wanted.contains_key(object) && !self.has_expired(object));
        report.tail.extend(unnamed.take(FINDINGS_MAX).map(|object| object.to_string()));
    }

    /// Reports what was written without a receipt's hash.
    fn note_earlier(&self, report: &mut Report) {
        let is_hashed = |name| self.receipts.get(&name).is_some_and(has_hash);
        let mut count = 0;
        for stored in &self.catalog.snapshots {
            if !self.has_expired(&Reference::Snapshot(*stored))
                && !self.catalog.receipts_for(stored.name).any(is_hashed)
            {
                report.require_content(*stored);
                count += 1;
            }
        }
        if count > 0 {
            report.unchecked.push(format!(
                "the contents of snapshots without a signed hash ({count}): they are from before \
                 cluster version 23, or their leader was interrupted"
            ));
        }
        if self.has_earlier_log || self.catalog.receipts.is_empty() {
            report.unchecked.push(
                "whether older snapshots, the ends of earlier chains or earlier incarnations from \
                 before cluster version 23 were deleted"
                    .to_owned(),
            );
        }
    }
}

fn has_hash(read: &Result<Receipt, String>) -> bool {
    read.as_ref().is_ok_and(|receipt| receipt.sha256.is_some())
}
