//! SetSnapshotSchedule, GetSnapshotSchedule and DisableSnapshotSchedule.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use twinkeep_core::audit::Bucket;
use twinkeep_core::backup::{BackupChange, BackupEdit, Backups, LogBackup, Plan, Schedule};
use twinkeep_core::defaults;
use twinkeep_core::id::DestinationId;
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::rules::{BucketOwner, check_overlap};
use twinkeep_delivery::Access;
use twinkeep_delivery::snapshots::{Departure, Writer};
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Cluster;
use crate::handlers::bucket::{Requested, TEST_MAX};
use crate::handlers::convert::durability;
use crate::handlers::removal;
use crate::maintenance::backup_chain::has_snapshot;
use crate::maintenance::material::random_id;
use crate::maintenance::stored_bucket;

/// Longest time for which the earlier bucket delays a change of the schedule.
const DEPARTURE_MAX: Duration = Duration::from_secs(6);

impl Cluster {
    pub(super) fn backups(&self) -> Result<Backups, CallError> {
        Ok(Backups::current(&*self.changes.control().view())?)
    }

    pub(super) fn snapshot_schedule(&self) -> Result<Option<v1::SnapshotSchedule>, CallError> {
        let now_ms = self.clock.unix_ms();
        let view = self.changes.control().view();
        let log = ClusterRecord::load(&*view, &())?.zip(LogBackup::load(&*view, &())?);
        Ok(Backups::current(&*view)?.schedule.map(|schedule| v1::SnapshotSchedule {
            continuous: schedule.plan.is_continuous(),
            log: log.map(|(cluster, log)| log_status(&cluster, &schedule, log, now_ms)),
            next_due_unix_ms: schedule.due_ms(now_ms).unwrap_or(0),
            overdue: schedule.age_s(now_ms) > schedule.plan.age_max_s(),
            paused: schedule.is_paused,
            bucket: schedule.plan.bucket.url,
            access_key_id: schedule.plan.bucket.access_key_id,
            interval_s: schedule.plan.interval_s,
            keep: schedule.plan.keep,
            last_success: schedule.success.map(|last| v1::ScheduledSnapshot {
                name: last.name,
                saved_unix_ms: last.saved_ms,
                bytes: last.bytes,
            }),
            last_error_unix_ms: schedule.failure.as_ref().map_or(0, |last| last.at_ms),
            last_error: schedule.failure.map(|last| last.message).unwrap_or_default(),
        }))
    }

    /// Leaves a [`Departure`] in the schedule's bucket. A failure does not stop the change, because
    /// a broken bucket is a common reason to leave.
    async fn mark_departure(&self, call: &AdmittedCall) -> Result<(), CallError> {
        // A paused schedule may be a rehearsal's, which must not write to production's bucket.
        let Some(schedule) = self.backups()?.schedule.filter(|one| !one.is_paused) else {
            return Ok(());
        };
        let left = Instant::from_std(call.deadline()).saturating_duration_since(Instant::now());
        let limit = DEPARTURE_MAX.min(left / 2);
        let marked = timeout(limit, Box::pin(self.put_departure(&schedule.plan, limit / 2))).await;
        if !matches!(marked, Ok(Ok(()))) {
            tracing::warn!(?marked, "cannot mark the earlier backup location as no longer used");
        }
        Ok(())
    }

    /// Writes the marker, unless a listing shows that no later incarnation has used the bucket.
    async fn put_departure(&self, plan: &Plan, listing_max: Duration) -> Result<(), CallError> {
        let ClusterRecord { id: cluster, incarnation, .. } = self.changes.cluster()?;
        let (control, custody) = (self.changes.control(), self.changes.custody());
        let access = stored_bucket(&*control.view(), custody, plan.credential, &plan.bucket)?;
        let writer = Writer::open(access, Arc::clone(&self.outbound)).await?;
        if let Ok(Ok(listed)) = timeout(listing_max, writer.list(cluster)).await
            && listed.iter().all(|stored| stored.name.incarnation <= incarnation)
        {
            return Ok(());
        }
        let departure = Departure { cluster, incarnation, at_ms: self.clock.unix_ms() };
        Ok(writer.put_departure(departure).await?)
    }

