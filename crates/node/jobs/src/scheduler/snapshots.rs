//! Saves a snapshot to the bucket in each interval, and deletes old snapshots.
//!
//! The leader uploads the snapshot and its receipt, commits the result, and only then deletes what
//! the receipt declares expired. A node that loses leadership abandons its upload. If a leader
//! fails between upload and commit, its successor finds the object in the bucket and commits that.
//!
//! A snapshot is also due after a root key rotation, and when the continuous backup starts a chain.

use std::error::Error;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use metrics::{counter, gauge};
use tokio::time::sleep;
use twinkeep_api::maintenance::{
    current_head, folder, is_usable, newest_snapshot, propose, random_id, stored_bucket,
};
use twinkeep_audit::call::ATTEMPTED;
use twinkeep_core::backup::{
    BackupChange, BackupEdit, Backups, Failure, LogBackup, Plan, Schedule, Success,
};
use twinkeep_core::id::RequestId;
use twinkeep_core::record::ClusterRecord;
use twinkeep_delivery::BucketError;
use twinkeep_delivery::log::Folder;
use twinkeep_delivery::receipts::{Catalog, Receipt};
use twinkeep_delivery::snapshots::{Name, Stored, Writer, expired};
use twinkeep_pipeline::error::reason::Coded as _;
use twinkeep_pipeline::error::{CallError, ClusterError, failure};
use twinkeep_pipeline::limits::DEADLINE_DEFAULT;
use twinkeep_pipeline::metrics::{
    BACKUP_AGE_LIMIT_SECONDS, BACKUP_AGE_SECONDS, BACKUP_IS_FAILING, BACKUP_LAG_SECONDS,
    SCHEDULED_TASKS_TOTAL,
};
use twinkeep_pipeline::ports::SavedSnapshot;
use twinkeep_pipeline::{Actor, deadline};

use super::{INTERVAL, Scheduler};

/// Wait after a failure, unless the interval is shorter or the schedule changes.
const RETRY_AFTER_S: u32 = 60;
/// Most snapshots that are deleted after one upload.
const DELETIONS_MAX: usize = 1000;
/// Longest error message in the replicated state.
const MESSAGE_CHARS_MAX: usize = 600;

/// A committed snapshot, and what retention needs afterwards.
struct Saved {
    writer: Writer,
    folder: Folder,
    catalog: Result<Catalog, BucketError>,
    /// Objects that end before this index are deleted.
    expired_before: u64,
}

impl Scheduler {
    pub(super) fn schedule(&self) -> Option<Schedule> {
        self.load::<Backups>()?.schedule
    }

    /// Runs on every node, so that the alert does not depend on the leader.
    pub(crate) async fn report_backup_age(&self) {
        let (age, limit) = (gauge!(BACKUP_AGE_SECONDS), gauge!(BACKUP_AGE_LIMIT_SECONDS));
        let (lag, is_failing) = (gauge!(BACKUP_LAG_SECONDS), gauge!(BACKUP_IS_FAILING));
        loop {
            let lag_s = |log: LogBackup| log.lag_s(self.ports.clock.unix_ms()).max(1);
            lag.set(self.load().map_or(0, lag_s) as f64);
            let schedule = self.schedule();
            is_failing.set(u8::from(schedule.as_ref().is_some_and(|one| one.failure.is_some())));
            let (age_s, limit_s) = schedule.map_or((0, 0), |schedule| {
                (schedule.age_s(self.ports.clock.unix_ms()).max(1), schedule.plan.age_max_s())
            });
            age.set(age_s as f64);
            limit.set(limit_s as f64);
            sleep(INTERVAL).await;
        }
    }

