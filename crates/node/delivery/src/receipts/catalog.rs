//! The names of snapshots and receipts in a bucket.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt as _;
use object_store::path::Path;
use twinkeep_core::id::ClusterId;

use super::Name;
use crate::bucket::{Bucket, BucketError, explain, text};
use crate::log::Folder;
use crate::snapshots::{self, Departure, Stored};

/// Most objects that are listed: 100,000 snapshots with their receipts.
const LISTED_MAX: usize = 200_000;

/// One listing. Nothing in it is authenticated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// Oldest first within a cluster.
    pub snapshots: Vec<Stored>,
    /// Names and sizes.
    pub receipts: BTreeMap<Name, u64>,
    /// When incarnations stopped using this location.
    pub departures: Vec<Departure>,
}

impl Catalog {
    /// Lists the objects of one cluster or of all. Objects with other names are left out.
    ///
    /// # Errors
    /// When the bucket cannot be listed, or the folder has too many objects.
    pub async fn list(bucket: &Bucket, cluster: Option<ClusterId>) -> Result<Self, BucketError> {
        let folder =
            Path::from(cluster.map_or_else(|| snapshots::ROOT.to_owned(), snapshots::folder));
        let (mut objects, mut found) = (bucket.store.list(Some(&folder)), Self::default());
        for _ in 0..=LISTED_MAX {
            let Some(object) = objects.try_next().await.map_err(explain)? else {
                found.snapshots.sort_unstable();
                return Ok(found);
            };
            let (path, bytes) = (object.location.as_ref(), object.size);
            found.snapshots.extend(snapshots::Name::parse(path).map(|name| Stored { name, bytes }));
            found.receipts.extend(Name::parse(path).map(|name| (name, bytes)));
            found.departures.extend(Departure::parse(path));
        }
        Err(text(format!("{folder} has more than {LISTED_MAX} objects; delete or move older ones")))
    }

    /// Returns the receipts of one incarnation, oldest first.
    pub fn receipts_of(&self, folder: Folder) -> impl DoubleEndedIterator<Item = Name> {
        self.receipts.keys().copied().filter(move |name| name.folder() == folder)
    }

    /// Returns the snapshots of one incarnation, without those that another restore with the same
    /// incarnation has a receipt for.
    #[must_use]
    pub fn snapshots_of(&self, folder: Folder) -> Vec<Stored> {
        let is_own = |stored: &Stored| {
            stored.name.incarnation == folder.incarnation
                && self.receipts_for(stored.name).all(|name| name.folder() == folder)
        };
        self.snapshots.iter().copied().filter(is_own).collect()
    }

    /// Returns the snapshots that count towards `--keep`. Once there are receipts, a snapshot needs
    /// one, so that forged names cannot make real snapshots expire without a finding.
    #[must_use]
    pub fn counted(&self, folder: Folder) -> Vec<Stored> {
        let first = self.receipts_of(folder).next();
        let mut all = self.snapshots_of(folder);
        all.retain(|one| {
            first.is_none_or(|first| one.name < first.snapshot)
                || self.receipts_for(one.name).next().is_some()
        });
        all
    }

    /// Returns each incarnation's newest receipt, if neither its snapshot nor a later one exists.
    #[must_use]
    pub fn lost(&self) -> Vec<Name> {
        let newest =
            self.folders().into_iter().filter_map(|folder| self.receipts_of(folder).next_back());
        newest
            .filter(|name| {
                self.snapshots_of(name.folder()).iter().all(|one| one.name < name.snapshot)
            })
            .collect()
    }

    /// Returns a snapshot's receipts. Two leaders can each write one.
    pub(crate) fn receipts_for(&self, snapshot: snapshots::Name) -> impl Iterator<Item = Name> {
        let later = self.receipts.range(Name { snapshot, restore: None, hash: [0; 8] }..);
        later.map(|(name, _)| *name).take_while(move |name| name.snapshot == snapshot)
    }

    /// Returns the incarnations that have receipts.
    #[must_use]
    pub fn folders(&self) -> BTreeSet<Folder> {
        self.receipts.keys().map(Name::folder).collect()
    }

    /// Returns a snapshot's size, if it exists.
    pub(crate) fn size(&self, name: snapshots::Name) -> Option<u64> {
        let at = self.snapshots.binary_search_by_key(&name, |stored| stored.name).ok()?;
        Some(self.snapshots[at].bytes)
    }
}
