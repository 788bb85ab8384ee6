//! Finds the objects that a leader uploaded without replicating that, by their names alone.

use std::collections::{HashMap, HashSet};

use super::{Catalog, Reference};
use crate::bucket::{Bucket, BucketError};
use crate::log::{Folder, Listing, Name};

/// Most log objects, and most snapshots, that one survey returns. The latest are kept.
const FOUND_MAX: usize = 64;
/// Receipts that are named again, because a former leader's upload can finish late.
const RECEIPTS_MAX: usize = 3;

/// Returns the log objects from an index on that may have no successor.
pub(crate) async fn log_ends(
    bucket: &Bucket,
    folder: Folder,
    from: u64,
) -> Result<Vec<Reference>, BucketError> {
    bucket.checked(&folder.to_string()).await?;
    let listing = Listing::new(bucket, folder, from).await?;
    let names = || listing.objects.iter().map(|(name, _)| name);
    let followed: HashSet<_> =
        names().filter(|name| name.after < name.last).map(|name| name.after).collect();
    // Names do not show which of two objects with the same last index is followed.
    let mut counts = HashMap::<u64, usize>::new();
    names().for_each(|name| *counts.entry(name.last).or_default() += 1);
    let is_end = |name: &&Name| !followed.contains(&name.last) || counts[&name.last] > 1;
    let mut ends: Vec<_> = names().filter(is_end).map(Name::reference).collect();
    ends.sort_unstable();
    Ok(ends.split_off(ends.len().saturating_sub(FOUND_MAX)))
}

impl Catalog {
    /// Returns an incarnation's latest receipts, and the snapshots since then that have none.
    #[must_use]
    pub fn latest(&self, folder: Folder) -> Vec<Reference> {
        let receipts: Vec<_> = self.receipts_of(folder).rev().take(RECEIPTS_MAX).collect();
        let from = receipts.last().map_or(0, |name| name.snapshot.index);
        let mut snapshots = self.snapshots_of(folder);
        snapshots
            .retain(|one| one.name.index >= from && self.receipts_for(one.name).next().is_none());
        let snapshots = snapshots.into_iter().rev().take(FOUND_MAX).map(Reference::Snapshot);
        receipts.into_iter().map(Reference::Receipt).chain(snapshots).collect()
    }

    /// Returns the index from which no receipt has covered an incarnation's log. Of a log from
    /// before receipts, only the part since its newest snapshot counts.
    #[must_use]
    pub fn uncovered_from(&self, folder: Folder) -> u64 {
        let receipt = self.receipts_of(folder).next_back().map(|name| name.snapshot);
        let newest = receipt.or_else(|| self.snapshots_of(folder).pop().map(|one| one.name));
        newest.map_or(0, |name| name.index)
    }
}
