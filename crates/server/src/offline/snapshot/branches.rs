//! Builds the last state of each incarnation in a bucket. Restores make the history a tree, and any
//! branch can have a revocation (ADR 88).

use twinkeep_core::backup::BackupLinks;
use twinkeep_core::id::Incarnation;
use twinkeep_core::record::{BranchEnd, Record as _, RecoveryRecord, RestoreHistory};
use twinkeep_delivery::log::Folder;
use twinkeep_delivery::receipts::Reference;
use twinkeep_raft::recovery::Until;

use super::catalog::Catalog;
use super::problems::Problems;
use super::source::{Base, Replayed, Source};

pub(super) struct Branches<'a> {
    pub(super) source: &'a Source<'a>,
    pub(super) catalog: &'a Catalog,
    /// The snapshot that the point starts from.
    pub(super) base: &'a Base<'a>,
    pub(super) skipped: &'a [Incarnation],
    pub(super) accept_loss: bool,
}

impl Branches<'_> {
    /// Returns the last states, oldest first, and how far each incarnation was read. `replayed` is
    /// the base with its whole log, if that was built already.
    pub(super) fn read(
        &self,
        replayed: Option<&Replayed>,
        problems: &mut Problems,
    ) -> anyhow::Result<(Vec<Replayed>, Vec<BranchEnd>)> {
        let history = RestoreHistory::load(&self.base.state.latest(), &())?;
        let known = history.as_ref().map_or(&[][..], |history| &history.ends);
        let mut states = Vec::new();
        let mut ends = Vec::new();
        for incarnation in self.catalog.incarnations() {
            let Some(pending) = self.pending(incarnation, known, |end| end.index)? else {
                continue;
            };
            // A loss that was accepted before needs no flag again, but its objects may be back.
            let is_optional = self.precedes_history(incarnation, known)
                || self.pending(incarnation, known, |end| end.listed)?.is_none();
            let mut optional = Problems::default();
            let found = if is_optional { &mut optional } else { &mut *problems };
            let before = found.losses.len() + found.unreadable.len();
            for snapshot in self.last_snapshots(incarnation, pending, found)? {
                let last = match replayed.filter(|_| snapshot.is_none()) {
                    Some(replayed) => replayed,
                    None => {
                        let last = self.source.replay(
                            snapshot.as_ref().unwrap_or(self.base),
                            Until::End,
                            None,
                        )?;
                        found.add_findings(&last.findings);
                        states.push(last);
                        &states[states.len() - 1]
                    }
                };
                let has_loss = found.losses.len() + found.unreadable.len() > before
                    || last.findings.iter().any(|finding| finding.loses_entries);
                ends.push(self.end(last, has_loss && !is_optional)?);
            }
            problems.tolerated.extend(optional.lines());
        }
        for state in states.iter().chain(replayed) {
            self.check_complete(state, known, &mut ends, problems)?;
        }
        self.check_receipts(known, &ends, problems)?;
        let skipped = self.skipped.iter().map(|one| format!("incarnation {one} was skipped"));
        problems.tolerated.extend(skipped);
        Ok((states, ends))
    }

    /// Releases before 0.4.0 did not record what they had read, and their clusters must stay
    /// restorable without the bundles of earlier incarnations.
    fn precedes_history(&self, incarnation: Incarnation, known: &[BranchEnd]) -> bool {
        known.is_empty() && incarnation < self.base.name.incarnation
    }

    /// Returns the logs of an incarnation that must be read; `None` if the base has the revocations
    /// of everything that the bucket lists for it.
    fn pending(
        &self,
        incarnation: Incarnation,
        known: &[BranchEnd],
        reach: fn(&BranchEnd) -> u64,
    ) -> anyhow::Result<Option<Vec<Folder>>> {
        let recoveries = RecoveryRecord::history(&self.base.state.latest())?;
        let mut orders = recoveries.iter().filter_map(|recovery| recovery.order.as_ref());
        let recovered =
            orders.find(|order| order.ends == incarnation).map(|order| order.last.index);
        let known = || known.iter().filter(|end| end.incarnation == incarnation);
        let is_own = incarnation == self.base.name.incarnation;
        let mut pending = Vec::from_iter(is_own.then_some(self.base.folder));
        if self.skipped.contains(&incarnation) {
            return Ok(Some(pending));
        }
        let is_shared = self.catalog.logs(incarnation).count() > 1;
        for folder in self.catalog.logs(incarnation).filter(|folder| *folder != self.base.folder) {
            let read = known().find(|end| end.restore == folder.restore).map(reach);
            match read.max(recovered.filter(|_| !is_shared)) {
                Some(index) if self.source.last_listed(folder, index)? == index => {}
                _ => pending.push(folder),
            }
        }
        let read = known().map(reach).max().max(recovered);
        Ok((!pending.is_empty() || self.last_snapshot_index(incarnation) > read).then_some(pending))
    }

    /// Returns the last usable snapshot of each pending log, or of an incarnation without a log.
    /// `None` stands for the base. Only its contents say which restore a snapshot belongs to.
    fn last_snapshots(
        &self,
        incarnation: Incarnation,
        mut pending: Vec<Folder>,
        problems: &mut Problems,
    ) -> anyhow::Result<Vec<Option<Base<'_>>>> {
        let mut found = Vec::new();
        let mut seen = Vec::new();
        let is_skipped = self.skipped.contains(&incarnation);
        let newest_first = self.catalog.snapshots.iter().rev();
        for stored in newest_first.filter(|stored| stored.name.incarnation == incarnation) {
            let snapshot = if stored.name == self.base.name {
                None
            } else if self.source.has_bundle(stored.name) {
                match self.source.fetch(*stored)? {
                    Ok(snapshot) => Some(snapshot),
                    Err(damage) => {
                        problems.losses.push(damage);
                        continue;
                    }
                }
            } else {
                problems.unreadable.push(stored.name);
                // From an earlier snapshot, the log under the later root key would look damaged.
                if self.accept_loss {
                    continue;
                }
                return Ok(found);
            };
            let folder = snapshot.as_ref().unwrap_or(self.base).folder;
            if !seen.contains(&folder) && (!is_skipped || folder == self.base.folder) {
                seen.push(folder);
                found.push(snapshot);
            }
            pending.retain(|other| *other != folder);
            if pending.is_empty() {
                return Ok(found);
            }
        }
        problems.losses.push(format!("the log of incarnation {incarnation} has no snapshot"));
        Ok(found)
    }

    /// Later restores do not ask again about a loss that this one accepts.
    fn end(&self, last: &Replayed, has_loss: bool) -> anyhow::Result<BranchEnd> {
        let Folder { incarnation, restore, .. } = last.folder;
        let mut listed = last.index;
        if has_loss {
            let snapshot = self.last_snapshot_index(incarnation).unwrap_or(0);
            listed = self.source.last_listed(last.folder, listed.max(snapshot))?;
        }
        Ok(BranchEnd { incarnation, restore, index: last.index, sha256: last.sha256, listed })
    }

    /// Reports the ends of other incarnations that `state` has read or named in its receipts, and
    /// that are gone since.
    fn check_complete(
        &self,
        state: &Replayed,
        known: &[BranchEnd],
        read: &mut Vec<BranchEnd>,
        problems: &mut Problems,
    ) -> anyhow::Result<()> {
        let history = RestoreHistory::load(&state.state.latest(), &())?.unwrap_or_default();
        let links = BackupLinks::load(&state.state.latest(), &())?.unwrap_or_default();
        let restored =
            history.ends.iter().filter(|end| end.sha256.is_some()).map(|end| (end.id(), end.index));
        let named = links.objects.iter().filter_map(|text| match Reference::parse(text)? {
            Reference::Log { folder, last, .. } => {
                Some(((folder.incarnation, folder.restore), last))
            }
            Reference::Receipt(_) | Reference::Snapshot(_) => None,
        });
        for (id @ (incarnation, _), index) in restored.chain(named) {
            let ends = || known.iter().chain(read.iter()).copied().filter(|end| end.id() == id);
            if self.skipped.contains(&incarnation) || ends().any(|end| end.index >= index) {
                continue;
            }
            let problem = format!(
                "incarnation {incarnation} cannot be read up to log entry {index}, which it once \
                 reached"
            );
            // An operator may delete a whole incarnation, or move on to another URL.
            let is_loss = self.catalog.logs(incarnation).any(|folder| folder.restore == id.1)
                && ends().all(|end| end.listed < index)
                && !self.precedes_history(incarnation, known);
            let was_read = read.iter().any(|end| end.id() == id);
            let last = ends().max_by_key(|end| end.index);
            match last.filter(|_| is_loss && (was_read || problems.unreadable.is_empty())) {
                Some(end) => {
                    problems.losses.push(problem);
                    read.push(BranchEnd { listed: index, ..end });
                }
                None => problems.tolerated.push(problem),
            }
        }
        Ok(())
    }

    /// Reports an incarnation's newest snapshot if it is gone, and the log does not make up for it.
    fn check_receipts(
        &self,
        known: &[BranchEnd],
        read: &[BranchEnd],
        problems: &mut Problems,
    ) -> anyhow::Result<()> {
        for receipt in self.source.lost(self.catalog.cluster())? {
            let name = receipt.snapshot;
            let covers = |end: &BranchEnd| {
                end.id() == (name.incarnation, receipt.restore) && end.index >= name.index
            };
            if self.skipped.contains(&name.incarnation) || known.iter().chain(read).any(covers) {
                continue;
            }
            // An operator may delete earlier incarnations, or has accepted their loss before.
            let is_earlier = name.incarnation < self.base.name.incarnation;
            let found = if is_earlier { &mut problems.tolerated } else { &mut problems.losses };
            found.push(format!("{}: it has a receipt, but is missing", name.path()));
        }
        Ok(())
    }

    fn last_snapshot_index(&self, incarnation: Incarnation) -> Option<u64> {
        self.catalog
            .names()
            .filter(|name| name.incarnation == incarnation)
            .map(|name| name.index)
            .max()
    }
}
