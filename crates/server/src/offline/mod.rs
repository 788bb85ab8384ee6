//! Offline commands, which work on files and need no cluster. The `twinkeep` CLI runs them.

pub(crate) mod audit;
pub(crate) mod ceremony;
pub(crate) mod export;
pub(crate) mod heal;
pub(crate) mod identity;
pub(crate) mod operator;
pub(crate) mod recover;
pub(crate) mod recovery;
pub(crate) mod snapshot;
pub(crate) mod undo;

use twinkeep_core::record::ClusterVersion;
use twinkeep_state::upgrade::Preview;

/// Describes what the offline migration of a state has changed.
fn migration_warnings(migration: &Preview) -> Vec<String> {
    let mut warnings = vec![format!(
        "the state is migrated from cluster version {} to {}, so every node needs this release",
        migration.from.0,
        ClusterVersion::NEWEST.0
    )];
    warnings.extend(migration.notes.iter().cloned());
    if migration.needs_audit_retention {
        let remedy = "an admin can set a limit with `twinkeep audit retention`";
        warnings.push(format!("the cluster's audit logs have no size limit; {remedy}"));
    }
    warnings
}
