//! Resumes the backup of a restored cluster, at the location that it was restored from.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use twinkeep_cli_base::ui::error::Advice;
use twinkeep_cli_base::view::schedule::ScheduleView;
use twinkeep_client::{Client, v1};
use twinkeep_delivery::Access;

use super::super::backup::parse;
use super::super::cluster_file::ClusterFile;
use super::super::host::retry;
use super::super::output_dir::OutputDir;
use super::Restored;
use crate::context::shell_word;
use crate::schedule::{TEST_CALL, test_and_set};

const NOT_RESUMED: Advice = Advice {
    what: "the cluster is restored, but has no backup",
    hint: "fix the cause, or choose another location with `twinkeep backup schedule set --bucket \
           URL --replace` and the context ops/ops.toml of the output directory. Then run this \
           command again",
};

/// Adds an item to the checklist if the cluster file names another location than the resumed one.
pub(in super::super) async fn note_other_location(
    ops: &Client,
    cluster: &ClusterFile,
    out: &OutputDir,
) -> anyhow::Result<()> {
    let named = cluster.backup.as_deref().and_then(|location| parse(location).ok()?);
    let schedule = ops.get_snapshot_schedule(Default::default()).await?.schedule;
    let (named, resumed) = (named.map(|url| url.to_string()), schedule.unwrap_or_default().bucket);
    let Some(named) = named.filter(|named| *named != resumed) else { return Ok(()) };
    let item = format!(
        "The backup continues at {resumed}, not at the cluster file's location. To move it, run \
         `twinkeep backup schedule set --bucket {} --replace`, with the credential if it is a \
         bucket.",
        shell_word(&named)
    );
    Restored::note(out, &item)
}

/// Resumes the schedule unless it is running, and waits for the new incarnation's first snapshot.
pub(in super::super) async fn resume(
    ops: &Client,
    source: &Access,
    wait: Duration,
) -> anyhow::Result<()> {
    let schedule = ops.get_snapshot_schedule(Default::default()).await?.schedule;
    if schedule.as_ref().is_none_or(|schedule| schedule.paused) {
        say!("resuming the backup");
        let request = request(ops, schedule, source).await;
        test_and_set(ops, request).await.context(NOT_RESUMED)?;
    }
    let own = format!("_incarnation-{}_", ops.get_status(Default::default()).await?.incarnation);
    let works = async || {
        let schedule = ops.get_snapshot_schedule(Default::default()).await?.schedule;
        let schedule = schedule.context("the schedule was disabled")?;
        let has_snapshot =
            schedule.last_success.as_ref().is_some_and(|one| one.name.contains(&own))
                && schedule.log.as_ref().is_none_or(|log| !log.awaits_snapshot);
        let view = ScheduleView::of(schedule);
        ensure!(has_snapshot && !view.is_failing(), "snapshots: {}", view.summary());
        if let Some(log) = view.log.filter(|log| log.is_failing()) {
            bail!("continuous backup: {}", log.summary());
        }
        Ok(())
    };
    retry("the first snapshot", wait, works).await.context(NOT_RESUMED)
}

/// Keeps the stored credential if it still works, because the given one may only be able to read.
async fn request(
    ops: &Client,
    schedule: Option<v1::SnapshotSchedule>,
    source: &Access,
) -> v1::SetSnapshotScheduleRequest {
    let bucket = source.url.to_string();
    let test = v1::SetSnapshotScheduleRequest { validate_only: true, ..Default::default() };
    if schedule.as_ref().is_some_and(|schedule| schedule.bucket == bucket)
        && ops.with_deadline(TEST_CALL).set_snapshot_schedule(test).await.is_ok()
    {
        return v1::SetSnapshotScheduleRequest::default();
    }
    v1::SetSnapshotScheduleRequest {
        bucket,
        access_key_id: source.access_key_id.clone(),
        secret_access_key: source.secret.to_string(),
        ca_pem: source.ca_pem.clone(),
        continuous: schedule.is_none().then_some(true),
        replace: true,
        ..Default::default()
    }
}
