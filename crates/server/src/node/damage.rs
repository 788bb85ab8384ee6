//! Detects corrupt files, so that the node exits with a hint on how to repair it.

use std::sync::Weak;
use std::time::Duration;

use tokio::time::sleep;
use twinkeep_raft::{Fatal, OpenError, StoresError};
use twinkeep_storage::snapshot::SnapshotError;
use twinkeep_storage::{SnapshotStore, StateDb, engine, log, state};

/// How often the node checks whether a read has found corruption.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Adds the `twinkeep heal` hint to an error that indicates corruption. Other errors are unchanged:
/// a full disk needs free space, not healing.
pub(super) fn add_heal_hint(error: anyhow::Error) -> anyhow::Error {
    if !error.chain().any(is_damage) {
        return error;
    }
    if matches!(error.downcast_ref(), Some(SnapshotError::Torn { .. })) {
        return anyhow::anyhow!(
            "{error:#}; start this node again: it replaces a damaged snapshot, and needs \
             `twinkeep heal` only if it then does not start"
        );
    }
    anyhow::anyhow!(
        "{error:#}; this node cannot serve with damaged files: run `twinkeep heal` on this \
         machine to rebuild it from its peers"
    )
}

/// Waits until a read has found corruption. If the state is corrupt, a call has already failed, and
/// other nodes should serve the next calls. If a snapshot is corrupt, a peer is waiting for it, and
/// would be offered the same snapshot for as long as this node is the leader.
pub(super) async fn detected(state: &StateDb, snapshots: &Weak<SnapshotStore>) -> anyhow::Error {
    loop {
        let in_snapshot = || snapshots.upgrade()?.damage().map(anyhow::Error::new);
        if let Some(damage) = state_damage(state).or_else(in_snapshot) {
            return damage;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the error with which a node exits after Raft has stopped. Raft reports the cause as
/// text, so corruption of the log cannot be distinguished from other failures.
pub(super) fn fatal_error(fatal: &Fatal, state: &StateDb) -> anyhow::Error {
    let hint = match fatal {
        Fatal::Raft(_) | Fatal::StateMachine => {
            ". If its files are damaged, `twinkeep heal` replaces it"
        }
        Fatal::RolledBack(_) | Fatal::Task => "",
    };
    state_damage(state).unwrap_or_else(|| {
        anyhow::anyhow!("{fatal}; exiting so that peers do not rely on this node{hint}")
    })
}

fn state_damage(state: &StateDb) -> Option<anyhow::Error> {
    state.damage().map(|damage| anyhow::Error::new(damage).context("the state is damaged"))
}

pub(super) fn is_damage(cause: &(dyn std::error::Error + 'static)) -> bool {
    cause.downcast_ref().is_some_and(log::OpenError::is_damage)
        || cause.downcast_ref().is_some_and(state::OpenError::is_damage)
        || cause.downcast_ref().is_some_and(engine::Error::is_damage)
        || matches!(cause.downcast_ref(), Some(SnapshotError::Torn { .. }))
        || matches!(cause.downcast_ref(), Some(OpenError::Stores(StoresError::Applied(_))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heal_hint_is_added_only_for_damage() {
        let advised = |error: log::OpenError| {
            let error = anyhow::Error::new(error).context("the log cannot be opened");
            format!("{:#}", add_heal_hint(error)).contains("twinkeep heal")
        };
        assert!(advised(log::OpenError::Gap { expected: 1, found: 3 }));
        assert!(!advised(log::OpenError::InUse("log".into())));
        assert!(!advised(engine::Error::new("No space left on device").into()));
    }
}
