//! Chooses the backup's location, allows the node to use it, and waits for the first snapshot.

use anyhow::{Context as _, bail, ensure};
use toml_edit::{Array, DocumentMut, InlineTable, value};
use twinkeep_cli_base::view::schedule::ScheduleView;
use twinkeep_client::{Client, v1};
use twinkeep_delivery::{Access, Bucket, BucketUrl, snapshots};
use twinkeep_outbound::{AllowList, Denied};

use super::super::host::retry;
use super::layout::Layout;
use super::{WAIT_MAX, ask};
use crate::commands::audit::bucket::Credential;
use crate::commands::cluster::snapshot::schedule::{TEST_CALL, test_and_set};
use crate::ui::exit::Usage;
use crate::ui::output::shown;

pub(super) fn choose(
    given: Option<String>,
    default: Option<String>,
    mut credential: Credential,
) -> anyhow::Result<Access> {
    let usage = |text: &str| Usage(format!("--backup: {text}"));
    let location = match given {
        Some(location) => location,
        None => ask("Directory or bucket URL for backups", default)?
            .ok_or_else(|| usage("repeat the directory or bucket of the unfinished run"))?,
    };
    let url = match location.starts_with('/') {
        true => BucketUrl::Directory(location.into()).to_string(),
        false => location,
    };
    ensure!(url.contains("://"), usage("give an absolute path or a bucket's URL"));
    let parsed = url.parse::<BucketUrl>().map_err(|error| usage(&error.to_string()))?;
    if matches!(parsed, BucketUrl::Remote(_)) && credential.access_key_id.is_none() {
        let id = ask("The bucket's access key id", None)?;
        credential.access_key_id = Some(id.ok_or_else(|| usage("a bucket needs --access-key-id"))?);
    }
    credential.read(&url)
}

/// As [`choose`], for an unattended start, which must not wait at a prompt.
pub(super) fn without_asking(
    given: Option<String>,
    credential: Credential,
) -> anyhow::Result<Access> {
    ensure!(is_complete(given.as_deref(), &credential), "--backup or its secret file is not given");
    choose(given, None, credential)
}

fn is_complete(location: Option<&str>, credential: &Credential) -> bool {
    let has_secret = credential.secret_file.as_ref().is_some_and(|file| file.as_os_str() != "-");
    location.is_some_and(|location| {
        location.starts_with('/')
            || location.starts_with("file://")
            || credential.access_key_id.is_some() && has_secret
    })
}

/// Checks the location, and returns the cluster file with that location on the nodes' allow-list.
pub(super) async fn allow(file: &str, access: &Access, layout: &Layout) -> anyhow::Result<String> {
    let (key, entries) = match &access.url {
        BucketUrl::Directory(path) => {
            layout.provide_directory(path)?;
            ("directories", vec![path.to_string_lossy().into_owned()])
        }
        BucketUrl::Remote(remote) => {
            let rules = rules(&remote.endpoint().parse()?).await?;
            snapshots::list(&Bucket::open(access)?, None)
                .await
                .context("cannot list the bucket")?;
            ("allow", rules)
        }
    };
    let invalid = || format!("the cluster file's data-config.outbound.{key} must be a list");
    let mut document = file.parse::<DocumentMut>().ok().with_context(invalid)?;
    // The cluster file's parser has checked that both are tables.
    let outbound = document["data-config"]["outbound"].or_insert(value(InlineTable::new()));
    let list = outbound[key].or_insert(value(Array::new())).as_array_mut().with_context(invalid)?;
    for entry in entries {
        if !list.iter().any(|listed| listed.as_str() == Some(&entry)) {
            list.push(entry);
        }
    }
    Ok(document.to_string())
}

/// Returns the rules that a node needs for an endpoint: its name, or its addresses if they are
/// private.
async fn rules(endpoint: &http::Uri) -> anyhow::Result<Vec<String>> {
    let is_tls = endpoint.scheme_str() == Some("https");
    let host = endpoint.host().context("the endpoint has no host")?;
    let port = endpoint.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    let addresses = tokio::net::lookup_host(format!("{host}:{port}")).await;
    let mut rules = Vec::new();
    for address in addresses.with_context(|| format!("cannot resolve {host}"))? {
        match AllowList::default().check_address(host, address, is_tls) {
            Err(Denied::NotListed(rule)) => rules.push(rule),
            other => other?,
        }
    }
    Ok(rules)
}

pub(super) fn request(access: &Access) -> v1::SetSnapshotScheduleRequest {
    v1::SetSnapshotScheduleRequest {
        bucket: access.url.to_string(),
        access_key_id: access.access_key_id.clone(),
        secret_access_key: access.secret.to_string(),
        ca_pem: access.ca_pem.clone(),
        continuous: Some(true),
        ..Default::default()
    }
}

/// Sets the schedule if a location is given. Returns the schedule's URL once the backup works.
pub(super) async fn enable(
    ops: &Client,
    cluster_id: &str,
    access: Option<Access>,
) -> anyhow::Result<String> {
    if let Some(access) = access {
        eprintln!("enabling the backup");
        test_and_set(ops.clone(), request(&access), |client| client.with_deadline(TEST_CALL))
            .await?;
    }
    let current = async || {
        let schedule = ops.get_snapshot_schedule(Default::default()).await?.schedule;
        let active = schedule.filter(|schedule| !schedule.paused);
        active.context("the backup is disabled or paused; run setup again with --backup")
    };
    let schedule = current().await?;
    // The node reports its last upload, even if the file has since been deleted.
    if let (Ok(BucketUrl::Directory(path)), Some(last)) =
        (schedule.bucket.parse(), schedule.last_success)
    {
        let path = path.join("snapshots").join(cluster_id).join(last.name);
        ensure!(
            path.metadata().is_ok_and(|file| file.len() == last.bytes),
            "the newest snapshot, {}, is missing or incomplete; mount its disk, or start a new \
             backup: run `twinkeep backup schedule disable`, then setup with --backup",
            shown(&path)
        );
    }
    let works = async || {
        let schedule = current().await?;
        let awaits_snapshot = schedule.last_success.is_none()
            || schedule.log.as_ref().is_some_and(|log| log.awaits_snapshot);
        let (url, view) = (schedule.bucket.clone(), ScheduleView::of(schedule));
        ensure!(!awaits_snapshot && !view.is_failing(), "snapshots: {}", view.summary());
        if let Some(log) = view.log.filter(|log| log.is_failing()) {
            bail!("continuous backup: {}", log.summary());
        }
        Ok(url)
    };
    retry("the backup", WAIT_MAX, works).await
}
