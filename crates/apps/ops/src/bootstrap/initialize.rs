//! Initializes the cluster on the first node, and creates the caller that admits the others.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::ui::output::shown;
use twinkeep_client::{Client, v1};
use twinkeep_keyring::recovery_file::Lock;
use twinkeep_pki::{PrivateKey, pem};

use super::cluster_file::ClusterFile;
use super::host::{Host, Results, retry};
use super::output_dir::{Files, OutputDir};
use super::prepare::{Prepared, cluster_id};
use super::{ADMIN, OPS};
use crate::context::CallerFiles;

/// As long as the first administrator's certificate.
pub(super) const LIFETIME_S: u64 = 365 * 24 * 3600;

/// The options whose values a root key ceremony can change. They are compared with the cluster.
pub(super) const CEREMONY_OPTIONS: [&str; 3] =
    ["--operator=", "--recovery-threshold=", "--shares="];

/// Starts the first node, which then waits for `init`.
pub(super) async fn start(host: Host<'_>, out: &OutputDir) -> anyhow::Result<()> {
    say!("{host}: initializing the cluster");
    record_options(host.cluster, out)?;
    out.write(&out.path(OutputDir::INITIALIZING), "")?;
    host.run("start_first", &[]).await.map(drop)
}

/// Saves the settings that [`check_unchanged`] compares.
pub(super) fn record_options(cluster: &ClusterFile, out: &OutputDir) -> anyhow::Result<()> {
    out.write(&out.path(OutputDir::INIT_OPTIONS), &cluster.init_options().join("\n"))
}

/// Runs `init` unless that is done, and copies its output from the host to the workstation.
pub(super) async fn initialize(
    first: &Prepared<'_>,
    out: &OutputDir,
    lock: Option<&Lock>,
    wait: Duration,
) -> anyhow::Result<()> {
    let host = first.host;
    if first.in_cluster {
        say!("{host}: initializing the cluster");
    }
    let staging = staging(first).context("the node's key was not read")?;
    let arguments = [vec![staging], host.cluster.init_options()].concat();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let attempt = async || match host.run("initialize", &arguments).await {
        Ok(results) if results.get("not-listening").is_some() => {
            anyhow::bail!("it is not listening on admin.sock")
        }
        finished => Ok(finished),
    };
    match retry(&format!("{host} to start"), wait, attempt).await {
        Ok(results) => save(first, &results?, out, lock),
        Err(error) => Err(host.with_log(error).await),
    }
}

pub(super) async fn clean_up(first: &Prepared<'_>, out: &OutputDir) -> anyhow::Result<()> {
    // A host that was replaced in the meantime has neither a key nor the output.
    if let Some(staging) = staging(first) {
        first.host.run("clean_up", &[&staging]).await?;
    }
    Ok(std::fs::remove_file(out.path(OutputDir::INITIALIZING))?)
}

/// Returns the host's directory for the output of `init`. It is in memory, because shares must not
/// reach a disk of the node that they unseal.
fn staging(first: &Prepared<'_>) -> Option<String> {
    first.key_digest.map(|key| format!("/dev/shm/twinkeep-init-{}", hex::encode(&key[..16])))
}

/// Refuses an edit that would otherwise seem to be applied, except of the `ignored` options.
pub(super) fn check_unchanged(
    cluster: &ClusterFile,
    files: &Files,
    ignored: &[&str],
) -> anyhow::Result<()> {
    let (Some(recorded), options) = (&files.init_options, cluster.init_options()) else {
        return Ok(());
    };
    let counts = |option: &&str| !ignored.iter().any(|prefix| option.starts_with(prefix));
    let before: Vec<&str> = recorded.lines().filter(counts).collect();
    let now: Vec<&str> = options.iter().map(String::as_str).filter(counts).collect();
    let removed = before.iter().filter(|old| !now.contains(old));
    let added = now.iter().filter(|new| !before.contains(new));
    let changes: Vec<_> = removed
        .map(|old| format!("was {old}"))
        .chain(added.map(|new| format!("now {new}")))
        .collect();
    ensure!(
        changes.is_empty(),
        "bootstrap cannot change the settings of an initialized cluster ({}); undo that edit of \
         the cluster file",
        changes.join(", ")
    );
    Ok(())
}

fn save(
    first: &Prepared<'_>,
    results: &Results,
    out: &OutputDir,
    lock: Option<&Lock>,
) -> anyhow::Result<()> {
    let shares = 1..=first.host.cluster.unseal.shares;
    let shares = shares.map(|n| (OutputDir::SHARES, format!("share-{n}.txt")));
    // Encrypted shares cannot be compared, so the bundle, which is written first, shows whether an
    // interrupted run of this cluster has left them.
    ensure!(
        out.path(OutputDir::BUNDLE).exists()
            || shares.clone().all(|(folder, name)| !out.path(folder).join(name).exists()),
        "{} is from another cluster; move it away",
        shown(&out.path(OutputDir::SHARES))
    );
    let others = [
        ("", OutputDir::BUNDLE.to_owned()),
        (ADMIN, format!("{ADMIN}.key")),
        (ADMIN, format!("{ADMIN}.pem")),
        (ADMIN, CallerFiles::ROOT.to_owned()),
    ];
    for (folder, name) in others.into_iter().chain(shares) {
        let text = results.require(&name).with_context(|| {
            format!(
                "{} was initialized, but its output was lost before it was saved, as after a \
                 reboot; stop the node, empty its data directory, and run this command again",
                first.host
            )
        })?;
        let path = out.path(folder).join(name);
        match lock.filter(|_| folder == OutputDir::SHARES) {
            Some(lock) => out.write(&path, &lock.encrypt(text)?)?,
            None => out.write_once(&path, text)?,
        }
    }
    let id = cluster_id(results.require("identity.toml")?)?;
    out.write(&out.path(OutputDir::CLUSTER_ID), &format!("{id}\n"))
}

/// Creates `ops`, with the operator role. Its certificate is written last, and marks the step as
/// done.
pub(super) async fn create_ops(admin: &Client, out: &OutputDir) -> anyhow::Result<()> {
    let grants = vec![v1::Grant { role: v1::Role::Operator.into(), ..Default::default() }];
    admin
        .grant_roles(v1::GrantRolesRequest { caller: OPS.to_owned(), grants, ..Default::default() })
        .await?;
    issue(admin, out, OPS).await
}

/// Gives a caller in the output directory a new key, and a certificate for a year.
pub(super) async fn issue(admin: &Client, out: &OutputDir, caller: &str) -> anyhow::Result<()> {
    let key = PrivateKey::generate()?;
    let request = v1::IssueCallerCertificateRequest {
        caller: caller.to_owned(),
        csr_pem: pem::certificate_request(&key.certificate_request()?),
        lifetime_s: LIFETIME_S,
        ..Default::default()
    };
    let issued = admin.issue_caller_certificate(request).await?;
    let files = out.caller(caller);
    out.write(&files.path("key"), &pem::danger_private_key(&key))?;
    out.write(&files.folder.join(CallerFiles::ROOT), &issued.endpoint_trust_pem)?;
    out.write(&files.path("pem"), &issued.certificate_chain_pem)
}
