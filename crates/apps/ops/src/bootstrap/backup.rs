//! Applies the cluster file's `backup`, and has the steps that setup and a restore share with that.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use toml::Value;
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::view::schedule::ScheduleView;
use twinkeep_client::{Client, v1};
use twinkeep_core::defaults;
use twinkeep_delivery::{Access, BucketUrl};

use super::cluster_file::ClusterFile;
use super::host::retry;
use super::output_dir::OutputDir;
use super::settings;
use crate::bucket::Credential;
use crate::schedule::test_and_set;

/// The location that means no backup.
pub(super) const NONE: &str = "none";

/// Parses a directory or a bucket's URL. Returns `None` for [`NONE`].
pub(super) fn parse(location: &str) -> Result<Option<BucketUrl>, String> {
    let url = match location {
        NONE => return Ok(None),
        _ if location.starts_with('/') => BucketUrl::Directory(location.into()).to_string(),
        _ if location.contains("://") => location.to_owned(),
        _ => return Err(format!("give an absolute path, a bucket's URL or `{NONE}`")),
    };
    url.parse::<BucketUrl>().map(Some).map_err(|error| error.to_string())
}

/// Checks the cluster file's `backup`, which a new cluster must have.
pub(super) fn check(cluster: &ClusterFile, is_new: bool) -> anyhow::Result<Option<BucketUrl>> {
    let Some(location) = &cluster.backup else {
        ensure!(
            !is_new,
            "backup: a new cluster needs one; start the file with `backup = \
             \"s3://BUCKET/PREFIX?region=REGION\"`, a shared directory's path, or `backup = \
             \"{NONE}\"` to lose every key with the nodes' disks"
        );
        return Ok(None);
    };
    let url = parse(location).map_err(anyhow::Error::msg).context("backup")?;
    // Adding a directory later takes a restart, and with it the share holders.
    if let Some(BucketUrl::Directory(path)) = &url
        && is_new
        && cluster.hosts.reconfigure
    {
        for node in cluster.nodes.values().filter(|node| node.is_data()) {
            let settings = settings::parse(&cluster.node_config(node)?)?;
            let listed = settings.get("outbound.directories").and_then(Value::as_array);
            let mut listed = listed.into_iter().flatten().filter_map(Value::as_str);
            ensure!(
                listed.any(|directory| path.starts_with(Path::new(directory))),
                "backup: add this directory to `outbound.directories` under [data-config]"
            );
        }
    }
    Ok(url)
}

/// Refuses a bucket without a credential.
pub(super) fn check_credential(url: &BucketUrl, credential: &Credential) -> Result<(), Usage> {
    if matches!(url, BucketUrl::Remote(_)) && credential.access_key_id.is_none() {
        let text = "the cluster file's backup needs `--access-key-id ID --secret-file FILE`";
        return Err(Usage(text.to_owned()));
    }
    Ok(())
}

/// Applies the cluster file's `backup` if it has changed since the last run. A schedule that an
/// operator has changed in the meantime therefore stays, and only gets a given credential.
pub(super) async fn apply(
    ops: &Client,
    cluster: &ClusterFile,
    out: &OutputDir,
    credential: &Credential,
    wait: Duration,
) -> anyhow::Result<()> {
    let Some(location) = &cluster.backup else { return Ok(()) };
    let applied = out.read(OutputDir::BACKUP)?;
    let is_applied = applied.as_ref() == Some(location);
    if is_applied && credential.access_key_id.is_none() {
        return Ok(());
    }
    let schedule = ops.get_snapshot_schedule(Default::default()).await?.schedule;
    if is_applied {
        let url = check(cluster, false)?.filter(|url| matches!(url, BucketUrl::Remote(_)));
        let url = url.map(|url| url.to_string());
        let url = url.filter(|url| schedule.is_some_and(|one| one.bucket == *url && !one.paused));
        let text = "--access-key-id: the cluster file's backup is not a bucket that the cluster \
                    uses; omit the credential, or use `twinkeep backup schedule set`";
        let access = credential.clone().read(&url.ok_or_else(|| Usage(text.to_owned()))?)?;
        let request = v1::SetSnapshotScheduleRequest { continuous: None, ..request(&access) };
        return test_and_set(ops, request).await;
    }
    match (check(cluster, false)?, schedule) {
        (None, None) => drop(ops.disable_snapshot_schedule(Default::default()).await?),
        (None, Some(_)) => ensure!(
            applied.is_none(),
            "the cluster file has `backup = \"{NONE}\"`, but the cluster has a backup; to stop \
             it, run `twinkeep backup schedule disable`"
        ),
        (Some(url), schedule) => {
            let is_set = schedule.is_some_and(|one| one.bucket == url.to_string() && !one.paused);
            if !is_set || credential.access_key_id.is_some() {
                check_credential(&url, credential)?;
                set(ops, &credential.clone().read(&url.to_string())?).await?;
            }
            wait_until_working(ops, wait).await?;
        }
    }
    out.write(&out.path(OutputDir::BACKUP), location)
}

pub(super) fn request(access: &Access) -> v1::SetSnapshotScheduleRequest {
    v1::SetSnapshotScheduleRequest {
        bucket: access.url.to_string(),
        access_key_id: access.access_key_id.clone(),
        secret_access_key: access.secret.to_string(),
        ca_pem: access.ca_pem.clone(),
        continuous: Some(defaults::BACKUP_IS_CONTINUOUS),
        // Setup and the cluster file declare the one location.
        replace: true,
        ..Default::default()
    }
}

pub(super) async fn set(ops: &Client, access: &Access) -> anyhow::Result<()> {
    say!("enabling the backup");
    test_and_set(ops, request(access)).await
}

/// Waits for the first snapshot, and until neither it nor the log is failing.
pub(super) async fn wait_until_working(ops: &Client, wait: Duration) -> anyhow::Result<()> {
    let works = async || {
        let schedule = ops.get_snapshot_schedule(Default::default()).await?.schedule;
        let schedule = schedule.context("the schedule was disabled")?;
        let awaits_snapshot = schedule.last_success.is_none()
            || schedule.log.as_ref().is_some_and(|log| log.awaits_snapshot);
        let view = ScheduleView::of(schedule);
        ensure!(!awaits_snapshot && !view.is_failing(), "snapshots: {}", view.summary());
        if let Some(log) = view.log.filter(|log| log.is_failing()) {
            bail!("continuous backup: {}", log.summary());
        }
        Ok(())
    };
    retry("the backup", wait, works).await
}
