//! A root key rotation keeps the data of each release.

use anyhow::{Context, ensure};
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::eventually;

use super::fixture::{Fixture, Release, V0_2, V0_3, V0_4, V0_5};

impl Fixture {
    /// Restarts the nodes to empty their caches, so that every record is decrypted with the new
    /// keys.
    fn check_data_after_restart(&self) -> anyhow::Result<()> {
        self.twinkeep("dev down")?;
        self.twinkeep("dev up")?;
        self.wait_for_backends()?;
        self.check_data()?;
        self.check_scripts()
    }
}

fn check_staged_ceremony(release: Release) -> anyhow::Result<()> {
    let Some(fixture) = Fixture::unpack(release, &[])? else { return Ok(()) };
    fixture.upgrade()?;
    let ceremony = Ceremony::rotate_root(&fixture, "pending");
    ceremony.restage()?;
    ceremony.confirm()?;
    ceremony.switch()?;
    fixture.check_data_after_restart()
}

#[test]
fn slow_ceremony_that_release_0_3_0_staged_completes_and_keeps_the_data() -> anyhow::Result<()> {
    check_staged_ceremony(V0_3)
}

#[test]
fn slow_ceremony_that_release_0_4_0_staged_completes_and_keeps_the_data() -> anyhow::Result<()> {
    check_staged_ceremony(V0_4)
}

#[test]
fn slow_ceremony_that_release_0_5_0_staged_completes_and_keeps_the_data() -> anyhow::Result<()> {
    check_staged_ceremony(V0_5)
}

#[test]
fn slow_rotation_keeps_the_data_of_release_0_2_0() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::unpack(V0_2, &[])? else { return Ok(()) };
    fixture.upgrade()?;
    Ceremony::rotate_root(&fixture, "root").complete()?;
    fixture.check_data_after_restart()?;

    // A re-import compares the material with its fingerprint, which was re-wrapped too.
    let emptied = fixture.try_twinkeep("crypto decrypt samples/emptied")?;
    let refusal = String::from_utf8(emptied.stderr)?;
    let key = refusal.find("key-").and_then(|at| refusal.get(at..at + 36));
    let key = key.with_context(|| format!("no key is named: {refusal}"))?;
    let other = fixture.try_twinkeep(&format!("key import samples/message --into {key}"))?;
    ensure!(!other.status.success(), "other material was imported");
    fixture.twinkeep(&format!("key import samples/material --into {key}"))?;
    let plaintext = eventually(|| fixture.twinkeep("crypto decrypt samples/emptied"))?;
    ensure!(plaintext == fixture.sample("message")?);

    // Delivery continues under the new audit key.
    eventually(|| fixture.shell("twinkeep audit flush; twinkeep instance audit flush main"))?;
    ensure!(fixture.check_audit_buckets().is_err(), "the old audit key verifies the new manifests");
    fixture.shell("twinkeep audit public-key >>audit.pem")?;
    fixture.check_audit_buckets()
}
