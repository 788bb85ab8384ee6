//! Saves a snapshot to the bucket in each interval, and deletes old snapshots.
//!
//! The leader uploads, commits the result, and only then deletes. A node that loses leadership
//! abandons its upload. If a leader fails between upload and commit, its successor finds the object
//! in the bucket and commits that.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use metrics::{counter, gauge};
use tokio::time::sleep;
use twinkeep_audit::call::ATTEMPTED;
use twinkeep_core::backup::{BackupChange, BackupEdit, Backups, Failure, Plan, Schedule, Success};
use twinkeep_core::id::RequestId;
use twinkeep_core::record::ClusterRecord;
use twinkeep_delivery::snapshots::{Name, Stored, Writer, expired};

use super::{INTERVAL, Scheduler};
use crate::error::reason::Coded as _;
use crate::error::{CallError, ClusterError, failure};
use crate::handlers::bucket;
use crate::handlers::material::random_id;
use crate::handlers::objects::propose;
use crate::limits::DEADLINE_DEFAULT;
use crate::metrics::{BACKUP_AGE_LIMIT_SECONDS, BACKUP_AGE_SECONDS, SCHEDULED_TASKS_TOTAL};
use crate::pipeline::Actor;
use crate::ports::SavedSnapshot;

/// Wait after a failure, unless the interval is shorter or the schedule changes.
const RETRY_AFTER_S: u32 = 60;
/// Most snapshots that are deleted after one upload.
const DELETIONS_MAX: usize = 1000;
/// Longest error message in the replicated state.
const MESSAGE_CHARS_MAX: usize = 600;

impl Scheduler {
    fn schedule(&self) -> Option<Schedule> {
        self.load::<Backups>()?.schedule
    }

    /// Runs on every node, so that the alert does not depend on the leader.
    pub(super) async fn report_backup_age(&self) {
        let (age, limit) = (gauge!(BACKUP_AGE_SECONDS), gauge!(BACKUP_AGE_LIMIT_SECONDS));
        loop {
            let (age_s, limit_s) = self.schedule().map_or((0, 0), |schedule| {
                (schedule.age_s(self.ports.clock.unix_ms()).max(1), schedule.plan.age_max_s())
            });
            age.set(age_s as f64);
            limit.set(limit_s as f64);
            sleep(INTERVAL).await;
        }
    }

