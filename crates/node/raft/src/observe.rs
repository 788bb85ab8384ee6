//! Reads openraft's metrics without nesting.
//!
//! The metrics are behind a lock that prefers a waiting writer. A thread that takes a second read
//! lock can wait for openraft's core, which waits for that thread: the node deadlocks with its port
//! open. The borrow checker allows this, and a temporary in an expression is enough to cause it. So
//! only [`observe`] borrows the metrics, and it panics on a nested read, which ends the process.

use std::cell::Cell;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use tokio::time::Instant;

use crate::state_machine::Raft;
use crate::types::TypeConfig;

thread_local! {
    static IS_READING: Cell<bool> = const { Cell::new(false) };
}

/// Reads the metrics. `read` must be short, since the core waits for it, and must not read them
/// again.
///
/// # Panics
/// When `read` reads them again.
#[expect(clippy::disallowed_methods, reason = "the one place that may")]
pub(crate) fn observe<T>(raft: &Raft, read: impl FnOnce(&RaftMetrics<TypeConfig>) -> T) -> T {
    let _reading = ReadGuard::begin();
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    read(&metrics)
}

/// Returns when a leader sent the newest message that a majority has acknowledged.
pub(crate) fn majority_acked_at(metrics: &RaftMetrics<TypeConfig>) -> Option<Instant> {
    // Read first: if the process is paused before the next reading, the result is only earlier.
    let now = Instant::now();
    match metrics.membership_config.voter_ids().eq([metrics.id]) {
        true => metrics.state.is_leader().then_some(now),
        false => now.checked_sub(metrics.last_quorum_acked?.elapsed()),
    }
}

/// Returns whether openraft counts this node as the leader, even if it has resigned.
pub(crate) fn raft_leads(raft: &Raft) -> bool {
    observe(raft, |metrics| metrics.state.is_leader())
}

/// Waits until [`raft_leads`] holds; `false` if Raft stops first. Avoids waiting on the full
/// metrics, which change several times per entry.
pub(crate) async fn until_raft_leads(raft: &Raft) -> bool {
    let (mut server, mut all) = (raft.server_metrics(), raft.metrics());
    while !observe(raft, |metrics| metrics.state.is_leader() && metrics.running_state.is_ok()) {
        // The server metrics are updated first, and change only with the leader, the vote and the
        // membership.
        let is_leader = server.borrow_and_update().state.is_leader();
        let is_open = match is_leader {
            true => all.changed().await.is_ok(),
            false => server.changed().await.is_ok(),
        };
        if !is_open {
            return false;
        }
    }
    true
}

/// Waits for as long as this node is a learner and its Raft runs.
pub(crate) async fn while_learner(raft: &Raft) {
    let mut server = raft.server_metrics();
    loop {
        let is_learner = server.borrow_and_update().state.is_learner();
        if !is_learner || server.changed().await.is_err() {
            return;
        }
    }
}

/// Marks this thread as reading the metrics until it is dropped.
struct ReadGuard;

impl ReadGuard {
    fn begin() -> Self {
        let is_nested = IS_READING.replace(true);
        assert!(!is_nested, "openraft's metrics are read while they are read: that may never end");
        Self
    }
}

impl Drop for ReadGuard {
    fn drop(&mut self) {
        IS_READING.set(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "read while they are read")]
    fn nested_read_panics() {
        let _reading = ReadGuard::begin();
        ReadGuard::begin();
    }

    #[test]
    fn sequential_reads_are_allowed() {
        drop(ReadGuard::begin());
        drop(ReadGuard::begin());
    }
}
