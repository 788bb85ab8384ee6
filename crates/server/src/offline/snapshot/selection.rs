//! Chooses the point to restore from a bucket. Whatever would lose entries or undo a change of
//! trust needs a flag.

use anyhow::{bail, ensure};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{ClusterId, Incarnation};
use twinkeep_raft::recovery::Until;
use twinkeep_state::recovery::trust_changes;

use super::branches::Branches;
use super::catalog::{Catalog, SEE_LIST, epoch, is_after};
use super::point::{Origin, Point};
use super::problems::Problems;
use super::report::{time, warn};
use super::rivals;
use super::source::{Base, Replayed, Source};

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
    /// Do not read this incarnation, such as a test copy or one whose bundle is lost. Its
    /// revocations are not applied. Can be repeated.
    #[arg(long = "skip-incarnation", value_name = "N", conflicts_with = "file")]
    skipped: Vec<Incarnation>,
}

impl BucketArgs {
    /// Lists the bucket, and checks that the newest snapshot is unambiguous unless one is named.
    pub(super) fn list(&self, source: &Source<'_>) -> anyhow::Result<Catalog> {
        let catalog = Catalog::new(source.snapshots(self.cluster_id)?, self.name.as_deref())?;
        let folders = source.folders(catalog.cluster())?;
        catalog.with_logs(folders, &self.skipped)
    }

