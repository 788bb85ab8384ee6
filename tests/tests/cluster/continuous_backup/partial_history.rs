//! Restores from a bucket in which a part of another incarnation is missing or hidden.

use anyhow::ensure;
use twinkeep_tests::backup::{FIRST_BUNDLE, LOCAL_FOLDER, log_objects};
use twinkeep_tests::eventually;

use super::incident::{Incident, UNDO_TRUST, all, check};
use super::start_restored;

fn dry_run(incident: &Incident, flags: &str) -> String {
    incident.backup().restore_command(&format!("--dry-run {flags}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_deleted_end_of_a_branch_is_noticed_and_read_when_it_returns() -> anyhow::Result<()> {
    let mut incident = Incident::on_one_node().await?;
    let token = incident.create_token("token")?;
    incident.run("a1 backup save early.snapshot")?;
    let kept = incident.flush()?.last_index;
    incident.run(&format!("admin access revoke-token {token}"))?;
    incident.flush()?;
    incident.stop()?;
    let mut end = log_objects(&incident.cluster.path(LOCAL_FOLDER))?;
    end.retain(|object| object.last > kept);
    incident.restore_file("early.snapshot")?;
    incident.resume()?;
    incident.stop()?;

    let aside: Vec<_> =
        (0..end.len()).map(|at| incident.cluster.path(&format!("{at}.log"))).collect();
    let mut moved: Vec<_> = end.iter().map(|object| &object.path).zip(&aside).collect();
    moved.iter().try_for_each(|(path, aside)| std::fs::rename(path, aside))?;
    let refusal = incident.cluster.fails(&dry_run(&incident, FIRST_BUNDLE), 1, "--accept-loss");
    moved.pop().iter().try_for_each(|(path, aside)| std::fs::rename(aside, path))?;
    incident.restore("--accept-loss")?;
    incident.resume()?;
    incident.stop()?;
    let warned = incident.run(&format!("{} 2>&1", dry_run(&incident, FIRST_BUNDLE)))?;

    moved.iter().try_for_each(|(path, aside)| std::fs::rename(aside, path))?;
    incident.restore("")?;
    start_restored(&incident.cluster)?;
    all([
        refusal.map(drop),
        check(warned.contains("revocations may be missing"), "the accepted loss is not mentioned"),
        check(!incident.signs_in("token")?, "the revocation that came back is not applied"),
    ])
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_replaced_root_key_needs_the_flag_after_its_snapshots_expired() -> anyhow::Result<()> {
    let mut incident = Incident::on_one_node().await?;
    incident.rotate_root()?;
    incident.run("a1 backup save early.snapshot")?;
    incident.rotate_root()?;
    incident.stop()?;
    incident.run(&format!("rm {LOCAL_FOLDER}/snapshots/*/*_root-2-*.snapshot"))?;
    incident.restore_file("early.snapshot")?;
    incident.resume()?;
    incident.stop()?;
    incident.cluster.fails(&incident.restore_script(""), 1, UNDO_TRUST).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_restores_with_one_number_and_no_log_are_both_read() -> anyhow::Result<()> {
    let incident = Incident::on_one_node().await?;
    let tokens = [incident.create_token("first.token")?, incident.create_token("second.token")?];
    incident.run("a1 backup save early.snapshot")?;
    let point = incident.stop()?.snapshot;
    for (count, token) in (1..).zip(&tokens) {
        incident.restore_file("early.snapshot")?;
        start_restored(&incident.cluster)?;
        incident.run(&format!(
            "admin access revoke-token {token}; a1 backup schedule set --no-continuous --yes"
        ))?;
        let receipts = format!("ls {LOCAL_FOLDER}/snapshots/*/receipts | grep -c incarnation-3");
        eventually(|| incident.run(&format!("[ $({receipts}) = {count} ]")))?;
        incident.cluster.kill(incident.cluster.nodes())?;
    }
    let review = incident.run(&dry_run(&incident, &format!("{FIRST_BUNDLE} --name {point}")))?;
    ensure!(tokens.iter().all(|token| review.contains(&format!("{token}: revoked"))), "{review}");
    Ok(())
}
