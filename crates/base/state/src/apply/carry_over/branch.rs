//! How the last state of an incarnation relates to the point, and which state changed a record
//! last.

use std::fmt::Display;

use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::Incarnation;
use twinkeep_core::legacy::Rules;
use twinkeep_core::record::stamp::Stamp;
use twinkeep_core::record::{ClusterRecord, ClusterVersion, Record, RecoveryRecord, RestoreRecord};
use twinkeep_core::state::{Fault, Read, Write};

use super::cluster_of;

/// How far the replicated clock, which dates records, can be behind the time of a point.
const CLOCK_LAG_MS: u64 = 60_000;

/// The last state of an incarnation.
pub(super) struct Branch<'a> {
    pub(super) state: &'a dyn Read,
    pub(super) cluster: ClusterRecord,
    /// Whether it is the point's incarnation.
    pub(super) is_own: bool,
    /// It once had each record of the point that was created before this time.
    shared_ms: UnixMs,
    /// Whether it stored stamps before its migration.
    has_stamps: bool,
    /// The same for the point.
    point_has_stamps: bool,
}

impl<'a> Branch<'a> {
    /// Relates the last states of incarnations, oldest first, to the point at `index`.
    pub(super) fn all(
        (point, point_version): (&dyn Read, ClusterVersion),
        index: u64,
        states: &[(&'a dyn Read, ClusterVersion)],
    ) -> Result<Vec<Self>, Fault> {
        let incarnation = cluster_of(point)?.incarnation;
        let restore_id = RestoreRecord::load(point, &())?.map(|restore| restore.id);
        let mut all = Vec::<Self>::new();
        for &(state, version) in states {
            let cluster = cluster_of(state)?;
            let restore = RestoreRecord::load(state, &())?;
            let is_own = cluster.incarnation == incarnation
                && restore.as_ref().map(|restore| restore.id) == restore_id;
            let mut history = RecoveryRecord::history(state)?;
            let fork = history.pop().and_then(|recovery| match recovery.order {
                Some(order) => Some((order.last.index, order.complete_until_ms)),
                None => restore.map(|restore| (restore.point_index, restore.point_ms)),
            });
            let parent = history.last().map_or(Incarnation::FIRST, |recovery| recovery.begins);
            let shared_ms = match fork {
                _ if is_own => UnixMs::MAX,
                Some((fork_index, _)) if parent == incarnation && fork_index >= index => {
                    UnixMs::MAX
                }
                Some((_, fork_ms)) if parent == incarnation => fork_ms.saturating_sub(CLOCK_LAG_MS),
                _ => {
                    let parents = all.iter().filter(|other| other.cluster.incarnation == parent);
                    parents.map(|parent| parent.shared_ms).min().unwrap_or(0)
                }
            };
            let [has_stamps, point_has_stamps] =
                [version, point_version].map(|saved| Rules::of(saved).has_stamps());
            all.push(Self { state, cluster, is_own, shared_ms, has_stamps, point_has_stamps });
        }
        Ok(all)
    }

    /// Tells whether its history passes through the point.
    pub(super) const fn descends(&self) -> bool {
        self.shared_ms == UnixMs::MAX
    }

    /// Tells whether it once had a record of the point that was created at this time.
    pub(super) const fn once_had(&self, created_ms: UnixMs) -> bool {
        created_ms < self.shared_ms
    }

    /// Tells whether it revoked a credential that the point has and that it lacks. Without stamps,
    /// the only evidence is that it once had the credential.
    pub(super) fn has_revoked(&self, id: &dyn Display, created_ms: UnixMs) -> Result<bool, Fault> {
        let lacks_stamps = !(self.has_stamps && self.point_has_stamps);
        Ok(self.is_own
            || Stamp::Revoked.get(self.state, id)?.is_some()
            || (lacks_stamps && self.once_had(created_ms)))
    }
}

/// A setting that can be withdrawn and given back, such as one key's state.
pub(super) struct Setting<'a>(pub(super) Stamp, pub(super) &'a dyn Display);

impl Setting<'_> {
    /// Returns the branch that changed the setting last; `None` if that is the point.
    ///
    /// Changes in old data have no stamp. `estimate` dates those, or returns `None`
    /// if a state says nothing about the setting. Its second argument is `None` for the point.
    pub(super) fn changed_last<'b, 'c>(
        &self,
        point: &dyn Read,
        branches: &'b [Branch<'c>],
        estimate: impl Fn(&dyn Read, Option<&Branch<'_>>) -> Result<Option<u64>, Fault>,
    ) -> Result<Option<&'b Branch<'c>>, Fault> {
        // The end of the point's own incarnation is later than the point, whatever the clocks say.
        let own = branches.iter().find(|branch| branch.is_own);
        let others = branches.iter().filter(|branch| !branch.is_own).map(Some);
        let mut stamps = Vec::new();
        for branch in [own].into_iter().chain(others) {
            let state = branch.map_or(point, |branch| branch.state);
            stamps.push((branch, state, self.0.get(state, self.1)?));
        }
        let has_stamp = stamps.iter().any(|(.., stamp)| stamp.is_some());
        let (mut last, mut last_ms) = (None, None);
        for (branch, state, stamp) in stamps {
            let keeps_stamps = match branch {
                Some(branch) => branch.has_stamps,
                None => branches.iter().all(|branch| branch.point_has_stamps),
            };
            let is_exact = stamp.is_some() || (has_stamp && keeps_stamps);
            let at_ms = if is_exact { stamp } else { estimate(state, branch)? };
            // Of equal stamps, the oldest incarnation has the original, and the others have copies.
            if at_ms > last_ms {
                (last, last_ms) = (branch, at_ms);
            }
        }
        Ok(last)
    }

    /// Copies the stamp to a point that now follows the branch. Later restores skip that branch.
    pub(super) fn follow(&self, point: &mut dyn Write, branch: &Branch<'_>) -> Result<(), Fault> {
        match self.0.get(branch.state, self.1)? {
            Some(at_ms) if Some(at_ms) > self.0.get(point, self.1)? => {
                self.0.set(point, self.1, at_ms)
            }
            _ => Ok(()),
        }
    }
}