    pub(super) async fn save_snapshots(&self) {
        let count =
            |outcome| counter!(SCHEDULED_TASKS_TOTAL, "task" => "snapshot", "outcome" => outcome);
        let (done, failed) = (count("done"), count("failed"));
        loop {
            sleep(INTERVAL).await;
            let now_ms = self.ports.clock.unix_ms();
            let is_due = |schedule: &Schedule| {
                self.is_leader() && schedule.due_ms(now_ms).is_some_and(|due_ms| due_ms <= now_ms)
            };
            let Some(schedule) = self.schedule().filter(is_due) else { continue };
            let plan = &schedule.plan;
            let (step, result) = match self.save_snapshot(&schedule).await {
                Ok((writer, name)) => {
                    ("delete old snapshots", self.delete_snapshots(plan, &writer, name).await)
                }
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

    /// Fails once this node has lost leadership or the plan has been replaced. Returns the current
    /// record.
    fn still_responsible(&self, plan: &Plan) -> Result<Backups, CallError> {
        let is_same = |backups: &Backups| {
            backups.schedule.as_ref().is_some_and(|schedule| schedule.plan == *plan)
        };
        self.load::<Backups>()
            .filter(|backups| self.is_leader() && is_same(backups))
            .ok_or(CallError::ConcurrentChange)
    }

    async fn commit_snapshot_result(&self, plan: &Plan, edit: BackupEdit) -> Result<(), CallError> {
        let expected = self.still_responsible(plan)?.revision;
        propose(&self.ports, BackupChange { edit, expected }).await.map(drop)
    }

    /// Records the failure, and waits until it is time to retry.
    async fn report_snapshot_failure(&self, plan: &Plan, step: &'static str, error: CallError) {
        tracing::warn!(step, error = &error as &dyn Error, "a scheduled snapshot failed");
        let message = format!("node {} cannot {step}: {error}", self.me);
        let failure = Failure {
            at_ms: self.ports.clock.unix_ms(),
            message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
        };
        if let Err(error) = self.commit_snapshot_result(plan, BackupEdit::Failed(failure)).await {
            tracing::debug!(%error, "cannot record the failure of a scheduled snapshot");
        }
        for _ in 1..RETRY_AFTER_S.min(plan.interval_s) {
            if self.still_responsible(plan).is_err() {
                break;
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn save_snapshot(&self, schedule: &Schedule) -> Result<(Writer, Name), CallError> {
        let (ports, plan) = (&self.ports, &schedule.plan);
        // A new leader may not have applied its predecessor's last result yet.
        ports.control.catch_up(Instant::now() + DEADLINE_DEFAULT).await?;
        if self.schedule().as_ref() != Some(schedule) {
            return Err(CallError::ConcurrentChange);
        }
        let access =
            bucket::stored(&*ports.control.view(), &*ports.vault, plan.credential, &plan.bucket)?;
        let writer = Writer::open(access, Arc::clone(&ports.outbound)).await?;
        let Stored { name, bytes } = match self.already_uploaded(schedule, &writer).await {
            Some(stored) => stored,
            None => self.upload_snapshot(plan, &writer).await?,
        };
        let success = Success { name: name.to_string(), saved_ms: name.saved_ms(), bytes };
        self.commit_snapshot_result(plan, BackupEdit::Saved(success)).await?;
        tracing::info!(%name, bytes, "saved a scheduled snapshot");
        Ok((writer, name))
    }

    /// Returns this interval's snapshot if it is in the bucket. A failed listing must not prevent
    /// the backup.
    async fn already_uploaded(&self, schedule: &Schedule, writer: &Writer) -> Option<Stored> {
        let ClusterRecord { id, incarnation, .. } = self.load()?;
        let listed = writer.list(id).await.ok()?;
        let (now_ms, indexes) = (
            self.ports.clock.unix_ms(),
            schedule.enabled_index..=self.ports.control.applied_index(),
        );
        // Only the newest in log order: an older one may carry the date of a clock that was ahead.
        let newest = listed.into_iter().rfind(|Stored { name, .. }| {
            name.incarnation == incarnation && indexes.contains(&name.index)
        })?;
        (schedule.plan.due_after(newest.name.saved_ms(), now_ms) > now_ms).then_some(newest)
    }

    async fn upload_snapshot(&self, plan: &Plan, writer: &Writer) -> Result<Stored, CallError> {
        let SavedSnapshot { cluster, incarnation, index, saved_ms, root, data, .. } =
            self.ports.cluster.save_snapshot(Instant::now() + DEADLINE_DEFAULT).await?;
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

    async fn delete_snapshots(
        &self,
        plan: &Plan,
        writer: &Writer,
        newest: Name,
    ) -> Result<(), CallError> {
        if plan.keep == 0 {
            return Ok(());
        }
        let listed = writer.list(newest.cluster).await?;
        for name in expired(&listed, newest, plan.keep).into_iter().take(DELETIONS_MAX) {
            self.still_responsible(plan)?;
            let delete = async { Ok(writer.delete(name).await?) };
            self.audited("ScheduledSnapshotDeletion", plan, name, delete).await?;
        }
        Ok(())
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
        actor.record_snapshot(&self.ports, operation, &plan.bucket.url, name, ATTEMPTED).await?;
        let result = work.await;
        let outcome = result.as_ref().map_or_else(|error| failure::name(error.code()), |_| "OK");
        actor.record_snapshot(&self.ports, operation, &plan.bucket.url, name, outcome).await?;
        result
    }
}
