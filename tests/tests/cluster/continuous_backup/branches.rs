//! Restores from a bucket that has the branches of earlier restores.

use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_tests::{Cluster, program};

use super::incident::{Incident, all, check};

/// A first incarnation with changes before and after `point`.
struct Abandoned {
    too_early: String,
    point: String,
    disabled_key: String,
    later_key: String,
}

impl Abandoned {
    /// Also saves `early.snapshot`, and stops the cluster.
    fn write(incident: &Incident) -> anyhow::Result<Self> {
        let revoked = incident.create_token("revoked.token")?;
        incident.run("printf same | a1 secret create untouched; a1 backup save early.snapshot")?;
        let too_early = incident.until_now()?;
        let disabled_key = incident.create_key()?;
        incident.create_token("valid.token")?;
        incident.add_issuer("corp", "valid.jwt")?;
        let point = incident.until_now()?;
        incident
            .run(&format!("a1 key disable {disabled_key}; admin access revoke-token {revoked}"))?;
        let later_key = incident.create_key()?;
        incident.stop()?;
        Ok(Self { too_early, point, disabled_key, later_key })
    }

    fn check_restore(&self, incident: &mut Incident) -> anyhow::Result<()> {
        let review = incident.restore(&self.point)?;
        incident.resume()?;
        all([
            check(!incident.encrypts(&self.disabled_key)?, "the disabled key encrypts"),
            check(!incident.signs_in("revoked.token")?, "the revoked token signs in"),
            check(incident.signs_in("valid.token")?, "a token that nobody revoked is refused"),
            check(incident.signs_in("valid.jwt")?, "an issuer that nobody removed is refused"),
            review.find(&format!("key {}", self.later_key), "lost").map(drop),
            check(!review.mentions("secret untouched"), "an untouched secret is listed"),
        ])
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_later_restores_apply_the_revocations_of_an_abandoned_branch() -> anyhow::Result<()> {
    let mut incident = Incident::on_one_node().await?;
    let abandoned = Abandoned::write(&incident)?;
    incident.restore(&abandoned.too_early)?;
    incident.resume()?;
    incident.stop()?;
    let after_until = abandoned.check_restore(&mut incident).context("after --until");

    incident.stop()?;
    let ran = incident.restore_file("early.snapshot")?;
    let warns = ["revoked", "disabled", "--bucket"].iter().all(|word| ran.err.contains(word));
    incident.resume()?;
    incident.stop()?;
    let after_file = abandoned.check_restore(&mut incident).context("after a file");
    all([after_until, after_file, check(warns, &format!("no warning about the file: {ran:?}"))])
}

/// Has the previous release write three incarnations, and restores the first with this one. Then
/// `check_issuer` checks the JWT issuer `branch`, which the second incarnation removed.
async fn check_previous_release(
    options: &[&str],
    check_issuer: fn(&Incident) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let previous = std::env::var_os("TWINKEEP_TEST_PREVIOUS").context("run `make test-upgrade`")?;
    let previous = PathBuf::from(previous).canonicalize()?;
    let options = [&["--topology", "1+1+1", "--timing-profile", "wide-area"], options].concat();
    let mut incident = Incident::new(Cluster::start_from(Some(&previous), &options).await?)?;
    let token = incident.create_token("branch.token")?;
    incident.add_issuer("branch", "branch.jwt")?;
    let key = incident.create_key()?;
    let abandoned = Abandoned::write(&incident)?;
    incident.restore(&abandoned.too_early)?;
    incident.resume()?;
    incident.run(&format!(
        "admin access revoke-token {token}; admin access delete-jwt-issuer branch; a1 key disable \
         {key}"
    ))?;
    incident.stop()?;
    incident.restore_file("early.snapshot")?;
    incident.resume()?;
    incident.stop()?;

    incident.cluster.use_programs(&program("twinkeep")?.with_file_name(""));
    all([
        abandoned.check_restore(&mut incident),
        check(!incident.signs_in("branch.token")?, "incarnation 2's revocation is undone"),
        check_issuer(&incident),
        check(!incident.encrypts(&key)?, "incarnation 2's disable is undone"),
        incident.backup().verify("--all").map(drop),
    ])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the previous release: run `make test-upgrade`"]
async fn branches_of_the_previous_release_are_restored() -> anyhow::Result<()> {
    check_previous_release(&[], |incident| {
        check(!incident.signs_in("branch.jwt")?, "incarnation 2's removal of an issuer is undone")
    })
    .await
}

/// Before cluster version 23, a removal left no record, so the issuer may only be listed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the previous release: run `make test-upgrade`"]
async fn branches_of_cluster_version_21_are_restored() -> anyhow::Result<()> {
    check_previous_release(&["--cluster-version", "21"], |incident| {
        check(incident.review()?.mentions("JWT issuer branch"), "the removed issuer is not listed")
    })
    .await
}
