//! Notices another incarnation that writes to the backup's bucket (ADR 113).
//!
//! The leader reports it as a failure of the schedule, which `status`, `doctor`, the console and an
//! alert show. The backup goes on. An equal or higher incarnation is reported for as long as
//! its objects exist, so one of this cluster's audit keys must have signed one of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use twinkeep_api::maintenance::folder;
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::backup::{BackupEdit, Failure, Plan, Schedule};
use twinkeep_core::id::Incarnation;
use twinkeep_core::record::{ClusterRecord, RestoreHistory};
use twinkeep_core::root::RootRotationRecord;
use twinkeep_delivery::log::Folder;
use twinkeep_delivery::receipts::Reference;
use twinkeep_pipeline::error::CallError;

use super::{INTERVAL, Scheduler};

/// Time between two listings.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// Longest time of a check.
const CHECK_MAX: Duration = Duration::from_secs(60);
/// How long an earlier incarnation is reported after its last upload was seen.
const REPORTED: Duration = Duration::from_secs(3600);
/// The start of the failure's message. `doctor` recognizes the finding by it.
const SHARED: &str = "another incarnation has written to this backup";

/// What this node has seen in one bucket. Times are monotonic.
#[derive(Default)]
struct Writers {
    /// The last index of each other incarnation, and when that index was seen to grow.
    seen: BTreeMap<Folder, (u64, Option<Duration>)>,
}

impl Writers {
    fn reach(&self, folder: Folder) -> u64 {
        self.seen.get(&folder).map_or(0, |(index, _)| *index)
    }

    /// Takes the last index of every other incarnation in the bucket.
    fn update(&mut self, listed: Vec<(Folder, u64)>, now: Duration) {
        let before = std::mem::take(&mut self.seen);
        for (folder, index) in listed {
            let grown_at =
                before.get(&folder).and_then(
                    |&(earlier, grown_at)| {
                        if index > earlier { Some(now) } else { grown_at }
                    },
                );
            self.seen.insert(folder, (index, grown_at));
        }
    }

    /// Returns an incarnation that a restore would prefer or confuse with `own`, or an earlier one
    /// that is still running.
    fn rival(&self, own: Incarnation, now: Duration) -> Option<Incarnation> {
        let is_recent = |at: Duration| now.saturating_sub(at) < REPORTED;
        let rivals = self.seen.iter().filter(|(folder, (_, grown_at))| {
            folder.incarnation >= own || grown_at.is_some_and(is_recent)
        });
        rivals.map(|(folder, _)| folder.incarnation).max()
    }
}

impl Scheduler {
    pub(crate) async fn watch_other_writers(&self) {
        let (mut writers, mut checked) = (Writers::default(), None::<(Plan, Duration)>);
        let mut is_listed = false;
        loop {
            sleep(INTERVAL).await;
            let schedule = self.schedule().filter(|one| !one.is_paused && self.is_leader());
            let Some((Schedule { plan, .. }, cluster)) = schedule.zip(self.load::<ClusterRecord>())
            else {
                // What this node has seen may be outdated by the time it leads again.
                (writers, checked) = (Writers::default(), None);
                continue;
            };
            if checked.as_ref().is_some_and(|(old, _)| old.bucket.url != plan.bucket.url) {
                writers = Writers::default();
            }
            let now = self.ports.clock.elapsed();
            let is_due = |(old, at): &(Plan, Duration)| *old != plan || now >= *at + CHECK_INTERVAL;
            if checked.as_ref().is_none_or(is_due) {
                checked = Some((plan.clone(), now));
                let listed = timeout(CHECK_MAX, self.list_others(&plan, &cluster, &writers)).await;
                is_listed = matches!(listed, Ok(Ok(_)));
                match listed {
                    Ok(Ok(listed)) => writers.update(listed, now),
                    // This proves nothing: the credential may only be allowed to write.
                    failed => tracing::debug!(?failed, "cannot look for other incarnations"),
                }
            }
            let rival = writers.rival(cluster.incarnation, now);
            if is_listed && let Err(error) = self.report_rival(&plan, &cluster, rival).await {
                tracing::debug!(%error, "cannot record whether the backup is shared");
            }
        }
    }