    /// Returns the current plan, and that plan with the settings that the request gives.
    fn requested_plan(
        &self,
        request: &v1::SetSnapshotScheduleRequest,
    ) -> Result<(Option<Plan>, Plan, Access), CallError> {
        let view = self.changes.control().view();
        let current = Backups::current(&*view)?.schedule.map(|schedule| schedule.plan);
        let before = current.as_ref();
        let interval_s = match request.interval_s {
            0 => before.map_or(defaults::BACKUP_INTERVAL_S, |before| before.interval_s),
            given => given,
        };
        let out_of_range =
            |field, number: u32, range| Invalid::OutOfRange { field, number: number.into(), range };
        if !Plan::INTERVAL_S.contains(&interval_s) {
            return Err(out_of_range("interval_s", interval_s, "give 1 second to 30 days").into());
        }
        let keep = request.keep.unwrap_or(before.map_or(defaults::BACKUP_KEEP, |old| old.keep));
        if keep > Plan::KEEP_MAX {
            return Err(out_of_range("keep", keep, "give 1 to 10000, or no limit").into());
        }
        let missing = Invalid::Missing {
            field: "bucket",
            hint: "no schedule exists, so give the bucket's URL (--bucket)",
        };
        let url = if request.bucket.is_empty() {
            &before.ok_or(missing)?.bucket.url
        } else {
            &request.bucket
        };
        let requested = Requested {
            url,
            access_key_id: &request.access_key_id,
            secret: &request.secret_access_key,
            ca_pem: &request.ca_pem,
        };
        let access = requested.access(|url| {
            let same = before.filter(|before| before.bucket.url == url);
            same.map(|same| {
                stored_bucket(&*view, self.changes.custody(), same.credential, &same.bucket)
            })
            .transpose()
        })?;
        let bucket = Bucket {
            url: access.url.to_string(),
            access_key_id: access.access_key_id.clone(),
            ca_pem: access.ca_pem.clone(),
        };
        check_overlap(&*view, BucketOwner::Snapshots, &bucket.url, true, |_| true)??;
        let credential = DestinationId::from_bytes(random_id()?);
        let kept = before.map_or(defaults::BACKUP_IS_CONTINUOUS, Plan::is_continuous);
        let continuous = request.continuous.unwrap_or(kept).then_some(true);
        Ok((current, Plan { bucket, credential, interval_s, keep, continuous }, access))
    }
}

fn log_status(
    cluster: &ClusterRecord,
    schedule: &Schedule,
    log: LogBackup,
    now_ms: u64,
) -> v1::LogBackupStatus {
    v1::LogBackupStatus {
        shipped_index: log.head.as_ref().map_or(0, |head| head.last),
        complete_until_unix_ms: log.complete_ms,
        lag_s: log.lag_s(now_ms),
        lagging: log.lag_s(now_ms) > LogBackup::LAG_MAX_S,
        awaits_snapshot: !has_snapshot(cluster, schedule, &log),
        gap_from_unix_ms: log.gap.as_ref().map_or(0, |gap| gap.from_ms),
        gap_until_unix_ms: log.gap.as_ref().map_or(0, |gap| gap.until_ms),
        last_error_unix_ms: log.failure.as_ref().map_or(0, |last| last.at_ms),
        last_error: log.failure.map(|last| last.message).unwrap_or_default(),
    }
}

impl Handle<op::SetSnapshotSchedule> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::SetSnapshotScheduleRequest,
    ) -> Result<v1::SetSnapshotScheduleResponse, CallError> {
        call.on_cluster()?;
        self.changes.control().catch_up(call.deadline()).await?;
        let cluster = self.changes.cluster()?.id;
        let (before, plan, access) = self.requested_plan(request)?;
        removal::check(before.as_ref(), &plan, request.replace)?;
        let secret =
            (!access.secret.is_empty()).then(|| SecretBytes::copy_of(access.secret.as_bytes()));
        let sealed = secret
            .map(|secret| self.changes.custody().seal_bucket_secret(plan.credential, &secret));
        let sealed = sealed.transpose()?.map(Box::new);
        self.changes.still_allowed(call).await?;
        let (ids, deadline) = ((cluster, plan.credential), call.wait_deadline(TEST_MAX));
        let guard = || Arc::clone(&self.outbound);
        Box::pin(Writer::test(access.clone(), guard(), ids, plan.keep != 0, deadline)).await?;
        if plan.is_continuous() {
            Box::pin(Writer::test_log(access, guard(), ids, deadline)).await?;
        }
        if request.validate_only {
            return Ok(v1::SetSnapshotScheduleResponse::default());
        }
        if before.as_ref().is_some_and(|before| before.bucket.url != plan.bucket.url) {
            self.mark_departure(call).await?;
        }
        let command = || {
            let Backups { schedule, revision } = self.backups()?;
            // Settings that the request leaves out must not undo another operator's change.
            if schedule.map(|schedule| schedule.plan) != before {
                return Err(CallError::ConcurrentChange);
            }
            Ok(BackupChange {
                edit: BackupEdit::Set(plan.clone(), sealed.clone()),
                expected: revision,
            }
            .into())
        };
        let (_, reached) = self.changes.propose_on_latest(call, None, &command).await?;
        Ok(v1::SetSnapshotScheduleResponse {
            schedule: self.snapshot_schedule()?,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::GetSnapshotSchedule> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        _: &v1::GetSnapshotScheduleRequest,
    ) -> Result<v1::GetSnapshotScheduleResponse, CallError> {
        call.on_cluster()?;
        Ok(v1::GetSnapshotScheduleResponse { schedule: self.snapshot_schedule()?, state_index: 0 })
    }
}

impl Handle<op::DisableSnapshotSchedule> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DisableSnapshotScheduleRequest,
    ) -> Result<v1::DisableSnapshotScheduleResponse, CallError> {
        call.on_cluster()?;
        let token = self.changes.token(call, request)?;
        self.mark_departure(call).await?;
        let command = || {
            Ok(BackupChange { edit: BackupEdit::Disable, expected: self.backups()?.revision }
                .into())
        };
        let (_, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        Ok(v1::DisableSnapshotScheduleResponse {
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}
