//! The Helm chart, and the agent's secret files and KMS plug-in. The checks are in
//! `tests/python/kubernetes`.

use std::process::Command;

use anyhow::ensure;
use twinkeep_tests::{Cluster, in_private_network, program, tools};

const SUITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/kubernetes");
const PYTHON: &str = "venv/bin/python";
const HELM: &str = "bin/helm";
const APISERVER: &str = "kubernetes/bin/kube-apiserver";

/// As [`in_private_network`], for paths in the tools' directory.
fn isolated_with(programs: &[&str]) -> anyhow::Result<bool> {
    let tools = tools()?;
    let paths: Vec<_> =
        programs.iter().map(|path| tools.join(path).display().to_string()).collect();
    in_private_network(&paths.iter().map(String::as_str).chain(["nft"]).collect::<Vec<_>>())
}

async fn run_with_cluster(modules: &str, programs: &[&str]) -> anyhow::Result<()> {
    if isolated_with(programs)? {
        let command = format!("'{}' -B '{SUITE}' {modules}", tools()?.join(PYTHON).display());
        let ran = Cluster::small().await?.shell(&command)?;
        print!("{}", ran.out);
        ensure!(ran.code == 0, "{}", ran.err);
    }
    Ok(())
}

/// Runs a module in an empty directory and its own mount namespace.
fn run(module: &str) -> anyhow::Result<()> {
    let (dir, programs) = (tempfile::tempdir()?, program("twinkeep")?.with_file_name(""));
    let status = Command::new("unshare")
        .arg("--mount")
        .arg(tools()?.join(PYTHON))
        .args(["-B", SUITE, module])
        .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH")?))
        .current_dir(&dir)
        .status()?;
    ensure!(status.success(), "{module}: {status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_keeps_files_certificate_and_key_id_current() -> anyhow::Result<()> {
    run_with_cluster("secret_files plugin settings", &[PYTHON]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_files_and_key_id_do_not_go_back_at_a_lagging_node() -> anyhow::Result<()> {
    run_with_cluster("secret_files.slow plugin.slow", &[PYTHON]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_apiserver_reads_secrets_after_rotation_restart_and_zone_loss() -> anyhow::Result<()> {
    run_with_cluster("encryption", &[PYTHON, APISERVER]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_apiserver_reads_secrets_after_an_undone_key_change_and_a_restore()
-> anyhow::Result<()> {
    run_with_cluster("encryption.undo", &[PYTHON, APISERVER]).await
}

/// Symbolic links would break a copy of the chart.
#[test]
fn chart_has_current_copies_of_the_alert_rules() -> anyhow::Result<()> {
    let deploy = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy"));
    for name in ["alerts.yml", "rules.yml"] {
        let copy = deploy.join("helm/twinkeep/rules").join(name);
        let is_current =
            std::fs::read(&copy)? == std::fs::read(deploy.join("observability").join(name))?;
        ensure!(
            is_current && !copy.is_symlink(),
            "run `cp deploy/observability/{name} deploy/helm/twinkeep/rules/`"
        );
    }
    Ok(())
}

#[test]
fn slow_helm_and_apiserver_accept_the_chart() -> anyhow::Result<()> {
    if isolated_with(&[PYTHON, HELM, APISERVER])? { run("chart") } else { Ok(()) }
}

#[test]
fn slow_rendered_chart_survives_a_zone_loss_in_containers() -> anyhow::Result<()> {
    let docker = Command::new("unshare").args(["--mount", "docker", "info"]).output();
    if !docker.is_ok_and(|output| output.status.success()) || !tools()?.join(HELM).exists() {
        println!("skipped: needs root, Docker and Helm");
        return Ok(());
    }
    run("containers")
}