    async fn list_others(
        &self,
        plan: &Plan,
        cluster: &ClusterRecord,
        writers: &Writers,
    ) -> Result<Vec<(Folder, u64)>, CallError> {
        let own = folder(&*self.ports.control.view(), cluster)?;
        let writer = self.open_bucket(plan).await?;
        let catalog = Arc::new(writer.catalog(cluster.id).await?);
        // Without continuous backup, the credential need not reach the logs.
        let logs = writer.log_folders(cluster.id).await.unwrap_or_default();
        let mut others = catalog.folders();
        others.extend(&logs);
        others.remove(&own);
        let mut listed = Vec::new();
        for other in others {
            if other.incarnation >= own.incarnation {
                let (has_log, keys) = (logs.contains(&other), self.audit_keys()?);
                // If the credential may not read, the names are all the evidence that there is.
                if let Ok(false) =
                    writer.is_authentic(Arc::clone(&catalog), other, has_log, keys).await
                {
                    tracing::warn!(%other, "ignoring backup objects that no known key has signed");
                    continue;
                }
            }
            let mut last = catalog.uncovered_from(other).max(writers.reach(other));
            if other.incarnation < own.incarnation && logs.contains(&other) {
                let ends = writer.log_ends(other, last).await?;
                last = ends.iter().map(Reference::index).fold(last, Ord::max);
            }
            listed.push((other, last));
        }
        Ok(listed)
    }

    /// Returns every audit key that this cluster has had, or has seen in a restore.
    fn audit_keys(&self) -> Result<Vec<PublicKey>, CallError> {
        // The node was sealed.
        let (current, _) = self.ports.custody.sign(&[]).ok_or(CallError::ConcurrentChange)?;
        let rotations = RootRotationRecord::history(&*self.ports.control.view())?;
        let former = rotations.iter().map(|rotation| rotation.keys.former_audit_key);
        let abandoned = self.load::<RestoreHistory>().unwrap_or_default().audit_keys;
        let others = former.chain(abandoned.iter().map(|key| **key));
        Ok(others.map(PublicKey).chain([current]).collect())
    }

    /// Records or clears the failure. A failed snapshot is more urgent, and is left as it is.
    async fn report_rival(
        &self,
        plan: &Plan,
        cluster: &ClusterRecord,
        rival: Option<Incarnation>,
    ) -> Result<(), CallError> {
        let Some(Schedule { failure, success, .. }) = self.schedule() else { return Ok(()) };
        let edit = match (rival, failure, success) {
            (Some(rival), None, _) => {
                let message = format!(
                    "{SHARED}: incarnation {rival}, while this cluster is incarnation {}. Stop \
                     the cluster that you do not keep, and give the other a new backup location",
                    cluster.incarnation
                );
                tracing::warn!(%rival, "{SHARED}");
                BackupEdit::Failed(Failure { at_ms: self.ports.clock.unix_ms(), message })
            }
            (None, Some(failure), Some(success)) if failure.message.starts_with(SHARED) => {
                BackupEdit::Saved(success)
            }
            _ => return Ok(()),
        };
        self.commit_snapshot_result(plan, edit).await
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::ClusterId;

    use super::*;

    fn incarnation(number: u64) -> Incarnation {
        Incarnation::new(number).unwrap()
    }

    /// Lists one other incarnation at a time, and returns the rival of incarnation 2.
    fn list(writers: &mut Writers, number: u64, index: u64, at_s: u64) -> Option<u64> {
        let cluster = ClusterId::from_bytes([1; 16]);
        let folder = Folder { cluster, incarnation: incarnation(number), restore: None };
        writers.update(vec![(folder, index)], Duration::from_secs(at_s));
        writers.rival(incarnation(2), Duration::from_secs(at_s)).map(Incarnation::get)
    }

    #[test]
    fn earlier_incarnation_is_reported_for_an_hour_after_it_grew() {
        let writers = &mut Writers::default();
        assert_eq!(list(writers, 1, 10, 0), None);
        assert_eq!(list(writers, 1, 10, 300), None);
        assert_eq!(list(writers, 1, 11, 600), Some(1));
        assert_eq!(list(writers, 1, 11, 4199), Some(1));
        assert_eq!(list(writers, 1, 11, 4200), None);
    }

    #[test]
    fn equal_or_later_incarnation_is_reported_while_its_objects_exist() {
        let writers = &mut Writers::default();
        assert_eq!(list(writers, 2, 10, 0), Some(2));
        assert_eq!(list(writers, 3, 10, 0), Some(3));
        assert_eq!(list(writers, 3, 10, 100_000), Some(3));
        assert_eq!(list(writers, 1, 10, 100_300), None);
    }
}
