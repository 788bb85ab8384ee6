//! Chooses the newest state in a bucket and the point to restore. Whatever would lose entries or
//! undo a change of trust is refused, unless a flag accepts it.
//!
//! Names in a bucket are not authenticated. They choose what is downloaded and can cause a refusal,
//! but nothing is restored because of a name alone.

use anyhow::{Context as _, bail, ensure};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{ClusterId, Epoch, Incarnation};
use twinkeep_core::recovery::trust_changes;
use twinkeep_delivery::log::{Finding, Folder};
use twinkeep_delivery::snapshots::{Name, Stored};
use twinkeep_pki::text::plain;
use twinkeep_raft::recovery::Until;

use super::file::root_key;
use super::point::{Origin, Point};
use super::report::{PRINTED_MAX, time, warn};
use super::source::{Base, Replayed, Source};

const SEE_LIST: &str = "see `twinkeep cluster snapshot list`";
const ROOT_KEY: &str = "root key";

/// The arguments that choose what is restored from a bucket.
#[derive(Debug, clap::Args)]
pub(super) struct BucketArgs {
    /// The cluster, if several clusters share the bucket.
    #[arg(long, value_name = "ID", conflicts_with = "file")]
    cluster_id: Option<ClusterId>,
    /// The snapshot to start from.
    #[arg(long, conflicts_with = "file")]
    name: Option<String>,
    /// The last log entry to restore.
    #[arg(long, value_name = "INDEX", conflicts_with_all = ["file", "until_ms"])]
    until_index: Option<u64>,
    /// The time to restore, in milliseconds since 1970.
    #[arg(long, value_name = "TIME", conflicts_with = "file")]
    until_ms: Option<UnixMs>,
    /// Restore what is intact, even if entries are lost.
    #[arg(long, conflicts_with = "file")]
    accept_loss: bool,
    /// Go back before a change of the root key, the operators or the CAs.
    #[arg(long, conflicts_with = "file")]
    undo_trust_changes: bool,
}

/// The names of one cluster's objects.
pub(super) struct Catalog {
    /// In log order; never empty.
    snapshots: Vec<Stored>,
    /// The snapshot of `--name`.
    named: Option<Stored>,
    folders: Vec<Folder>,
}

impl BucketArgs {
    /// Lists the bucket, and checks that the newest snapshot is unambiguous unless one is named.
    pub(super) fn list(&self, source: &Source<'_>) -> anyhow::Result<Catalog> {
        let mut catalog = Catalog::new(source.snapshots(self.cluster_id)?, self.name.as_deref())?;
        catalog.folders = source.folders(catalog.cluster())?;
        catalog.check_unambiguous()?;
        Ok(catalog)
    }

