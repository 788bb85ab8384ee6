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

/// Returns the number of shares that `init` has created. The cluster file may have been edited
/// since, and an `init` that was killed has written only some of them.
fn share_count(cluster: &ClusterFile, results: &Results, out: &OutputDir) -> anyhow::Result<usize> {
    let options = out.read(OutputDir::INIT_OPTIONS)?;
    let options = options.unwrap_or_else(|| cluster.init_options().join("\n"));
    let requested = options
        .lines()
        .find_map(|line| line.strip_prefix("--shares=")?.split_once('/')?.1.parse::<usize>().ok())
        .with_context(|| format!("{} is damaged", shown(&out.path(OutputDir::INIT_OPTIONS))))?;
    Ok(requested.max(results.0.keys().filter(|name| name.starts_with("share-")).count()))
}

fn save(
    first: &Prepared<'_>,
    results: &Results,
    out: &OutputDir,
    lock: Option<&Lock>,
) -> anyhow::Result<()> {
    let shares = 1..=share_count(first.host.cluster, results, out)?;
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
    let files: Vec<_> = others.into_iter().chain(shares).collect();
    // Checked first, because a part of this output would keep the next cluster's from being saved.
    ensure!(
        files.iter().all(|(_, name)| results.require(name).is_ok()),
        "{} was initialized, but its output was lost before it was saved in {out}, as after a \
         reboot. If a run with another directory has saved it, continue with that directory. \
         Otherwise stop the node, empty its data directory, and run this command again",
        first.host
    );
    for (folder, name) in files {
        let text = results.require(&name)?;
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
    issue(admin, out, OPS, OPS).await
}

/// Gives a caller a new key and a certificate for a year, in the files of the `usual` caller.
pub(super) async fn issue(
    admin: &Client,
    out: &OutputDir,
    usual: &str,
    caller: &str,
) -> anyhow::Result<()> {
    let key = PrivateKey::generate()?;
    let request = v1::IssueCallerCertificateRequest {
        caller: caller.to_owned(),
        csr_pem: pem::certificate_request(&key.certificate_request()?),
        lifetime_s: LIFETIME_S,
        ..Default::default()
    };
    let issued = admin.issue_caller_certificate(request).await?;
    let files = out.caller(usual);
    out.write(&files.path("key"), &pem::danger_private_key(&key))?;
    out.write(&files.folder.join(CallerFiles::ROOT), &issued.endpoint_trust_pem)?;
    out.write(&files.path("pem"), &issued.certificate_chain_pem)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt as _;
    use std::path::Path;
    use std::process::Command;

    use super::super::plan::{Facts, Goal, Start};
    use super::super::prepare::hosts;
    use super::super::tests::guide;
    use super::*;

    fn results<'a>(found: impl IntoIterator<Item = (&'a str, &'a str)>) -> Results {
        let found = found.into_iter().map(|(name, text)| (name.to_owned(), text.to_owned().into()));
        Results(found.collect())
    }

    /// Continues a run that was killed during `init` of five shares, of which the host has
    /// `on_host`. The cluster file now has `in_file`. Returns the number of saved shares.
    fn resume(folder: &Path, on_host: u32, in_file: u32) -> anyhow::Result<usize> {
        let out = OutputDir::open(folder.join("prod"))?;
        let mut cluster = ClusterFile::parse(&guide())?;
        (cluster.unseal.threshold, cluster.unseal.shares) = (3, 5);
        record_options(&cluster, &out)?;
        (cluster.unseal.threshold, cluster.unseal.shares) = (2, in_file);

        let goal = Goal {
            cluster: &cluster,
            file: Path::new("prod.toml"),
            out: out.root(),
            start: Start::Initialize,
            apply_changes: false,
            is_setup: false,
            credential: None,
        };
        let inspected = results([("version", env!("CARGO_PKG_VERSION"))]);
        let first = Prepared::of(&goal, &Facts::default(), hosts(&cluster)[0], &inspected)?;
        let shares: Vec<_> = (1..=on_host).map(|n| format!("share-{n}.txt")).collect();
        let names = [OutputDir::BUNDLE, "admin.key", "admin.pem", CallerFiles::ROOT];
        let names = names.into_iter().chain(shares.iter().map(String::as_str));
        let output = names.map(|name| (name, name)).chain([("identity.toml", "cluster = 'clu'")]);
        save(&first, &results(output), &out, None)?;
        Ok(out.path(OutputDir::SHARES).read_dir()?.count())
    }

    /// A lower number in the file once saved too few shares, before the host's copy was deleted. A
    /// higher one had the output reported as lost.
    #[test]
    fn every_share_is_saved_although_the_file_was_edited_since_init() {
        for in_file in [2, 5, 7] {
            let folder = tempfile::tempdir().unwrap();
            assert_eq!(resume(folder.path(), 5, in_file).unwrap(), 5, "{in_file}");
        }
    }

    #[test]
    fn incomplete_output_leaves_no_file_that_blocks_the_next_cluster() {
        for in_file in [2, 5] {
            let folder = tempfile::tempdir().unwrap();
            let error = resume(folder.path(), 2, in_file).unwrap_err().to_string();
            assert!(error.contains("its output was lost"), "{error}");
            for name in [OutputDir::BUNDLE, OutputDir::SHARES, OutputDir::CLUSTER_ID, ADMIN] {
                assert!(!folder.path().join("prod").join(name).exists(), "{name}");
            }
        }
    }

    /// On a local host, the step is in bootstrap's process group, which `timeout -s KILL` kills.
    #[test]
    fn init_finishes_although_its_process_group_is_killed() {
        const INIT: &str = r#"#!/bin/sh
            touch "$HOME/identity.toml"
            kill -s KILL -- "-$GROUP"
            mkdir "$HOME/staging/out"
            echo share >"$HOME/staging/out/share-1.txt""#;
        const STEP: &str = r#"
            printf '%s\n' "$1" >"$HOME/twinkeep"
            chmod +x "$HOME/twinkeep"
            export PATH="$HOME:$PATH" GROUP=$$
            initialize "$HOME/staging""#;
        let home = tempfile::tempdir().unwrap();
        let script = format!("user= data=$HOME\n{}{STEP}", include_str!("host.sh"));
        let run = || {
            let mut shell = Command::new("sh");
            shell.args(["-c", script.as_str(), "sh", INIT]).env("HOME", home.path());
            shell.process_group(0).output().unwrap()
        };
        assert_eq!(run().status.code(), None);
        let output = run();
        assert!(String::from_utf8_lossy(&output.stdout).contains("share-1.txt"), "{output:?}");
    }
}