    /// Builds the state to restore, and the last state of each incarnation that it does not know.
    pub(super) fn build<'a>(
        &self,
        source: &Source<'a>,
        catalog: &Catalog,
    ) -> anyhow::Result<Point<'a>> {
        self.build_up_to(catalog.highest_incarnation, source, catalog)
    }

    /// As [`Self::build`], with a point in no higher incarnation than `highest`.
    fn build_up_to<'a>(
        &self,
        highest: Incarnation,
        source: &Source<'a>,
        catalog: &Catalog,
    ) -> anyhow::Result<Point<'a>> {
        let until = self.until();
        let mut problems = Problems::default();
        let base = self.base(highest, source, catalog, &mut problems)?;
        catalog.check_one_writer(base.name.incarnation)?;
        let replayed = source.replay(&base, until, catalog.horizon(base.name, until))?;
        if !replayed.is_reached {
            problems.losses.extend(self.gap(&replayed, catalog));
            problems.add_findings(&replayed.findings);
        }
        // Damage counts even after the point, because it can hide a revocation.
        let branches = Branches {
            source,
            catalog,
            base: &base,
            skipped: &self.skipped,
            accept_loss: self.accept_loss,
        };
        let (mut others, ends) =
            branches.read((until == Until::End).then_some(&replayed), &mut problems)?;

        let own = others.iter().find(|other| other.folder == base.folder).unwrap_or(&replayed);
        let mut choice = None;
        if catalog.named.is_none() && !replayed.is_reached {
            let rivals = rivals::find(&base, &others)?;
            if let Some(running) = self.running_instead(own, &rivals, catalog) {
                return self.build_up_to(running, source, catalog);
            }
            choice = match rivals[..] {
                [] => {
                    let departures = source.departures(catalog.cluster())?;
                    rivals::departed(&base, departures, &self.skipped, catalog)?
                        // That snapshot's incarnation may have been unreadable.
                        .or_else(|| catalog.later_snapshot().filter(|_| until == Until::End))
                }
                _ => Some(rivals::refusal(&base, own, &rivals)),
            };
        }
        // The snapshot that follows a root key rotation may be missing.
        let is_root_replaced = own.claimed_epoch > Some(epoch(base.name))
            || catalog.is_root_replaced(base.name, base.root.created_in(&base.state)?);
        // No refusal: a staged root key that was never used has a bundle too.
        if !is_root_replaced && source.has_later_bundle(base.name) {
            warn(
                "a --bundle is of a later root key than the restored one. If the cluster had \
                 switched to it, the former shares and operators are valid again: rotate at once",
            );
        }
        // A replay that ends at damage or at a gap lacks the rest of its own incarnation too.
        let end = if replayed.is_reached { own } else { &replayed };
        let complete_ms = end.complete_ms.max(replayed.complete_ms);
        others.retain(|other| other.folder != base.folder || other.index > replayed.index);
        let mut point = Point {
            root: base.root,
            index: replayed.index,
            unix_ms: match until {
                Until::Time(unix_ms) if replayed.is_reached => unix_ms,
                _ => replayed.complete_ms,
            },
            complete_ms,
            incarnation: others
                .iter()
                .map(|other| other.folder.incarnation)
                .fold(base.name.incarnation, Ord::max),
            others,
            ends,
            state: replayed.state,
            origin: Some(Origin {
                snapshot: base.name,
                highest_incarnation: catalog.highest_incarnation,
            }),
            missing: Vec::new(),
            unknown: Vec::new(),
            migration: None,
        };
        (point.missing, point.unknown) = problems.conclude(self.accept_loss, base.name.incarnation);
        point.missing.extend(choice);
        self.check_trust(&mut point, &base, is_root_replaced)?;
        Ok(point)
    }

    /// Returns an earlier incarnation that was running at the time of `--until`, if the history
    /// that ends with `own` had stopped by then.
    fn running_instead(
        &self,
        own: &Replayed,
        rivals: &[&Replayed],
        catalog: &Catalog,
    ) -> Option<Incarnation> {
        let until @ Until::Time(unix_ms) = self.until() else { return None };
        let bases = catalog.bases(until).ok().filter(|_| own.complete_ms < unix_ms)?;
        let running = rivals.iter().filter(|rival| rival.complete_ms >= unix_ms);
        running
            .map(|rival| rival.folder.incarnation)
            .filter(|one| *one < own.folder.incarnation)
            .filter(|one| bases.iter().any(|base| base.name.incarnation == *one))
            .max()
    }

    fn until(&self) -> Until {
        self.until_index.map(Until::Index).or(self.until_ms.map(Until::Time)).unwrap_or(Until::End)
    }

    /// Returns the snapshot of `--name`, or the last usable one that is not after the point.
    fn base<'a>(
        &self,
        highest: Incarnation,
        source: &Source<'a>,
        catalog: &Catalog,
        problems: &mut Problems,
    ) -> anyhow::Result<Base<'a>> {
        let until = self.until();
        let candidates =
            catalog.named.map_or_else(|| catalog.bases(until), |named| Ok(vec![named]))?;
        for stored in candidates.into_iter().rev().filter(|one| one.name.incarnation <= highest) {
            if !source.has_bundle(stored.name) {
                problems.unreadable.push(stored.name);
                if self.accept_loss && until == Until::End {
                    continue;
                }
                // Name the bundles for the end of this and each later incarnation too.
                let incarnations =
                    catalog.snapshots.chunk_by(|a, b| a.name.incarnation == b.name.incarnation);
                let ends = incarnations.filter_map(<[_]>::last).map(|end| end.name);
                problems
                    .unreadable
                    .extend(ends.filter(|end| *end > stored.name && !source.has_bundle(*end)));
                if !self.undo_trust_changes
                    && catalog.is_root_replaced(stored.name, Some(stored.name.incarnation))
                {
                    problems.losses.push(
                        "that root key was replaced, so also pass --undo-trust-changes".to_owned(),
                    );
                }
                break;
            }
            match source.fetch(stored)? {
                // The name has only the seconds of this date.
                Ok(base) if is_after(base.name.index, base.saved_ms, until) => ensure!(
                    catalog.named.is_none(),
                    "the point is before the snapshot {}; give an earlier --name, {SEE_LIST}",
                    base.name
                ),
                Ok(base) => return Ok(base),
                Err(damage) => problems.losses.push(damage),
            }
        }
        let causes = problems.lines();
        ensure!(
            causes.is_empty(),
            "nothing was restored, because no snapshot is usable:\n{}",
            causes.join("\n")
        );
        bail!("the point is before the oldest snapshot that can be restored; {SEE_LIST}")
    }

    /// Describes a replay that ended before the point.
    fn gap(&self, replayed: &Replayed, catalog: &Catalog) -> Option<String> {
        let point = match self.until() {
            Until::End => return None,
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

        Some(gap)
    }

    /// Compares the root key, the operators and the CAs with every state that is later than the
    /// point.
    fn check_trust(
        &self,
        point: &mut Point<'_>,
        base: &Base<'_>,
        is_root_replaced: bool,
    ) -> anyhow::Result<()> {
        let mut changes = Vec::from_iter(is_root_replaced.then_some(ROOT_KEY));
        for other in &point.others {
            if other.folder == base.folder
                || other.folder.incarnation > base.name.incarnation
                || other.complete_ms > point.unix_ms
            {
                changes.extend(trust_changes(&point.state.latest(), &other.state.latest())?);
            }
        }
        changes.sort_unstable_by(|a, b| b.cmp(a));
        changes.dedup();
        if changes.is_empty() {
            return Ok(());
        }
        let problem = format!(
            "the {} changed after this point. The shares, CAs and operators of that time are \
             valid again after the restore, even if they were replaced because of a compromise: \
             rotate them at once",
            changes.join(" and the ")
        );

        if self.undo_trust_changes {
            warn(&problem);
        } else {
            point.missing.push(format!("{problem}. To go on, pass --undo-trust-changes"));
        }
        Ok(())
    }
}
