//! What is new in commands since the previous release.
//!
//! A node of that release cannot decode a new variant, and ignores a new field, so its state would
//! differ from the other nodes'. Add each one to [`is_new`]; a release empties the list.

use twinkeep_core::instance::{InstanceChange, InstanceEdit};
use twinkeep_core::lifecycle::{LifecycleChange, LifecycleEdit};
use twinkeep_core::record::ClusterVersion;

use super::{Command, Proposal};

impl Proposal {
    /// Returns the cluster version from which a node may propose this. Until a cluster is migrated,
    /// that leaves only the migration itself.
    #[must_use]
    pub fn min_version(&self) -> ClusterVersion {
        match self.command {
            Command::RaiseVersion { .. } => ClusterVersion::OLDEST_READ,
            _ if is_new(self) => ClusterVersion::NEWEST,
            _ => ClusterVersion::OLDEST_SERVED,
        }
    }
}

fn changes_grace(command: &Command) -> bool {
    match command {
        Command::Lifecycle(change) => {
            matches!(**change, LifecycleChange::Edit { edit: LifecycleEdit::SetGrace(_), .. })
        }
        Command::Instance(change) => {
            matches!(**change, InstanceChange::Edit { edit: InstanceEdit::SetGrace(_), .. })
        }
        other => matches!(other, Command::ForgetGrace { .. }),
    }
}

fn is_new(proposal: &Proposal) -> bool {
    changes_grace(&proposal.command)
        || proposal.token.as_ref().is_some_and(|token| token.operation.is_new())
}
