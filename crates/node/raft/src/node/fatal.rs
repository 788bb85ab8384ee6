//! Detects failures after which this node must exit.
//!
//! A failed write or sync, a corrupt record or a panic leaves a node that is still a member but
//! does no work. openraft reports only some of these: after a panic, its metrics still look
//! healthy. So [`Node::fatal`] watches five signals, and its caller ends the process.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Node;
use crate::boot::RolledBack;
use crate::observe::observe;

/// How often openraft's core is probed for liveness.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Why this node has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    /// Raft stopped with an error: the disk failed, or an invariant was violated.
    #[error("raft stopped: {0}")]
    Raft(String),
    /// This node's disk is an older copy, so the node must not participate.
    #[error("{0}")]
    RolledBack(RolledBack),
    /// Entries are not applied any more.
    #[error("the state machine stopped")]
    StateMachine,
    /// A background task that this node depends on has panicked.
    #[error("a raft background task panicked")]
    Task,
}

impl Node {
    /// Returns when this node must not continue; the process must then exit. Also returns after
    /// [`Node::shutdown`].
    pub async fn fatal(&self) -> Fatal {
        tokio::select! {
            fatal = self.raft_stopped() => fatal,
            why = self.shared.boot.refused() => Fatal::RolledBack(why),
            () = self.state_machine_ended() => {
                // The state machine also stops when Raft does, and Raft has the cause, such as a
                // failed sync.
                timeout(PROBE_INTERVAL, self.raft_stopped()).await.unwrap_or(Fatal::StateMachine)
            }
            () = self.task_panicked() => Fatal::Task,
        }
    }

    /// Returns when a background task has panicked. Without the task that tracks durability, for
    /// example, a leader would keep leading and acknowledge nothing.
    async fn task_panicked(&self) {
        loop {
            while let Some(ended) = self.tasks.lock().try_join_next() {
                if ended.is_err_and(|error| error.is_panic()) {
                    return;
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    async fn state_machine_ended(&self) {
        // The state machine drops its sender when it panics.
        while self.applied().has_changed().is_ok() {
            sleep(PROBE_INTERVAL).await;
        }
    }

    async fn raft_stopped(&self) -> Fatal {
        let raft = &self.shared.raft;
        loop {
            if let Err(fatal) = observe(raft, |metrics| metrics.running_state.clone()) {
                return Fatal::Raft(fatal.to_string());
            }
            // A core that has panicked does not respond, whatever its metrics say.
            if let Err(fatal) = raft.with_raft_state(|_| ()).await {
                return Fatal::Raft(fatal.to_string());
            }
            sleep(PROBE_INTERVAL).await;
        }
    }
}