    /// Builds the newest state and, if it differs, the state to restore.
    pub(super) fn build<'a>(
        &self,
        source: &Source<'a>,
        catalog: &Catalog,
    ) -> anyhow::Result<Point<'a>> {
        let until = self.until();
        let candidates = catalog.bases(until)?;
        let named = catalog.named.map(|stored| {
            ensure!(source.has_bundle(stored.name), no_bundle(stored.name));
            source.fetch(stored)?.map_err(anyhow::Error::msg)
        });
        let named = named.transpose()?;
        let fetched = self.newest_snapshot(source, catalog, named.as_ref())?;
        let last = fetched.as_ref().or(named.as_ref()).context("no snapshot can be restored")?;
        // Damage counts even after the point, because it can hide a revocation.
        let newest = source.replay(last, Until::End, None)?;
        let mut losses = losses(&newest.findings);
        losses.extend(catalog.logs_without_snapshot(last.name.incarnation));
        self.accept(&losses)?;
        for finding in newest.findings.iter().filter(|finding| !finding.loses_entries) {
            warn(&finding.to_string());
        }

        let earlier = match (&named, until) {
            (None, Until::Index(_) | Until::Time(_)) => self.base(source, &candidates, last)?,
            _ => None,
        };
        let base = earlier.as_ref().or(named.as_ref()).unwrap_or(last);
        ensure!(
            !is_saved_after(base, until),
            "the point is before the snapshot {}; give an earlier --name, {SEE_LIST}",
            base.name
        );
        let claimed_epoch = newest.claimed_epoch.max(catalog.highest_epoch());
        let (replayed, later) = if until == Until::End && base.name == last.name {
            (newest, None)
        } else {
            let replayed = source.replay(base, until, catalog.horizon(base.name, until))?;
            self.check_reached(&replayed, catalog)?;
            // The log of a running cluster may have grown since the newest state was built.
            let later = Some(newest).filter(|newest| newest.index >= replayed.index);
            (replayed, later)
        };
        let point = Point {
            root: base.root,
            index: replayed.index,
            unix_ms: match until {
                Until::Time(unix_ms) if replayed.is_reached => unix_ms,
                _ => replayed.complete_ms,
            },
            complete_ms: later.as_ref().unwrap_or(&replayed).complete_ms,
            later: later.filter(|later| later.index > replayed.index).map(|later| later.state),
            state: replayed.state,
            incarnation: last.name.incarnation,
            origin: Some(Origin {
                snapshot: base.name,
                highest_incarnation: catalog.highest_incarnation(),
            }),
        };
        self.check_trust(&point, claimed_epoch > Some(epoch(base.name)))?;
        Ok(point)
    }

    fn until(&self) -> Until {
        self.until_index.map(Until::Index).or(self.until_ms.map(Until::Time)).unwrap_or(Until::End)
    }

    /// Returns the last usable snapshot. With a named one, only its successors count.
    fn newest_snapshot<'a>(
        &self,
        source: &Source<'a>,
        catalog: &Catalog,
        named: Option<&Base<'_>>,
    ) -> anyhow::Result<Option<Base<'a>>> {
        let skip = |name: Name| {
            warn(&format!(
                "{name} is from another restore or recovery than --name; revocations and key \
                 disables in it are not applied"
            ));
        };
        for stored in catalog.snapshots.iter().rev() {
            let name = stored.name;
            if named.is_some_and(|named| name <= named.name) {
                break;
            }
            if named.is_some_and(|named| name.incarnation != named.name.incarnation) {
                skip(name);
            } else if !source.has_bundle(name) {
                self.accept(&[no_bundle(name)])?;
            } else {
                match source.fetch(*stored)? {
                    Ok(base) if named.is_some_and(|named| named.folder != base.folder) => {
                        skip(name)
                    }
                    Ok(base) => return Ok(Some(base)),
                    Err(damage) => self.accept(&[damage])?,
                }
            }
        }
        Ok(None)
    }

    /// Returns the last usable snapshot that is not after the point; `None` if that is `last`.
    fn base<'a>(
        &self,
        source: &Source<'a>,
        candidates: &[Stored],
        last: &Base<'_>,
    ) -> anyhow::Result<Option<Base<'a>>> {
        for stored in candidates.iter().rev().filter(|stored| stored.name <= last.name) {
            if stored.name == last.name {
                if is_saved_after(last, self.until()) {
                    continue;
                }
                return Ok(None);
            }
            ensure!(source.has_bundle(stored.name), no_bundle(stored.name));
            match source.fetch(*stored)? {
                Ok(base) if is_saved_after(&base, self.until()) => {}
                Ok(base) => return Ok(Some(base)),
                Err(damage) => self.accept(&[damage])?,
            }
        }
        bail!("the point is before the oldest snapshot that can be restored; {SEE_LIST}")
    }

    /// Checks the replay up to the point. Damage beyond a point that was reached does not count.
    fn check_reached(&self, replayed: &Replayed, catalog: &Catalog) -> anyhow::Result<()> {
        let mut problems = losses(&replayed.findings);
        let point = match self.until() {
            _ if replayed.is_reached => return Ok(()),
            Until::End => return self.accept(&problems),
            Until::Index(index) => format!("log entry {index}"),
            Until::Time(unix_ms) => time(unix_ms),
        };
        let Replayed { index, complete_ms, .. } = replayed;
        let next = catalog.names().find(|name| name.index > *index);
        let next = next.map(|name| format!(", and the nearest later one is the snapshot {name}"));
        let gap = format!(
            "the backup does not reach {point}: the nearest earlier point is log entry {index} \
             ({}){}",
            time(*complete_ms),
            next.unwrap_or_default()
        );
        problems.insert(0, gap);
        self.accept(&problems)
    }

    /// Refuses problems that lose entries, or with `--accept-loss` warns about them.
    fn accept(&self, problems: &[String]) -> anyhow::Result<()> {
        let mut lines: Vec<_> = problems.iter().take(PRINTED_MAX).map(|text| plain(text)).collect();
        if problems.len() > PRINTED_MAX {
            lines.push(format!("and {} more problems", problems.len() - PRINTED_MAX));
        }
        ensure!(
            self.accept_loss || lines.is_empty(),
            "the backup is damaged or incomplete, and nothing was restored:\n{}\nto restore the \
             last intact state before that, and lose later changes and revocations, pass \
             --accept-loss",
            lines.join("\n")
        );
        lines.iter().for_each(|line| warn(line));
        Ok(())
    }

    /// `has_later_root` says that an object, perhaps an unreadable one, claims a later root key.
    fn check_trust(&self, point: &Point<'_>, has_later_root: bool) -> anyhow::Result<()> {
        let mut changes = trust_changes(&point.state.latest(), &point.newest().latest())?;
        if has_later_root && !changes.contains(&ROOT_KEY) {
            changes.insert(0, ROOT_KEY);
        }
        if changes.is_empty() {
            return Ok(());
        }
        let problem = format!(
            "the {} changed after this point. The shares, CAs and operators of that time are valid \
             again after the restore, even if they were replaced because of a compromise: rotate \
             them at once",
            changes.join(" and the ")
        );
        ensure!(self.undo_trust_changes, "{problem}. To go on, pass --undo-trust-changes");
        warn(&problem);
        Ok(())
    }
}