    pub(crate) async fn save_snapshots(&self) {
        let count =
            |outcome| counter!(SCHEDULED_TASKS_TOTAL, "task" => "snapshot", "outcome" => outcome);
        let (done, failed) = (count("done"), count("failed"));
        loop {
            sleep(INTERVAL).await;
            let is_due = |schedule: &Schedule| self.is_leader() && self.is_snapshot_due(schedule);
            let Some(schedule) = self.schedule().filter(is_due) else { continue };
            let plan = &schedule.plan;
            let (step, result) = match Box::pin(self.save_snapshot(&schedule)).await {
                Ok(saved) => ("delete old snapshots", self.delete_snapshots(plan, saved).await),
                Err(error) => ("save a snapshot", Err(error)),
            };
            match result {
                Ok(()) => done.increment(1),
                // The leader or the schedule changed. The next pass sees whether work is left.
                Err(CallError::ConcurrentChange | CallError::Refused(_)) => {}
                Err(error) => {
                    failed.increment(1);
                    self.report_snapshot_failure(plan, step, error).await;
                }
            }
        }
    }

    fn is_snapshot_due(&self, schedule: &Schedule) -> bool {
        let now_ms = self.ports.clock.unix_ms();
        let Some((due_ms, cluster)) = schedule.due_ms(now_ms).zip(self.load::<ClusterRecord>())
        else {
            return false;
        };
        let log = self.load::<LogBackup>();
        let head = log.as_ref().and_then(|log| current_head(&cluster, log));
        // A chain is about to begin, and could not use a snapshot that is taken before it does.
        if head.is_none() && log.as_ref().is_some_and(|log| log.failure.is_none()) {
            return false;
        }
        let newest = newest_snapshot(&cluster, schedule);
        // A snapshot that was stored without a receipt gets one at once.
        let lacks_receipt =
            self.backup_links(&schedule.plan).is_ok_and(|links| links.objects.is_empty());
        due_ms <= now_ms
            || lacks_receipt
            || newest.is_none_or(|newest| !is_usable(newest, &cluster, head))
    }

    /// Fails once this node has lost leadership or the plan has been replaced. Returns the current
    /// record.
    pub(super) fn still_responsible(&self, plan: &Plan) -> Result<Backups, CallError> {
        let is_same = |backups: &Backups| {
            backups.schedule.as_ref().is_some_and(|schedule| schedule.plan == *plan)
        };
        self.load::<Backups>()
            .filter(|backups| self.is_leader() && is_same(backups))
            .ok_or(CallError::ConcurrentChange)
    }

    pub(super) async fn commit_snapshot_result(
        &self,
        plan: &Plan,
        edit: BackupEdit,
    ) -> Result<(), CallError> {
        let expected = self.still_responsible(plan)?.revision;
        propose(&self.ports, BackupChange { edit, expected }).await.map(drop)
    }

    /// Records the failure, and waits until it is time to retry.
    async fn report_snapshot_failure(&self, plan: &Plan, step: &'static str, error: CallError) {
        tracing::warn!(step, error = &error as &dyn Error, "a scheduled snapshot failed");
        let failure = self.backup_failure(step, &error);
        if let Err(error) = self.commit_snapshot_result(plan, BackupEdit::Failed(failure)).await {
            tracing::debug!(%error, "cannot record the failure of a scheduled snapshot");
        }
        let pause_s = RETRY_AFTER_S.min(plan.interval_s).saturating_sub(1);
        self.wait_while_responsible(plan, Duration::from_secs(pause_s.into())).await;
    }

    pub(super) fn backup_failure(&self, step: &str, error: &dyn Display) -> Failure {
        let message = format!("node {} cannot {step}: {error}", self.me);
        Failure {
            at_ms: self.ports.clock.unix_ms(),
            message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
        }
    }

