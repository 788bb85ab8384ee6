//! Raises the cluster version, once every member has reported that it supports the new version.

use std::time::{Duration, Instant};

use twinkeep_core::audit::{AuditChange, AuditEdit, Retention, Settings};
use twinkeep_core::id::{NodeId, Revision};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{ClusterRecord, ClusterVersion, NodeRecord, Record};
use twinkeep_core::topology::Standing;
use twinkeep_pipeline::ports::{ClusterError, ControlError, ControlPlane as _, RaisedVersion};
use twinkeep_raft::PeerStatus;
use twinkeep_state::command::Command;

use crate::ports::control::Control;

/// A member's reported version is ignored after this much silence. Nodes exchange hellos once a
/// second.
pub(crate) const SILENT_MAX: Duration = Duration::from_secs(5);

/// A request to raise the version.
pub(crate) struct Raise<'a> {
    pub(crate) control: &'a Control,
    pub(crate) me: NodeId,
    pub(crate) actor: &'a CallerName,
    /// `None` selects the newest version.
    pub(crate) to: Option<ClusterVersion>,
    /// The choice for a cluster that has no stored audit retention.
    pub(crate) retention: Option<Retention>,
    pub(crate) deadline: Instant,
}

impl Raise<'_> {
    /// Raises the version, unless it is already that high, and then stores the chosen retention.
    /// A call that is interrupted in between leaves the audit logs unlimited.
    pub(crate) async fn run(self) -> Result<RaisedVersion, ClusterError> {
        let Self { control, actor, deadline, .. } = self;
        let epoch = control.epoch().map_err(ControlError::Fault)?;
        // Catch up first: a node may have been admitted since the last entry applied here.
        control.catch_up(deadline).await?;
        let cluster = ClusterRecord::load(&*control.view(), &()).map_err(ControlError::Fault)?;
        let ClusterRecord { version: from, revision: expected, .. } =
            cluster.ok_or(ControlError::NoLeader)?;
        let to = match self.to {
            Some(to) => to.max(from),
            None => self.newest()?,
        };
        if to > from {
            self.check_supported(from, to)?;
        }
        let stored = Settings::load(&*control.view(), &()).map_err(ControlError::Fault)?;
        let stored = stored.map(|stored| stored.retention);
        let retention = retention_to_store(stored, self.retention, to > from)?;
        let mut reached = if to > from {
            let command = Command::RaiseVersion { to, expected };
            let (_, reached) = control.command(epoch, actor, command, deadline).await?;
            tracing::warn!(from = from.0, to = to.0, "the cluster's version was raised");
            reached
        } else {
            control.acknowledged(deadline).await?
        };
        if let Some(retention) = retention {
            control.wait_applied(reached.index, deadline).await?;
            let edit = AuditEdit::SetRetention(retention);
            let command = AuditChange::Edit { edit, expected: Revision::FIRST }.into();
            (_, reached) = control.command(epoch, actor, command, deadline).await?;
        }
        Ok(RaisedVersion { from, to, reached })
    }

    /// Returns the newest version that this node supports. Fails if another node supports a newer
    /// one.
    fn newest(&self) -> Result<ClusterVersion, ClusterError> {
        let status = self.control.node().status();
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
    fn check_supported(
        &self,
        from: ClusterVersion,
        to: ClusterVersion,
    ) -> Result<(), ClusterError> {
        let status = self.control.node().status();
        for record in NodeRecord::all(&*self.control.view()).map_err(ControlError::Fault)? {
            if record.id == self.me || record.standing == Standing::Removed {
                continue;
            }
            let read = status.members.iter().find(|member| member.node == record.id.get());
            if let Some(why) = upgrade_blocker(read.and_then(|member| member.peer_status), from, to)
            {
                return Err(ClusterError::VersionUnsupported { to: to.0, node: record.id, why });
            }
        }
        Ok(())
    }
}

/// Requires a choice from a raise that finds no stored retention. Any other change of the retention
/// needs an admin, and an approval where a rule asks for one.
fn retention_to_store(
    stored: Option<Retention>,
    chosen: Option<Retention>,
    raises: bool,
) -> Result<Option<Retention>, ClusterError> {
    if raises && stored.is_none() {
        return chosen.map(Some).ok_or(ClusterError::RetentionNotChosen);
    }
    match chosen.is_none_or(|chosen| chosen == stored.unwrap_or_default()) {
        true => Ok(None),
        false => Err(ClusterError::RetentionStored),
    }
}

/// Returns why a member might not support a version, based on its last report; `None` if it
/// supports the version. A silent member does not block a migration, because a cluster that serves
/// no callers cannot remove it. If it returns with an earlier release, it stops at the raise.
fn upgrade_blocker(
    read: Option<PeerStatus>,
    from: ClusterVersion,
    to: ClusterVersion,
) -> Option<String> {
    match read.filter(|read| read.ago <= SILENT_MAX) {
        None if from.needs_migration() => None,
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
        let blocker = |read| upgrade_blocker(read, ClusterVersion(26), ClusterVersion(27));
        assert_eq!(blocker(read(1, 27)), None);
        assert!(blocker(read(1, 26)).unwrap().starts_with("supports at most version 26"));
        for silent in [read(6, 27), None] {
            assert!(blocker(silent).unwrap().starts_with("is unreachable"));
        }
    }

    #[test]
    fn retention_is_chosen_only_by_a_raise_that_finds_none() {
        let [limited, unlimited] = [true, false].map(Retention::chosen).map(Some);
        let store = |stored, chosen, raises| retention_to_store(stored, chosen, raises).ok();
        assert_eq!(store(None, limited, true), Some(limited));
        assert_eq!(store(None, None, true), None);
        assert_eq!(store(None, limited, false), None);
        assert_eq!(store(unlimited, limited, true), None);
        assert_eq!(store(limited, limited, false), Some(None));
        assert_eq!(store(limited, None, true), Some(None));
    }

    #[test]
    fn only_a_responding_older_member_blocks_a_migration() {
        let blocker = |read| upgrade_blocker(read, ClusterVersion(25), ClusterVersion(27));
        assert!(blocker(read(1, 26)).unwrap().starts_with("supports at most version 26"));
        assert_eq!([read(6, 25), None].map(blocker), [None, None]);
    }
}
