//! Checks that the cluster is healthy before a drill, since an existing fault would distort the
//! results.

use anyhow::bail;

use super::HealthCheck;
use crate::cluster::{loss, process, up};
use crate::layout::{DevNode, Layout};

/// Checks that every process runs and that the cluster is healthy; returns the leader.
pub(super) async fn check_ready(layout: &Layout, problem: HealthCheck) -> anyhow::Result<&DevNode> {
    if let Some(zone) = layout.preferred_zone().or(layout.zone("b").is_err().then_some("a")) {
        bail!(
            "this cluster has no third site, so writes stop without zone {zone} and a drill has \
             nothing to measure; create another cluster with `twinkeep dev up --topology 2+2+1` \
             in an empty directory"
        );
    }
    for node in layout.nodes() {
        let name = &node.name;
        match process::running(layout, node) {
            None => {
                bail!("node {name} is not running on this machine; start it with `twinkeep dev up`")
            }
            Some(pid) if process::is_stopped(pid) => bail!(
                "node {name} is stopped (SIGSTOP); resume it with `twinkeep dev start-node {name}`"
            ),
            Some(_) => {}
        }
    }
    if let Some(problem) = problem(&up::client(layout, up::ADMIN)?).await? {
        bail!(
            "the cluster is not healthy, which would distort the drill: {problem}; run `twinkeep \
             doctor` for remedies, and `twinkeep cluster watch` to monitor recovery"
        );
    }
    loss::leader(layout).await
}
