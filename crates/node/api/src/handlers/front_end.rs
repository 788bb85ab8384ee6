//! Support for front ends whose clients cannot send `min_state_index`, or expect the region in
//! resource names.

use std::time::Duration;

use twinkeep_pipeline::deadline;
use twinkeep_pipeline::ports::Freshness;

use super::Operations;

const CATCH_UP_MAX: Duration = Duration::from_secs(4);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(50);

impl Operations {
    /// Returns the Raft log index that this node has applied.
    #[must_use]
    pub fn state_index(&self) -> u64 {
        self.ports.control.applied_index()
    }

    /// Waits at most `limit` until this node has applied a log index, and tells whether it has.
    pub async fn reach_state(&self, index: u64, limit: Duration) -> bool {
        index <= self.state_index()
            || self.ports.control.wait_applied(index, deadline::after(limit)).await.is_ok()
    }

    /// Waits until this node has applied all committed changes, and tells whether it has. If no
    /// leader is elected in time, it gives up, and calls use the state that it has.
    pub async fn catch_up(&self) -> bool {
        let (control, deadline) = (&self.ports.control, deadline::after(CATCH_UP_MAX));
        while control.freshness() == Freshness::Fresh && deadline::now() < deadline {
            if control.catch_up(deadline).await.is_ok() {
                return true;
            }
            tokio::time::sleep(CATCH_UP_PAUSE).await;
        }
        false
    }

    /// Tells whether this node has heard from a leader within its freshness lease.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.ports.control.freshness() == Freshness::Fresh
    }

    /// Returns the cluster's region, or `None` if the store cannot be read.
    #[must_use]
    pub fn region(&self) -> Option<String> {
        self.caches.records.region().ok()
    }
}