    /// Waits for whole seconds, or until this node has lost leadership or the plan is replaced.
    pub(super) async fn wait_while_responsible(&self, plan: &Plan, pause: Duration) {
        for _ in 0..pause.as_secs() {
            if self.still_responsible(plan).is_err() {
                break;
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    pub(super) async fn open_bucket(&self, plan: &Plan) -> Result<Writer, CallError> {
        let ports = &self.ports;
        let access =
            stored_bucket(&*ports.control.view(), &*ports.custody, plan.credential, &plan.bucket)?;
        Ok(Writer::open(access, Arc::clone(&ports.outbound)).await?)
    }

    async fn save_snapshot(&self, schedule: &Schedule) -> Result<Saved, CallError> {
        let (ports, plan) = (&self.ports, &schedule.plan);
        // A new leader may not have applied its predecessor's last result yet.
        ports.control.catch_up(deadline::after(DEADLINE_DEFAULT)).await?;
        if self.schedule().as_ref() != Some(schedule) {
            return Err(CallError::ConcurrentChange);
        }
        let writer = self.open_bucket(plan).await?;
        let cluster: ClusterRecord = self.load().ok_or(CallError::ConcurrentChange)?;
        let folder = folder(&*ports.control.view(), &cluster)?;
        let (snapshot, sha256) = match self.already_uploaded(schedule, folder, &writer).await {
            Some(stored) => (stored, None),
            None => self
                .upload_snapshot(plan, &writer)
                .await
                .map(|(stored, hash)| (stored, Some(hash)))?,
        };
        let (Stored { name, bytes }, catalog) = (snapshot, writer.catalog(cluster.id).await);
        let expired_before = catalog
            .as_ref()
            .map_or(0, |catalog| expired_before(&catalog.counted(folder), name, plan.keep));
        let success = Success { name: name.to_string(), saved_ms: name.saved_ms(), bytes };
        let links = self.backup_links(plan)?;
        let receipt = Receipt {
            snapshot,
            sha256,
            restore: folder.restore,
            is_continuous: plan.is_continuous(),
            expired_before,
            requires: Vec::new(),
        };
        // Also if the plan has changed, because the snapshot exists. Nothing expires then.
        let receipt = if self.still_responsible(plan).is_ok() {
            receipt
        } else {
            Receipt { expired_before: 0, ..receipt }
        };
        let objects =
            self.write_receipt(&writer, receipt, folder, &links, catalog.as_ref().ok()).await?;
        self.commit_snapshot_result(plan, BackupEdit::SavedWithReceipt(success, objects)).await?;
        tracing::info!(%name, bytes, "saved a scheduled snapshot");
        Ok(Saved { writer, folder, catalog, expired_before })
    }

    /// Returns this interval's snapshot if it is in the bucket. A failed listing must not prevent
    /// the backup.
    async fn already_uploaded(
        &self,
        schedule: &Schedule,
        folder: Folder,
        writer: &Writer,
    ) -> Option<Stored> {
        let cluster: ClusterRecord = self.load()?;
        let listed = writer.catalog(cluster.id).await.ok()?.snapshots_of(folder);
        let log = self.load::<LogBackup>();
        let head = log.as_ref().and_then(|log| current_head(&cluster, log));
        let (now_ms, indexes) = (
            self.ports.clock.unix_ms(),
            schedule.enabled_index..=self.ports.control.applied_index(),
        );
        // Only the newest in log order: an older one may carry the date of a clock that was ahead.
        let newest = listed.into_iter().rfind(|Stored { name, bytes }| {
            *bytes > 0 && indexes.contains(&name.index) && is_usable(*name, &cluster, head)
        })?;
        (schedule.plan.due_after(newest.name.saved_ms(), now_ms) > now_ms).then_some(newest)
    }

    async fn upload_snapshot(
        &self,
        plan: &Plan,
        writer: &Writer,
    ) -> Result<(Stored, [u8; 32]), CallError> {
        let SavedSnapshot { cluster, incarnation, index, saved_ms, root, data, .. } =
            self.ports.cluster.save_snapshot(deadline::after(DEADLINE_DEFAULT)).await?;
        let name = Name { cluster, incarnation, index, saved_s: saved_ms / 1000, root };
        // The empty piece adds a check just before the object is completed.
        let data = data
            .chain(stream::iter([Ok(Bytes::new())]))
            .map(|piece| {
                self.still_responsible(plan)?;
                piece.map_err(|failed| CallError::from(ClusterError::Failed(failed.into())))
            })
            .boxed();
        self.audited("ScheduledSnapshot", plan, name, writer.upload(name, data)).await
    }

    async fn delete_snapshots(&self, plan: &Plan, saved: Saved) -> Result<(), CallError> {
        if plan.keep == 0 {
            return Ok(());
        }
        let Saved { writer, folder, catalog, expired_before } = saved;
        let catalog = catalog?;
        for Stored { name, .. } in catalog.snapshots_of(folder) {
            if name.index >= expired_before {
                break;
            }
            self.still_responsible(plan)?;
            let delete = async { Ok(writer.delete(name).await?) };
            self.audited("ScheduledSnapshotDeletion", plan, name, delete).await?;
        }
        let mut receipts = Vec::from_iter(catalog.receipts_of(folder));
        receipts.retain(|name| name.snapshot.index < expired_before);
        for name in receipts {
            self.still_responsible(plan)?;
            writer.delete_receipt(name).await?;
        }
        match self.delete_log(plan, &writer, expired_before).await {
            // A log may be left from earlier, but this credential need not reach its folder.
            Err(CallError::Bucket(error)) if !plan.is_continuous() => {
                tracing::debug!(%error, "cannot look for an earlier continuous backup");
                Ok(())
            }
            result => result,
        }
    }

    /// Deletes the log objects that end before an index. While the log has not reached that index,
    /// the end of the chain stays, because a restore reports an empty log as lost.
    async fn delete_log(&self, plan: &Plan, writer: &Writer, before: u64) -> Result<(), CallError> {
        let Some(cluster) = self.load::<ClusterRecord>() else { return Ok(()) };
        let folder = folder(&*self.ports.control.view(), &cluster)?;
        let head = self.load::<LogBackup>().and_then(|log| log.head);
        let head = head.filter(|head| head.incarnation == cluster.incarnation);
        let before = match head.filter(|head| head.last < before) {
            // The replicated head can be behind the bucket.
            Some(head) if writer.log_ends(folder, before).await?.is_empty() => head.last,
            _ => before,
        };
        let mut count = 0;
        let result = loop {
            if let Err(error) = self.still_responsible(plan) {
                break Err(error);
            }
            match writer.delete_log(folder, before).await {
                Ok(0) => break Ok(()),
                Ok(deleted) => count += deleted,
                Err(error) => break Err(CallError::from(error)),
            }
            // A month of objects takes long. The rest is deleted after the next snapshot.
            if self.schedule().is_some_and(|schedule| self.is_snapshot_due(&schedule)) {
                break Ok(());
            }
        };
        if count > 0 {
            let details = vec![("before", before.to_string()), ("objects", count.to_string())];
            self.record_backup("BackupLogDeletion", plan, details, outcome(&result)).await?;
        }
        result
    }

    /// Writes an audit record about work that is finished.
    pub(super) async fn record_backup(
        &self,
        operation: &'static str,
        plan: &Plan,
        details: Vec<(&'static str, String)>,
        outcome: &'static str,
    ) -> Result<(), CallError> {
        let actor = Actor::cluster(RequestId::from_bytes(random_id()?));
        actor.record_backup(&self.ports, operation, &plan.bucket.url, details, outcome).await
    }

    /// Writes an audit record before the work, because this node may fail before it learns the
    /// outcome, and another after.
    async fn audited<T>(
        &self,
        operation: &'static str,
        plan: &Plan,
        name: Name,
        work: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let actor = Actor::cluster(RequestId::from_bytes(random_id()?));
        let (ports, url) = (&self.ports, &plan.bucket.url);
        let details = vec![("snapshot", name.to_string())];
        actor.record_backup(ports, operation, url, details.clone(), ATTEMPTED).await?;
        let result = work.await;
        let outcome = outcome(&result);
        actor.record_backup(ports, operation, url, details, outcome).await?;
        result
    }
}

/// Returns the index of the oldest snapshot that retention keeps. It is 0 while there are fewer
/// than `keep`, because the oldest may then be lost, which must not be declared as expiry.
fn expired_before(own: &[Stored], newest: Name, keep: u32) -> u64 {
    let earlier: Vec<_> = own.iter().filter(|stored| stored.name < newest).collect();
    if keep == 0 || earlier.len() + 1 < keep as usize {
        return 0;
    }
    let deleted = expired(own, newest, keep).len().min(DELETIONS_MAX);
    earlier.get(deleted).map_or(newest.index, |stored| stored.name.index)
}

fn outcome<T>(result: &Result<T, CallError>) -> &'static str {
    result.as_ref().map_or_else(|error| failure::name(error.code()), |_| "OK")
}
