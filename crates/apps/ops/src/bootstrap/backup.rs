//! Applies the cluster file's `backup`, and has the steps that setup and a restore share with that.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use twinkeep_cli_base::service::status::from_leader;
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::view::schedule::ScheduleView;
use twinkeep_client::{Client, v1};
use twinkeep_core::defaults;
use twinkeep_delivery::{Access, BucketUrl};

use super::cluster_file::{ClusterFile, Node};
use super::config_change::allow_list;
use super::host::retry;
use super::output_dir::OutputDir;
use super::plan::{Facts, Goal, Start};
use super::settings::{self, Settings};
use crate::bucket::Credential;
use crate::schedule::test_and_set;

/// The location that means no backup.
pub(super) const NONE: &str = "none";

const UNUSED_CREDENTIAL: &str = "--access-key-id: the cluster file's backup is not a bucket that \
                                 the cluster uses; omit the credential, or use `twinkeep backup \
                                 schedule set`";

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
    if let Some(url) = url.as_ref().filter(|_| is_new) {
        for node in cluster.nodes.values() {
            let settings = settings::parse(&cluster.node_config(node)?)?;
            check_allowed(cluster, node, &settings, url).context("backup")?;
        }
    }
    Ok(url)
}

/// Refuses a directory that a data node with these settings may not write to.
fn check_allowed(
    cluster: &ClusterFile,
    node: &Node,
    settings: &Settings,
    url: &BucketUrl,
) -> anyhow::Result<()> {
    if let BucketUrl::Directory(path) = url
        && cluster.hosts.reconfigure
        && node.is_data()
    {
        ensure!(
            allow_list(settings).directories.iter().any(|directory| path.starts_with(directory)),
            "add this directory to `outbound.directories` under [data-config]"
        );
    }
    Ok(())
}

/// Refuses a bucket without a credential, and a directory with one.
pub(super) fn check_credential(url: &BucketUrl, has_credential: bool) -> Result<(), Usage> {
    let missing = "the cluster file's backup needs `--access-key-id ID --secret-file FILE`";
    match (url, has_credential) {
        (BucketUrl::Remote(_), false) => Err(Usage(missing.to_owned())),
        (BucketUrl::Directory(_), true) => Err(Usage(UNUSED_CREDENTIAL.to_owned())),
        _ => Ok(()),
    }
}

/// What the cluster file's `backup` needs.
pub(super) enum Action {
    /// Only the output directory lacks it.
    Record,
    Disable,
    Set(BucketUrl),
    /// An interrupted run has set it.
    Await,
    /// The bucket stays, and gets the given credential.
    NewCredential,
}

/// Acts on the cluster file's `backup` only if it has changed since the last run. A schedule that
/// an operator has changed in the meantime therefore stays, and only gets a given credential.
pub(super) fn plan(
    goal: &Goal<'_>,
    Facts { files, nodes, .. }: &Facts<'_>,
    status: &v1::GetStatusResponse,
) -> anyhow::Result<Option<Action>> {
    let Some(location) = &goal.cluster.backup else { return Ok(None) };
    let (is_applied, has_credential) =
        (files.backup.as_ref() == Some(location), goal.credential.is_some());
    if is_applied && !has_credential {
        return Ok(None);
    }
    let (url, schedule) = (check(goal.cluster, false)?, status.snapshot_schedule.as_ref());
    let is_set = url
        .as_ref()
        .zip(schedule)
        .is_some_and(|(url, one)| one.bucket == url.to_string() && !one.paused);
    Ok(Some(match url {
        // The restore resumes the backup that it has read, and a later run must not move that.
        _ if matches!(goal.start, Start::Restore(..)) => Action::Record,
        _ if is_applied => {
            ensure!(is_set, Usage(UNUSED_CREDENTIAL.to_owned()));
            Action::NewCredential
        }
        None if schedule.is_none() => Action::Disable,
        None => {
            ensure!(
                files.backup.is_none(),
                "the cluster file has `backup = \"{NONE}\"`, but the cluster has a backup; to stop \
                 it, run `twinkeep backup schedule disable`"
            );
            Action::Record
        }
        Some(_) if is_set && !has_credential => Action::Await,
        Some(url) => {
            check_credential(&url, has_credential)?;
            for node in nodes {
                check_allowed(goal.cluster, node.host.node, &node.settings, &url)?;
            }
            Action::Set(url)
        }
    }))
}

pub(super) async fn apply(
    ops: &Client,
    goal: &Goal<'_>,
    facts: &Facts<'_>,
    out: &OutputDir,
    wait: Duration,
) -> anyhow::Result<()> {
    // The run may have taken long, and an operator may have set a schedule since.
    let status = from_leader(ops, false).await?;
    let (Some(action), Some(location)) = (plan(goal, facts, &status)?, &goal.cluster.backup) else {
        return Ok(());
    };
    match (action, goal.credential) {
        (Action::Record, _) | (Action::NewCredential, None) => {}
        (Action::Disable, _) => drop(ops.disable_snapshot_schedule(Default::default()).await?),
        (Action::NewCredential, Some(access)) => {
            let request = v1::SetSnapshotScheduleRequest { continuous: None, ..request(access) };
            test_and_set(ops, request).await?;
        }
        (Action::Set(url), given) => {
            set(ops, given.unwrap_or(&Credential::default().read(&url.to_string())?)).await?;
            wait_until_working(ops, wait).await?;
        }
        (Action::Await, _) => wait_until_working(ops, wait).await?,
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
