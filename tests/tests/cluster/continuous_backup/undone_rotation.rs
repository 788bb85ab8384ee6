//! Restores after root key rotations were undone, so that two root keys have the same number.

use anyhow::{Context as _, ensure};
use twinkeep_tests::backup::FIRST_BUNDLE;

use super::incident::{Incident, UNDO_TRUST, all};

fn check_audit_keys(incident: &Incident, earlier: &str) -> anyhow::Result<()> {
    let keys = incident.run("a1 audit public-key --all")?;
    let blocks =
        earlier.split("-----BEGIN").skip(1).filter_map(|rest| rest.split("-----END").next());
    ensure!(blocks.filter(|key| keys.contains(key)).count() == 3, "of\n{earlier}\nonly\n{keys}");
    Ok(())
}

fn check_rehearsal(incident: &Incident, bundle: &str) -> anyhow::Result<()> {
    incident.run(&incident.backup().restore_command(&format!("{bundle} --rehearsal"))).map(drop)
}

fn check_wrong_bundle(incident: &Incident, bundle: &str) -> anyhow::Result<()> {
    let ran = incident.cluster.fails(&incident.backup().restore_on_a1(bundle), 1, "bundle")?;
    ensure!(!ran.err.contains("damaged") && !ran.err.contains("--accept-loss"), "{ran:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_root_keys_with_the_same_number_are_told_apart() -> anyhow::Result<()> {
    let mut incident = Incident::on_one_node().await?;
    let under_first = incident.until_now()?;
    incident.rotate_root()?;
    let under_abandoned = incident.until_now()?;
    incident.stop()?;
    let wrong_bundle = check_wrong_bundle(&incident, FIRST_BUNDLE).context("a wrong bundle");
    incident.restore(&format!("{under_first} {UNDO_TRUST}"))?;
    incident.resume()?;
    incident.rotate_root()?;
    incident.stop()?;

    let guard = incident.cluster.fails(&incident.restore_script(&under_abandoned), 1, UNDO_TRUST);
    all([
        wrong_bundle,
        guard.map(drop).context("a point under the abandoned root key"),
        check_wrong_bundle(&incident, &incident.bundles[1]).context("the abandoned bundle"),
        incident.restore(&format!("{under_abandoned} {UNDO_TRUST}")).map(drop),
    ])
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_undone_rotations_keep_their_audit_keys_and_block_no_rehearsal() -> anyhow::Result<()>
{
    let mut incident = Incident::on_one_node().await?;
    let point = incident.until_now()?;
    incident.rotate_root()?;
    incident.rotate_root()?;
    let keys = incident.run("a1 audit public-key --all")?;
    incident.stop()?;
    incident.restore(&format!("{point} {UNDO_TRUST}"))?;
    incident.resume()?;
    // Until the next rotation, a thief of the first root key could have written these objects.
    let rehearse = incident.backup().restore_command(&format!("{FIRST_BUNDLE} --rehearsal"));
    let guard = incident.cluster.fails(&rehearse, 1, UNDO_TRUST).map(drop);
    let restored = all([check_audit_keys(&incident, &keys), guard]);
    incident.rotate_root()?;
    all([
        restored.context("before the next rotation"),
        check_audit_keys(&incident, &keys),
        check_rehearsal(&incident, &incident.bundles[3]),
        incident.backup().verify("--all").map(drop),
    ])
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_branch_without_its_bundle_must_be_skipped_explicitly() -> anyhow::Result<()> {
    let mut incident = Incident::on_one_node().await?;
    let token = incident.create_token("token")?;
    let point = incident.until_now()?;
    incident.run(&format!("admin access revoke-token {token}"))?;
    incident.stop()?;
    incident.restore("")?;
    incident.resume()?;
    incident.rotate_root()?;
    let key = incident.create_key()?;
    incident.stop()?;
    incident.bundles.pop();

    let flags = format!("{point} {UNDO_TRUST}");
    let refused =
        incident.cluster.fails(&incident.restore_script(&flags), 1, "--skip-incarnation 3")?;
    ensure!(refused.err.contains("--bundle"), "{refused:?}");
    let review = incident.restore(&format!("{flags} --skip-incarnation 3"))?;
    ensure!(!review.mentions(&format!("key {key}")), "the skipped branch was compared");
    incident.resume()?;
    ensure!(!incident.signs_in("token")?, "the revocation in the point's own branch was skipped");
    Ok(())
}
