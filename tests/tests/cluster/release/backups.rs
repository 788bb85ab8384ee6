//! Each release's snapshots and backups restore to a node that serves at the newest version.

use std::fs;

use anyhow::{Context, ensure};
use twinkeep_core::record::ClusterVersion;
use twinkeep_tests::ceremony::Shell as _;
use twinkeep_tests::eventually;

use super::fixture::{Fixture, HOME, Release, V0_1, V0_2, V0_3, V0_4, V0_5, path};

const OPERATORS: &str =
    "--bundle callers/recovery-bundle --identity operator-1.age --identity operator-2.age";

impl Fixture {
    /// Replaces a1's data with a snapshot or a backup, which must have the key of `sample`.
    fn check_restore(&self, source: &str, sample: &str) -> anyhow::Result<()> {
        fs::remove_dir_all(path("a1/data"))?;
        let restore = format!("twinkeep backup restore {source} --config a1/twinkeepd.toml");
        let ran = self.run_script(&format!("{restore} {OPERATORS}"))?;
        ensure!(ran.code == 0, "{ran:?}");
        self.check_access_notes(&ran.err)?;
        let _node = self.start("a1")?;
        self.check_decrypts(sample)?;
        if self.needs_migration() {
            self.check_version(ClusterVersion::NEWEST.0)?;
        } else {
            self.check_version(self.release.cluster_version)?;
            self.raise("a1")?;
        }
        self.wait_for_backends()?;
        // A restore ends the tokens of logins.
        self.check_data_where(|command| !command.starts_with("--token-file logins/"))
    }
}

fn check_backups(release: Release) -> anyhow::Result<()> {
    let Some(fixture) = Fixture::unpack(release, &[])? else { return Ok(()) };
    if release.cluster_version >= V0_2.cluster_version {
        // A restored node adds to the original.
        fixture.shell("cp -a buckets/backups released-backups")?;
    }
    fixture.check_restore("saved.snapshot", "restored").context("the saved snapshot")?;
    let bucket = format!("--bucket file://{HOME}/released-backups");
    if release.cluster_version >= V0_3.cluster_version {
        // This sample's key is in the backup's log, and not in its snapshot.
        fixture.check_restore(&bucket, "replayed").context("the continuous backup")?;
    } else if release.cluster_version == V0_2.cluster_version {
        fixture.twinkeep(&format!("backup download scheduled.snapshot {bucket}"))?;
        fixture
            .check_restore("scheduled.snapshot", "restored")
            .context("the scheduled snapshot")?;
    }
    Ok(())
}

#[test]
fn backups_of_release_0_1_0_restore_whole() -> anyhow::Result<()> {
    check_backups(V0_1)
}

#[test]
fn backups_of_release_0_2_0_restore_whole() -> anyhow::Result<()> {
    check_backups(V0_2)
}

#[test]
fn backups_of_release_0_3_0_restore_whole() -> anyhow::Result<()> {
    check_backups(V0_3)
}

#[test]
fn backups_of_release_0_4_0_restore_whole() -> anyhow::Result<()> {
    check_backups(V0_4)
}

#[test]
fn backups_of_release_0_5_0_restore_whole() -> anyhow::Result<()> {
    check_backups(V0_5)
}

/// Restores the release's snapshot when its CAs have expired, and adds a node.
fn check_restore_after_11_years(release: Release) -> anyhow::Result<()> {
    let Some(mut fixture) = Fixture::unpack(release, &[])? else { return Ok(()) };
    fixture.skip_days(11 * 365);
    let source = format!("saved.snapshot {OPERATORS}");
    let ran = fixture.run_script(&format!("twinkeep backup restore --rehearsal {source}"))?;
    ensure!(ran.code == 1 && ran.err.contains("pass --new-cas"), "{ran:?}");
    fixture.shell(&format!(
        "twinkeep backup rehearse {source} --new-cas --admin-out rescue
         rm -r a1/data
         twinkeep backup restore {source} --new-cas --admin-out rescue --config a1/twinkeepd.toml
         cp rescue/admin/* callers/"
    ))?;
    let _node = fixture.start("a1")?;
    eventually(|| fixture.twinkeep("--as admin access issue-certificate app --out issued"))?;
    fixture.twinkeep("--as admin access issue-certificate admin --out issued")?;
    fixture.shell("cp issued/{admin,app}.{pem,key} callers/")?;
    fixture.check_decrypts("restored")?;
    fixture.twinkeep("dev add-node a2 --zone a").map(drop)
}

#[test]
fn slow_snapshot_of_release_0_1_0_restores_after_11_years() -> anyhow::Result<()> {
    check_restore_after_11_years(V0_1)
}

#[test]
fn slow_snapshot_of_release_0_2_0_restores_after_11_years() -> anyhow::Result<()> {
    check_restore_after_11_years(V0_2)
}

#[test]
fn slow_snapshot_of_release_0_3_0_restores_after_11_years() -> anyhow::Result<()> {
    check_restore_after_11_years(V0_3)
}

#[test]
fn snapshot_of_release_0_4_0_restores_after_11_years() -> anyhow::Result<()> {
    check_restore_after_11_years(V0_4)
}

#[test]
fn snapshot_of_release_0_5_0_restores_after_11_years() -> anyhow::Result<()> {
    check_restore_after_11_years(V0_5)
}