impl Catalog {
    /// Keeps the snapshots of the only cluster, or of the named snapshot's.
    fn new(mut snapshots: Vec<Stored>, name: Option<&str>) -> anyhow::Result<Self> {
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
        Ok(Self { snapshots, named: name.and(Some(last)), folders: Vec::new() })
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.last().cluster
    }

    fn last(&self) -> Name {
        self.snapshots.last().expect("a catalog is never empty").name
    }

    fn names(&self) -> impl Iterator<Item = Name> {
        self.snapshots.iter().map(|stored| stored.name)
    }

    /// Requires `--name` after a wrong clock, a restored copy that wrote to the same bucket, or a
    /// snapshot under a replaced root key.
    fn check_unambiguous(&self) -> anyhow::Result<()> {
        if self.named.is_some() {
            return Ok(());
        }
        let last = self.last();
        let is_rival = |name: &Name| name.saved_s > last.saved_s || epoch(*name) > epoch(last);
        if let Some(rival) = self.names().filter(is_rival).max() {
            bail!(
                "{last} is the latest snapshot by log position, but {rival} has a later date or \
                 root key; give --name, {SEE_LIST}"
            );
        }
        let logs = self.folders.iter().filter(|folder| folder.incarnation == last.incarnation);
        ensure!(
            logs.count() <= 1,
            "several restored clusters wrote to the bucket as incarnation {}; give --name, {SEE_LIST}",
            last.incarnation
        );
        Ok(())
    }

    /// Returns the snapshots that, by their names, are not after the point.
    fn bases(&self, until: Until) -> anyhow::Result<Vec<Stored>> {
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
    fn horizon(&self, base: Name, until: Until) -> Option<u64> {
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

    /// Describes the logs of later incarnations that cannot be replayed.
    fn logs_without_snapshot(&self, after: Incarnation) -> Vec<String> {
        self.folders
            .iter()
            .map(|folder| folder.incarnation)
            .filter(|log| *log > after && self.names().all(|name| name.incarnation != *log))
            .map(|log| format!("the log of incarnation {log} has no snapshot"))
            .collect()
    }

    fn highest_epoch(&self) -> Option<Epoch> {
        self.names().map(epoch).max()
    }

    fn highest_incarnation(&self) -> Incarnation {
        self.folders.iter().map(|folder| folder.incarnation).fold(self.last().incarnation, Ord::max)
    }
}

fn is_after(index: u64, saved_ms: UnixMs, until: Until) -> bool {
    match until {
        Until::End => false,
        Until::Index(last) => index > last,
        Until::Time(last_ms) => saved_ms > last_ms,
    }
}

/// Uses the exact date, of which the name has only the seconds.
fn is_saved_after(base: &Base<'_>, until: Until) -> bool {
    is_after(base.name.index, base.saved_ms, until)
}

fn epoch(name: Name) -> Epoch {
    name.root.map_or(Epoch::FIRST, |label| label.epoch)
}

fn no_bundle(name: Name) -> String {
    let Name { cluster, root, .. } = name;
    format!("{name} needs the --bundle of root key {} of cluster {cluster}", root_key(root))
}

fn losses(findings: &[Finding]) -> Vec<String> {
    findings.iter().filter(|finding| finding.loses_entries).map(Finding::to_string).collect()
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
        let catalog =
            Catalog { folders: folders.to_vec(), ..Catalog::new(snapshots.to_vec(), name)? };
        catalog.check_unambiguous()?;
        Ok(catalog)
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
    fn later_log_without_a_snapshot_is_a_loss_and_uses_up_its_incarnation() {
        let folders = [folder(1, None), folder(3, Some([3; 16]))];
        let catalog = catalog(&[stored(10, 100)], &folders, None).unwrap();
        let lost = catalog.logs_without_snapshot(Incarnation::FIRST);
        assert_eq!(lost, ["the log of incarnation 3 has no snapshot"]);
        assert_eq!(catalog.highest_incarnation().get(), 3);
    }
}
