//! The names of one cluster's objects in a bucket.
//!
//! Names are not authenticated. They choose what is downloaded and can cause a refusal, but nothing
//! is restored because of a name alone.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{ClusterId, Epoch, Incarnation};
use twinkeep_delivery::log::Folder;
use twinkeep_delivery::snapshots::{Name, Stored};
use twinkeep_raft::recovery::Until;

pub(super) const SEE_LIST: &str = "see `twinkeep backup list`";

pub(super) struct Catalog {
    /// In log order; never empty.
    pub(super) snapshots: Vec<Stored>,
    /// The snapshot of `--name`.
    pub(super) named: Option<Stored>,
    pub(super) folders: Vec<Folder>,
    /// Includes the incarnations that are skipped.
    pub(super) highest_incarnation: Incarnation,
}

impl Catalog {
    /// Keeps the snapshots of the only cluster, or of the named snapshot's.
    pub(super) fn new(mut snapshots: Vec<Stored>, name: Option<&str>) -> anyhow::Result<Self> {
        ensure!(
            !snapshots.is_empty(),
            "no snapshot was found; give the URL that the schedule used, with the same prefix"
        );
        let is_match = |one: &&Stored| name.is_none_or(|name| one.name.to_string() == name.trim());
        let matches: Vec<_> = snapshots.iter().filter(is_match).copied().collect();
        let last = *matches
            .last()
            .with_context(|| format!("--name: no snapshot has this name; {SEE_LIST}"))?;
        ensure!(
            matches.iter().all(|one| one.name.cluster == last.name.cluster),
            "the bucket has snapshots of several clusters; give --cluster-id, {SEE_LIST}"
        );
        snapshots.retain(|one| one.name.cluster == last.name.cluster);
        let highest_incarnation = last.name.incarnation;
        Ok(Self {
            snapshots,
            named: name.and(Some(last)),
            folders: Vec::new(),
            highest_incarnation,
        })
    }

    /// Adds the log folders, and leaves out the `skipped` incarnations other than that of `--name`.
    pub(super) fn with_logs(
        mut self,
        folders: Vec<Folder>,
        skipped: &[Incarnation],
    ) -> anyhow::Result<Self> {
        self.folders = folders;
        self.highest_incarnation =
            self.incarnations().into_iter().fold(self.highest_incarnation, Ord::max);
        let named = self.named.map(|named| named.name.incarnation);
        let is_read = |incarnation| named == Some(incarnation) || !skipped.contains(&incarnation);
        self.snapshots.retain(|stored| is_read(stored.name.incarnation));
        self.folders.retain(|folder| is_read(folder.incarnation));
        ensure!(!self.snapshots.is_empty(), "--skip-incarnation leaves no snapshot; {SEE_LIST}");
        self.check_unambiguous()?;
        Ok(self)
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.last().cluster
    }

    fn last(&self) -> Name {
        self.snapshots.last().expect("a catalog is never empty").name
    }

    pub(super) fn names(&self) -> impl Iterator<Item = Name> {
        self.snapshots.iter().map(|stored| stored.name)
    }

    /// Requires `--name` after a wrong clock, a restored copy that wrote to the same bucket, or a
    /// snapshot under a replaced root key.
    fn check_unambiguous(&self) -> anyhow::Result<()> {
        if self.named.is_some() {
            return Ok(());
        }
        let last = self.last();
        let is_rival = |name: &Name| {
            name.incarnation == last.incarnation
                && (name.saved_s > last.saved_s || epoch(*name) > epoch(last))
        };
        if let Some(rival) = self.names().filter(is_rival).max() {
            bail!(self.ambiguity(rival));
        }
        self.check_one_writer(last.incarnation)
    }

    /// Describes a snapshot of any incarnation that is dated after the last one, if there is one.
    pub(super) fn later_snapshot(&self) -> Option<String> {
        let later = self.names().filter(|name| name.saved_s > self.last().saved_s).max();
        later.map(|rival| self.ambiguity(rival))
    }

