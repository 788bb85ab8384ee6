//! Brings a release's data to the newest cluster version, as an operator does.

use anyhow::{Context, ensure};
use serde_json::Value;
use twinkeep_core::record::ClusterVersion;
use twinkeep_tests::ceremony::Shell as _;
use twinkeep_tests::{Ran, eventually};

use super::fixture::{Fixture, V0_1};

pub(super) const REMEDY: &str = "twinkeep cluster raise-version --socket";
/// The cluster versions at which some caller's access changes.
const ACCESS_CHANGES: [u32; 4] = [14, 15, 22, 26];

impl Fixture {
    pub(super) fn needs_migration(&self) -> bool {
        self.release.cluster_version < ClusterVersion::OLDEST_SERVED.0
    }

    /// Starts the stored cluster, and raises it to the newest version.
    pub(super) fn upgrade(&self) -> anyhow::Result<()> {
        self.start_cluster()?;
        self.raise("a1")?;
        self.twinkeep("dev up")?;
        self.wait_for_backends()
    }

    /// Starts the stored cluster's nodes. Below the oldest served version, that must name the
    /// remedy.
    pub(super) fn start_cluster(&self) -> anyhow::Result<()> {
        let ran = self.run_script("twinkeep dev up")?;
        match self.needs_migration() {
            true => ensure!(ran.code != 0 && ran.err.contains(REMEDY), "{ran:?}"),
            false => ensure!(ran.code == 0, "{ran:?}"),
        }
        Ok(())
    }

    /// Returns the arguments that raise the version, with a node's socket if they need one.
    pub(super) fn raise_arguments(&self, node: &str) -> String {
        match self.needs_migration() {
            true => format!("cluster raise-version --socket {node}/data/admin.sock"),
            false => "--as admin cluster raise-version".to_owned(),
        }
    }

    pub(super) fn raise(&self, node: &str) -> anyhow::Result<()> {
        let has_no_retention = self.release.cluster_version == V0_1.cluster_version;
        let retention = if has_no_retention { " --audit-retention unlimited" } else { "" };
        eventually(|| self.twinkeep(&format!("{} --yes{retention}", self.raise_arguments(node))))?;
        eventually(|| self.check_version(ClusterVersion::NEWEST.0))
    }

    pub(super) fn check_version(&self, expected: u32) -> anyhow::Result<()> {
        let ran = self.run_script("twinkeep --as admin cluster status --output json")?;
        let status: Value = serde_json::from_str(&ran.out).with_context(|| format!("{ran:?}"))?;
        ensure!(status["cluster_version"] == expected, "not at version {expected}: {status}");
        Ok(())
    }

    /// Checks that a node refuses callers with the remedy, and that its preview changes nothing.
    pub(super) fn check_awaits_migration(&self, node: &str) -> anyhow::Result<()> {
        eventually(|| {
            let ran = self.run_script("twinkeep --timeout 2s crypto decrypt samples/restored")?;
            ensure!(ran.code != 0 && ran.out.is_empty() && ran.err.contains(REMEDY), "{ran:?}");
            let preview = format!("twinkeep {}", self.raise_arguments(node));
            let Ran { code, err, .. } = self.run_script(&preview)?;
            ensure!(code == 2, "{err}");
            self.check_access_notes(&err)
        })?;
        self.check_version(self.release.cluster_version)
    }

    /// Checks that a command printed the access changes of the versions above the release's only.
    pub(super) fn check_access_notes(&self, printed: &str) -> anyhow::Result<()> {
        for version in ACCESS_CHANGES {
            let is_listed = printed.contains(&format!("from cluster version {version},"));
            ensure!(is_listed == (version > self.release.cluster_version), "{version}: {printed}");
        }
        Ok(())
    }
}
