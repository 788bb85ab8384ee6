//! Purges the log through the last switch of the root key.
//!
//! A node that joins after a switch trusts only the new command key, so it can verify a later
//! snapshot but not the earlier log. The leader sends a snapshot only for entries that it has
//! purged, and any node may become the leader. Erasure purges the log too, but may wait minutes.

use std::time::Duration;

use tokio::time::Instant;
use twinkeep_core::root::RootState;

use crate::node::Shared;
use crate::snapshot_keeper::{Source, can_build, newest, renew};

/// Wait after a switch, so that followers get the entries before they are purged.
const DELAY: Duration = Duration::from_secs(5);
/// Wait between attempts to fetch a snapshot.
const RETRY: Duration = Duration::from_secs(2);
/// Wait after this node failed to build one.
const RETRY_AFTER_ERROR: Duration = Duration::from_secs(60);

/// Tracks the purge in progress.
#[derive(Default)]
pub(crate) struct EpochPurge {
    /// The index of the switch, and when to continue.
    pending: Option<(u64, Instant)>,
}

impl EpochPurge {
    /// Does the work that is due, if any.
    pub(crate) async fn step(&mut self, shared: &Shared) {
        // A store that fails stops the node.
        let switch = RootState::current(&shared.state.latest()).ok().and_then(|root| root.switch);
        let Some((index, _)) = switch else { return };
        if shared.disk.purged().is_some_and(|(purged, _)| purged >= index) {
            if self.pending.take().is_some() {
                tracing::info!(index, "the log was purged through the switch of the root key");
            }
            return;
        }
        self.pending.take_if(|(earlier, _)| *earlier != index);
        let (_, due) = *self.pending.get_or_insert_with(|| (index, Instant::now() + DELAY));
        if Instant::now() < due {
            return;
        }
        if newest(shared) < Some(index) && !renew(shared, Source::Builder).await {
            tracing::debug!(index, "no snapshot covers the switch of the root key yet");
            let pause = if can_build(shared) { RETRY_AFTER_ERROR } else { RETRY };
            self.pending = Some((index, Instant::now() + pause));
            return;
        }
        // openraft purges only entries that a snapshot known to it covers, so this may take a
        // second step. Both calls fail only once Raft has stopped.
        let _ = shared.raft.trigger().snapshot().await;
        let _ = shared.raft.trigger().purge_log(index).await;
    }
}