    fn ambiguity(&self, rival: Name) -> String {
        format!(
            "{} is the latest snapshot by log position, but {rival} has a later date or root key; \
             give --name, {SEE_LIST}",
            self.last()
        )
    }

    /// Requires `--name` for a point in an incarnation that several restores have started.
    pub(super) fn check_one_writer(&self, incarnation: Incarnation) -> anyhow::Result<()> {
        ensure!(
            self.named.is_some() || self.logs(incarnation).count() <= 1,
            "several restored clusters wrote to the bucket as incarnation {incarnation}; give \
             --name, {SEE_LIST}"
        );
        Ok(())
    }

    /// Returns the snapshots that, by their names, are not after the point.
    pub(super) fn bases(&self, until: Until) -> anyhow::Result<Vec<Stored>> {
        let is_base = |one: &&Stored| !is_after(one.name.index, one.name.saved_ms(), until);
        let bases: Vec<_> = self.snapshots.iter().filter(is_base).copied().collect();
        ensure!(
            !bases.is_empty(),
            "the point is before the oldest snapshot, {}",
            self.snapshots[0].name
        );
        Ok(bases)
    }

    /// Returns an index beyond which the log is not needed for the point.
    pub(super) fn horizon(&self, base: Name, until: Until) -> Option<u64> {
        match until {
            Until::End => None,
            Until::Index(index) => Some(index),
            // A snapshot is dated after it was taken, so the next one may end before the time.
            Until::Time(unix_ms) => self
                .names()
                .filter(|name| name.incarnation == base.incarnation && name.index > base.index)
                .filter(|name| name.saved_ms() > unix_ms)
                .nth(1)
                .map(|name| name.index),
        }
    }

    pub(super) fn incarnations(&self) -> BTreeSet<Incarnation> {
        let logs = self.folders.iter().map(|folder| folder.incarnation);
        self.names().map(|name| name.incarnation).chain(logs).collect()
    }

    pub(super) fn logs(&self, incarnation: Incarnation) -> impl Iterator<Item = Folder> {
        self.folders.iter().copied().filter(move |folder| folder.incarnation == incarnation)
    }

    /// Tells whether a snapshot's root key was left behind, or may have been rotated in an
    /// incarnation since its creation. Whoever stole such a key can forge a later incarnation.
    pub(super) fn is_root_replaced(&self, base: Name, created_in: Option<Incarnation>) -> bool {
        self.names().filter(|name| name.root != base.root).any(|name| {
            (name > base && name.saved_s >= base.saved_s)
                || (Some(name.incarnation) >= created_in && epoch(name) > epoch(base))
        })
    }
}

pub(super) fn is_after(index: u64, saved_ms: UnixMs, until: Until) -> bool {
    match until {
        Until::End => false,
        Until::Index(last) => index > last,
        Until::Time(last_ms) => saved_ms > last_ms,
    }
}

