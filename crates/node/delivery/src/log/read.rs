//! Lists and downloads a log.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::id::{ClusterId, Epoch};

use super::chain::{self, Chain, Checked, FINDINGS_MAX, Finding, Scan};
use super::name::{Folder, Name, cluster_folder};
use super::object;
use crate::bucket::{Bucket, BucketError, explain, text};

/// Most objects that are listed: 46 days of uninterrupted changes.
const LISTED_MAX: usize = 2_000_000;
/// Most downloads at a time.
pub(super) const DOWNLOADS_MAX: usize = 32;

/// Returns a cluster's log folders, by incarnation. Other names are left out.
///
/// # Errors
/// When the bucket cannot be listed.
pub async fn folders(bucket: &Bucket, cluster: ClusterId) -> Result<Vec<Folder>, BucketError> {
    let parent = Path::from(cluster_folder(cluster));
    let listed = bucket.store.list_with_delimiter(Some(&parent)).await.map_err(explain)?;
    let mut folders: Vec<_> =
        listed.common_prefixes.iter().filter_map(|path| Folder::parse(path.as_ref())).collect();
    folders.sort_unstable_by_key(|folder| (folder.incarnation, folder.restore));
    Ok(folders)
}

/// Returns the last entry that the names in a folder claim, but at least `from`.
///
/// # Errors
/// When the bucket cannot be listed.
pub async fn last_listed(bucket: &Bucket, folder: Folder, from: u64) -> Result<u64, BucketError> {
    let listing = Listing::new(bucket, folder, from).await?;
    Ok(listing.objects.iter().map(|(name, _)| name.last).fold(from, Ord::max))
}

/// Returns the longest chain of valid objects that continues a snapshot.
///
/// # Errors
/// When the bucket cannot be read, or the spool cannot be written. Everything else is a finding.
pub async fn scan(bucket: &Bucket, scan: Scan<'_>) -> Result<Chain, BucketError> {
    let listing = Listing::new(bucket, scan.folder, scan.from).await?;
    let (mut chain, _) = listing.scan(bucket, &scan).await?;
    chain.findings.extend(listing.strays);
    chain.findings.truncate(FINDINGS_MAX);
    Ok(chain)
}

/// The objects of a folder that end at an index or later.
pub(crate) struct Listing {
    /// Names and sizes.
    pub(crate) objects: Vec<(Name, u64)>,
    /// Objects with other names.
    pub(super) strays: Vec<Finding>,
}

impl Listing {
    pub(crate) async fn new(
        bucket: &Bucket,
        folder: Folder,
        from: u64,
    ) -> Result<Self, BucketError> {
        let prefix = Path::from(folder.to_string());
        let offset = Path::from(format!("{folder}/{from:020}"));
        let mut listed = bucket.store.list_with_offset(Some(&prefix), &offset);
        let (mut objects, mut strays) = (Vec::new(), Vec::new());
        for _ in 0..=LISTED_MAX {
            let Some(object) = listed.try_next().await.map_err(explain)? else {
                return Ok(Self { objects, strays });
            };
            match Name::parse(object.location.as_ref()) {
                Some(name) => objects.push((name, object.size)),
                None if strays.len() < FINDINGS_MAX => strays.push(Finding {
                    path: object.location.into(),
                    problem: "it was added or renamed: no log object has such a name".to_owned(),
                    loses_entries: false,
                }),
                None => {}
            }
        }
        Err(text(format!(
            "{folder} has more than {LISTED_MAX} objects after entry {from}; start from a later \
             snapshot"
        )))
    }

    /// Downloads what a scan needs, and returns the result of [`chain::decide`].
    pub(super) async fn scan(
        &self,
        bucket: &Bucket,
        scan: &Scan<'_>,
    ) -> Result<(Chain, bool), BucketError> {
        let wanted = self.select(scan);
        let (total, mut checked) = (wanted.len() as u64, Vec::with_capacity(wanted.len()));
        let mut downloads = stream::iter(wanted)
            .map(|(name, size)| download(bucket, name, size, scan.keys, scan.spool))
            .buffer_unordered(DOWNLOADS_MAX);
        let mut claimed_epoch = None;
        while let Some((name, outcome, epoch)) = downloads.try_next().await? {
            checked.push((name, outcome));
            claimed_epoch = claimed_epoch.max(epoch);
            (scan.progress)(checked.len() as u64, total);
        }
        let (chain, is_declared) = chain::decide(checked, scan);
        Ok((Chain { claimed_epoch, ..chain }, is_declared))
    }

    /// Returns the objects in a scan's range, and the next one. If the chain ends early, that one
    /// shows whether objects are missing.
    fn select(&self, scan: &Scan<'_>) -> Vec<(Name, u64)> {
        let is_needed = |name: &Name| scan.until.is_none_or(|until| name.after < until);
        let later = || self.objects.iter().copied().filter(|(name, _)| name.last >= scan.from);
        let next = later()
            .filter(|(name, _)| !is_needed(name))
            .min_by_key(|(name, _)| (name.after, name.last, name.hash));
        later().filter(|(name, _)| is_needed(name)).chain(next).collect()
    }
}

/// Returns an object's name, whether it is valid, and the epoch that it claims.
pub(super) async fn download(
    bucket: &Bucket,
    name: Name,
    size: u64,
    keys: &[PublicKey],
    spool: Option<&std::path::Path>,
) -> Result<(Name, Checked, Option<Epoch>), BucketError> {
    let path = name.path();
    let read = bucket.get(&path, size).await;
    let Some(bytes) = read.map_err(|error| text(format!("cannot read {path}: {error}")))? else {
        return Ok((name, Err("it was changed: no log object is so large".to_owned()), None));
    };
    let checked = chain::check(name, &bytes, keys);
    let header = match &checked {
        Ok((stored, _)) => Some(stored.header),
        Err(_) => object::open(&bytes).ok().map(|(header, ..)| header),
    };
    let own = header.filter(|header| header.folder.cluster == name.folder.cluster);
    let epoch = own.and_then(|header| header.root).map(|root| root.epoch);
    if let (Ok((stored, _)), Some(spool)) = (&checked, spool) {
        let written = tokio::fs::write(spool.join(hex::encode(stored.sha256)), bytes).await;
        written.map_err(|error| text(format!("cannot write to {}: {error}", spool.display())))?;
    }
    Ok((name, checked, epoch))
}
