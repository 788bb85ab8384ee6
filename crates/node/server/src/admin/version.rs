//! Raises the cluster version, once every member has reported that it supports the new version.

use std::time::{Duration, Instant};

use twinkeep_core::name::CallerName;
use twinkeep_core::record::{ClusterRecord, ClusterVersion, NodeRecord, Record};
use twinkeep_core::topology::Standing;
use twinkeep_pipeline::ports::{ClusterError, ControlError, ControlPlane as _, RaisedVersion};
use twinkeep_raft::PeerStatus;
use twinkeep_state::command::Command;

use crate::ports::cluster::Cluster;

/// A member's reported version is ignored after this much silence. Nodes exchange hellos once a
/// second.
const SILENT_MAX: Duration = Duration::from_secs(5);

impl Cluster {
    /// Raises the version, unless it is already that high.
    pub(crate) async fn raise(
        &self,
        actor: &CallerName,
        to: Option<ClusterVersion>,
        deadline: Instant,
    ) -> Result<RaisedVersion, ClusterError> {
        let epoch = self.epoch()?;
        // Catch up first: a node may have been admitted since the last entry applied here.
        self.control.catch_up(deadline).await?;
        let cluster =
            ClusterRecord::load(&self.state.latest(), &()).map_err(ControlError::Fault)?;
        let ClusterRecord { version: from, revision: expected, .. } =
            cluster.ok_or(ControlError::NoLeader)?;
        let to = match to {
            Some(to) => to,
            None => self.newest()?,
        };
        if to <= from {
            let reached = self.control.acknowledged(deadline).await?;
            return Ok(RaisedVersion { from, to: from, reached });
        }
        self.check_supported(to)?;
        let command = Command::RaiseVersion { to, expected };
        let (_, reached) = self.control.command(epoch, actor, command, deadline).await?;
        tracing::warn!(from = from.0, to = to.0, "the cluster's version was raised");
        Ok(RaisedVersion { from, to, reached })
    }

    /// Returns the newest version that this node supports. Fails if another node supports a newer
    /// one.
    fn newest(&self) -> Result<ClusterVersion, ClusterError> {
        let status = self.node().status();
        let known = status.members.iter().filter_map(|member| member.peer_status);
        let newest = known.map(|read| read.cluster_version_max).max();
        match newest.filter(|newest| *newest > ClusterVersion::NEWEST) {
            None => Ok(ClusterVersion::NEWEST),
            Some(newest) => Err(ClusterError::VersionUnsupported {
                to: newest.0,
                node: self.me,
                why: format!(
                    "supports at most version {}: first upgrade it to the release that the other \
                     nodes run",
                    ClusterVersion::NEWEST.0
                ),
            }),
        }
    }

    /// Rejects a version that some member might not support, because that member would stop.
    fn check_supported(&self, to: ClusterVersion) -> Result<(), ClusterError> {
        let status = self.node().status();
        for record in NodeRecord::all(&self.state.latest()).map_err(ControlError::Fault)? {
            if record.id == self.me || record.standing == Standing::Removed {
                continue;
            }
            let read = status.members.iter().find(|member| member.node == record.id.get());
            if let Some(why) = upgrade_blocker(read.and_then(|member| member.peer_status), to) {
                return Err(ClusterError::VersionUnsupported { to: to.0, node: record.id, why });
            }
        }
        Ok(())
    }
}

/// Returns why a member might not support a version, based on its last report; `None` if it
/// supports the version.
fn upgrade_blocker(read: Option<PeerStatus>, to: ClusterVersion) -> Option<String> {
    match read.filter(|read| read.ago <= SILENT_MAX) {
        None => Some("is unreachable: start it, or remove it first".to_owned()),
        Some(read) if read.cluster_version_max < to => Some(format!(
            "supports at most version {}: first upgrade it to this release",
            read.cluster_version_max.0
        )),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(ago_s: u64, version: u32) -> Option<PeerStatus> {
        Some(PeerStatus {
            ago: Duration::from_secs(ago_s),
            round_trip: Duration::ZERO,
            is_sealed: true,
            cluster_version_max: ClusterVersion(version),
            timing_profile: twinkeep_core::timing::TimingProfile::Default,
            machine: None,
        })
    }

    #[test]
    fn older_or_unreachable_member_blocks_the_upgrade() {
        let to = ClusterVersion(4);
        assert_eq!(upgrade_blocker(read(1, 4), to), None);
        assert!(upgrade_blocker(read(1, 3), to).unwrap().starts_with("supports at most version 3"));
        for silent in [read(6, 4), None] {
            assert!(upgrade_blocker(silent, to).unwrap().starts_with("is unreachable"));
        }
    }
}