pub(super) fn epoch(name: Name) -> Epoch {
    name.root.map_or(Epoch::FIRST, |label| label.epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

    fn stored(index: u64, saved_s: u64) -> Stored {
        let incarnation = Incarnation::FIRST;
        Stored {
            name: Name { cluster: CLUSTER, incarnation, index, saved_s, root: None },
            bytes: 1,
        }
    }

    fn folder(incarnation: u64, restore: Option<[u8; 16]>) -> Folder {
        Folder { cluster: CLUSTER, incarnation: Incarnation::new(incarnation).unwrap(), restore }
    }

    fn catalog(
        snapshots: &[Stored],
        folders: &[Folder],
        name: Option<&str>,
    ) -> anyhow::Result<Catalog> {
        Catalog::new(snapshots.to_vec(), name)?.with_logs(folders.to_vec(), &[])
    }

    #[test]
    fn ambiguous_bucket_needs_a_name_or_cluster() {
        let (old, new) = (stored(10, 100), stored(20, 200));
        let (mut rotated, mut foreign) = (old, new);
        rotated.name.root = Some("2-9fb2a169".parse().unwrap());
        foreign.name.cluster = ClusterId::from_bytes([2; 16]);
        let (one, two) = ([folder(1, None)], [folder(1, None), folder(1, Some([3; 16]))]);
        assert_eq!(catalog(&[old, new], &one, None).unwrap().last(), new.name);
        for (snapshots, folders, flag) in [
            ([old, foreign], &one[..], "--cluster-id"),
            ([old, stored(20, 50)], &one[..], "--name"),
            ([rotated, new], &one[..], "--name"),
            ([old, new], &two[..], "--name"),
        ] {
            let error = catalog(&snapshots, folders, None).err().unwrap().to_string();
            assert!(error.contains(flag), "{error}");
            let named = catalog(&snapshots, folders, Some(&snapshots[0].name.to_string())).unwrap();
            assert_eq!((named.named, named.cluster()), (Some(snapshots[0]), CLUSTER));
        }
        assert!(catalog(&[], &[], None).is_err() && catalog(&[old], &[], Some("other")).is_err());
    }

    #[test]
    fn later_snapshot_of_an_earlier_incarnation_is_found() {
        let mut restored = stored(20, 200);
        restored.name.incarnation = Incarnation::new(2).unwrap();
        let later = |old| catalog(&[old, restored], &[], None).unwrap().later_snapshot();
        assert_eq!(later(stored(10, 200)), None);
        assert!(later(stored(10, 201)).unwrap().contains("give --name"));
    }

    #[test]
    fn point_starts_from_an_earlier_snapshot_and_reads_past_the_next() {
        let all = [stored(10, 100), stored(20, 200), stored(30, 300)];
        let catalog = catalog(&all, &[], None).unwrap();
        assert_eq!(catalog.bases(Until::Index(20)).unwrap(), all[..2]);
        assert_eq!(catalog.bases(Until::Time(199_999)).unwrap(), all[..1]);
        for early in [Until::Index(9), Until::Time(99_999)] {
            assert!(catalog.bases(early).unwrap_err().to_string().contains("before the oldest"));
        }
        assert_eq!(catalog.horizon(all[0].name, Until::Time(199_999)), Some(30));
        assert_eq!(catalog.horizon(all[1].name, Until::Time(250_000)), None);
    }

    #[test]
    fn skipped_incarnation_is_not_read_but_its_number_is_used_up() {
        let folders = vec![folder(1, None), folder(3, Some([3; 16]))];
        let skip = |number| {
            Catalog::new(vec![stored(10, 100)], None)?
                .with_logs(folders.clone(), &[Incarnation::new(number)?])
        };
        let catalog = skip(3).unwrap();
        assert_eq!(catalog.incarnations(), [Incarnation::FIRST].into());
        assert_eq!(catalog.highest_incarnation.get(), 3);
        assert!(skip(1).is_err());
    }

    #[test]
    fn root_keys_of_different_incarnations_are_compared_by_label() {
        let history = [(1, "1"), (1, "2-aaaaaaaa"), (1, "3-bbbbbbbb"), (2, "1"), (2, "2-cccccccc")];
        let all: Vec<_> = (1..)
            .zip(history)
            .map(|(at, (incarnation, root))| {
                let mut stored = stored(at, at);
                stored.name.incarnation = Incarnation::new(incarnation).unwrap();
                stored.name.root = root.parse().ok();
                stored
            })
            .collect();
        let replaced = |all: &[Stored]| {
            let catalog = catalog(all, &[], None).unwrap();
            all.iter()
                .map(|Stored { name, .. }| {
                    catalog.is_root_replaced(*name, name.root.and(Some(name.incarnation)))
                })
                .collect::<Vec<_>>()
        };
        assert_eq!(replaced(&all), [true, true, true, true, false]);
        assert_eq!(replaced(&all[..4]), [true; 4]);
        assert!(catalog(&all, &[], None).unwrap().is_root_replaced(all[4].name, None));
    }
}
