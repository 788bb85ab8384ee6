//! Initializes the cluster on the first node, and creates the caller that admits the others.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::ui::output::shown;
use twinkeep_client::{Client, v1};
use twinkeep_keyring::recovery_file::Lock;
use twinkeep_pki::{PrivateKey, pem};

use super::host::{Results, retry};
use super::output_dir::OutputDir;
use super::prepare::{Prepared, cluster_id};
use super::{ADMIN, OPS};
use crate::context::CallerFiles;

/// As long as the first administrator's certificate.
pub(super) const LIFETIME_S: u64 = 365 * 24 * 3600;

/// The options whose values a root key ceremony can change. They are compared with the cluster.
const CEREMONY_OPTIONS: [&str; 3] = ["--operator=", "--recovery-threshold=", "--shares="];

/// Runs `init` unless that is done, and moves its output from the host to the workstation.
pub(super) async fn initialize(
    first: &mut Prepared<'_>,
    out: &OutputDir,
    lock: Option<&Lock>,
    wait: Duration,
) -> anyhow::Result<()> {
    let (host, marker) = (first.host, out.path(OutputDir::INITIALIZING));
    // In memory: shares must not reach a disk of the node that they unseal.
    let staging = format!("/dev/shm/twinkeep-init-{}", hex::encode(&first.key_digest[..16]));
    let options = host.cluster.init_options();
    if first.in_cluster {
        check_unchanged(&options, out, &CEREMONY_OPTIONS)?;
    }
    if !out.path(OutputDir::CLUSTER_ID).exists() {
        say!("{host}: initializing the cluster");
        if !first.in_cluster {
            out.write(&out.path(OutputDir::INIT_OPTIONS), &options.join("\n"))?;
            out.write(&marker, "")?;
            host.run("start_first", &[]).await?;
        }
        let arguments: Vec<_> =
            [&staging].into_iter().chain(&options).map(String::as_str).collect();
        let attempt = async || match host.run("initialize", &arguments).await {
            Ok(results) if results.get("not-listening").is_some() => {
                anyhow::bail!("it is not listening on admin.sock")
            }
            finished => Ok(finished),
        };
        match retry(&format!("{host} to start"), wait, attempt).await {
            Ok(results) => save(first, &results?, out, lock)?,
            Err(error) => return Err(host.with_log(error).await),
        }
        first.in_cluster = true;
    }
    if marker.exists() {
        host.run("clean_up", &[&staging]).await?;
        std::fs::remove_file(marker)?;
    }
    Ok(())
}

/// Refuses an edit that would otherwise seem to be applied, except of the `ignored` options.
pub(super) fn check_unchanged(
    options: &[String],
    out: &OutputDir,
    ignored: &[&str],
) -> anyhow::Result<()> {
    let Some(recorded) = out.read(OutputDir::INIT_OPTIONS)? else { return Ok(()) };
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
