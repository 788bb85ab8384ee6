//! Proposes the durability marker, which makes new key versions usable.
//!
//! One marker is in flight at a time, so versions created meanwhile share the next. Under load, a
//! marker goes to Raft together with the next batch, and the two share a message and a sync on
//! every node. It remains an entry of its own, signed by the leader.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::WriteResponse;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use twinkeep_state::command::Command;

use super::Shared;
use super::clock::WriteError;
use crate::types::TypeConfig;

/// How long a due marker waits for a batch while writes overlap.
const MARKER_DELAY: Duration = Duration::from_millis(3);
/// The longest that a batch waits for the next marker. No marker becomes due while a zone is
/// silent, and that must not keep a revocation out of the log.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(20);

/// Locked while a marker is in flight.
pub(super) type MarkerLock = Mutex<LastMarker>;

/// What was seen when the last marker was applied.
#[derive(Default)]
pub(super) struct LastMarker {
    /// Newer versions were already waiting. Writes then overlap, and the callers that the marker
    /// released will probably send more.
    overlapped: bool,
}

impl Shared {
    /// Waits briefly until the next marker can be proposed, if this node leads and needs one.
    pub(super) async fn until_marker_is_due(&self, deadline: Instant) {
        let mut status = self.gate.status.subscribe();
        let is_urgent = Instant::now() + BATCH_DELAY_MAX + self.config.timing.exchange >= deadline;
        if is_urgent || status.borrow().is_none() || !self.has_unmarked() {
            return;
        }
        let due = async {
            drop(self.gate.marker.lock().await);
            while self.has_unmarked() && self.due_marker().is_none() {
                if status.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = timeout(BATCH_DELAY_MAX, due).await;
    }

    /// Writes a batch, together with the marker if one is due.
    pub(super) async fn write_with_marker(
        &self,
        batch: Bytes,
    ) -> Result<WriteResponse<TypeConfig>, WriteError> {
        if let Ok(mut last) = self.gate.marker.try_lock()
            && let Some(marker) = self.due_marker().and_then(|marker| self.sign_internal(marker))
        {
            let mut write = pin!(self.write([marker, batch]));
            // The same limit as for a marker alone, so that a stuck write cannot block the next.
            let written = timeout(self.config.timing.failover, &mut write).await;
            last.overlapped = self.has_unmarked();
            drop(last);
            return match written {
                Ok(written) => written,
                Err(_) => write.await,
            };
        }
        self.write([batch]).await
    }

    /// Proposes the markers that no batch takes along, for as long as the node runs.
    pub(super) async fn mark_durable(self: Arc<Self>) {
        let mut status = self.gate.status.subscribe();
        let mut unmarked = self.replication.unmarked();
        loop {
            let overlapped = self.gate.marker.lock().await.overlapped;
            // Mark as seen before reading, so that a change in between wakes this task again.
            unmarked.mark_unchanged();
            status.mark_unchanged();
            if self.due_marker().is_some() {
                if overlapped {
                    sleep(MARKER_DELAY).await;
                }
                if let Ok(mut last) = self.gate.marker.try_lock()
                    && let Some(marker) = self.due_marker()
                {
                    self.propose_internal(marker).await;
                    last.overlapped = self.has_unmarked();
                }
                continue;
            }
            let alive = tokio::select! {
                changed = status.changed() => changed.is_ok(),
                changed = unmarked.changed() => changed.is_ok(),
            };
            if !alive {
                return;
            }
        }
    }

    fn has_unmarked(&self) -> bool {
        let last = self.replication.unmarked().borrow().last;
        let applied = self.replication.applied();
        let applied = applied.borrow();
        applied.is_initialized && last > applied.usable_up_to
    }

    fn due_marker(&self) -> Option<Command> {
        let status = self.gate.status.borrow().map(|gate_state| gate_state.status)?;
        let applied = self.replication.applied();
        let applied = applied.borrow();
        let upto = status.durable?;
        let unmarked = *self.replication.unmarked().borrow();
        let is_due = applied.is_initialized && unmarked.is_due(applied.usable_up_to, upto);
        is_due.then_some(Command::ZoneDurable { upto, judged_under: status.revision })
    }
}
