//! A move is cancelled after the new host has resumed the backup, and the old host serves on.

use anyhow::{Context as _, ensure};
use twinkeep_tests::backup::FIRST_BUNDLE;
use twinkeep_tests::eventually;

use super::incident::{Incident, SEVERAL_HISTORIES};
use super::now;

const FINDING: &str = "backup-shared";

fn until_doctor_reports(incident: &Incident, is_reported: bool) -> anyhow::Result<()> {
    eventually(|| {
        let report = incident.run("twinkeep doctor --output json || true")?;
        ensure!(report.contains("findings") && report.contains(FINDING) == is_reported, "{report}");
        Ok(())
    })
}

fn complete_until(report: &str) -> anyhow::Result<&str> {
    let rest = report.split("the backup is complete until ").nth(1);
    rest.and_then(|rest| rest.split(' ').next()).with_context(|| format!("no time in {report}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_after_a_cancelled_move_needs_a_choice() -> anyhow::Result<()> {
    let mut incident = Incident::on_one_node().await?;
    let token = incident.create_token("token")?;
    let old = incident.stop()?.snapshot;
    incident.keep_old_host()?;
    incident.restore("")?;
    incident.resume()?;
    incident.run(&format!("admin access revoke-token {token}"))?;
    until_doctor_reports(&incident, false)?;
    let new = incident.stop()?.snapshot;

    incident.start_old_host()?;
    let returned = now(&incident.cluster)?;
    let key = incident.create_key()?;
    let until = incident.until_now()?;
    incident.flush_old_host()?;
    until_doctor_reports(&incident, true)?;
    incident.run("a1 backup schedule set --bucket file://$PWD/buckets/other --replace")?;
    until_doctor_reports(&incident, false)?;
    incident.cluster.kill(incident.cluster.nodes())?;

    let trial = |flags: &str| incident.backup().restore_command(&format!("{FIRST_BUNDLE} {flags}"));
    for flags in ["--rehearsal", "--dry-run --accept-loss"] {
        incident.cluster.fails(&trial(flags), 1, SEVERAL_HISTORIES)?;
    }
    let report = incident.run(&trial(&format!("--dry-run --name {new}")))?;
    ensure!(complete_until(&report)? < returned.as_str(), "back at {returned}: {report}");
    ensure!(report.contains(&key), "the key that this choice loses is not listed: {report}");
    let report = incident.run(&trial(&format!("--dry-run {until}")))?;
    ensure!(report.contains(&old) && complete_until(&report)? > returned.as_str(), "{report}");

    incident.restore(&format!("--name {old}"))?;
    incident.resume()?;
    ensure!(incident.encrypts(&key)?, "the old host's key is lost");
    ensure!(!incident.signs_in("token")?, "the new host's revocation is lost");
    // The choice is recorded.
    until_doctor_reports(&incident, false)?;
    incident.run(&incident.backup().restore_command(&format!("{FIRST_BUNDLE} --rehearsal")))?;
    incident.backup().verify("--all").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_needs_a_choice_if_the_old_host_left_without_another_write() -> anyhow::Result<()> {
    let mut incident = Incident::on_one_node().await?;
    let old = incident.stop()?.snapshot;
    incident.keep_old_host()?;
    incident.restore("")?;
    incident.resume()?;
    incident.stop()?;

    incident.start_old_host()?;
    incident.run("a1 backup schedule set --bucket file://$PWD/buckets/other --replace")?;
    incident.cluster.kill(incident.cluster.nodes())?;
    let rehearsal = incident.backup().restore_command(&format!("{FIRST_BUNDLE} --rehearsal"));
    incident.cluster.fails(&rehearsal, 1, "stopped using this location")?;

    incident.restore(&format!("--name {old}"))?;
    incident.resume()?;
    // The marker is older than this restore.
    incident.run(&incident.backup().restore_command(&format!("{FIRST_BUNDLE} --rehearsal")))?;
    incident.backup().verify("--all").map(drop)
}
