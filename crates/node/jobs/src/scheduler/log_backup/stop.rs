//! The last upload of a data node that stops (ADR 113).
//!
//! Followers upload too, and so does a leader that has transferred leadership: no node knows
//! whether the others are stopping as well, or will keep a quorum without it. Each continues from
//! the replicated head, on a branch of the chain.

use std::error::Error;
use std::time::Duration;

use tokio::time::timeout;
use twinkeep_api::maintenance::{current_head, has_snapshot, newest_snapshot};
use twinkeep_core::record::ClusterRecord;
use twinkeep_delivery::log::Link;
use twinkeep_pipeline::deadline;
use twinkeep_pipeline::error::CallError;

use super::{RoundError, Scheduler, Shipper};

/// Longest time for which the upload delays the stop.
const FINISH_MAX: Duration = Duration::from_secs(15);
/// Longest wait for a quorum, which only the signed time needs.
const QUORUM_MAX: Duration = Duration::from_secs(1);

/// Why the backup may lack writes.
#[derive(Debug, thiserror::Error)]
enum Unfinished {
    #[error("the upload did not finish within {} s", FINISH_MAX.as_secs())]
    Timeout,
    #[error("the backup is waiting for a new snapshot")]
    NoSnapshot,
    #[error("this node no longer has the next log entry")]
    Gap,
    #[error(transparent)]
    Round(#[from] RoundError),
}

impl Scheduler {
    pub(crate) async fn finish_log(&self) {
        let mut last_upload = None;
        let Some(mut shipper) = Shipper::load(self, &mut last_upload) else { return };
        match timeout(FINISH_MAX, shipper.finish()).await.unwrap_or(Err(Unfinished::Timeout)) {
            Ok(index) => tracing::info!(index, "the backup has every write that this node knows"),
            Err(error) => tracing::warn!(
                error = &error as &dyn Error,
                "the last writes may be missing from the backup; keep this node's data directory"
            ),
        }
    }
}

impl Shipper<'_> {
    /// Returns the index up to which the bucket has every write.
    async fn finish(&mut self) -> Result<u64, Unfinished> {
        let (scheduler, ports) = (self.scheduler, &self.scheduler.ports);
        let (schedule, cluster) = scheduler
            .schedule()
            .zip(scheduler.load::<ClusterRecord>())
            .ok_or(RoundError::Call(CallError::ConcurrentChange))?;
        let applied = ports.control.applied_index();
        let snapshot = newest_snapshot(&cluster, &schedule).map(|name| name.index);
        self.signed_ms = self.backup.complete_ms;
        loop {
            let head = current_head(&cluster, &self.backup).ok_or(Unfinished::NoSnapshot)?.clone();
            let read = ports.cluster.read_log(Some(head.last), deadline::after(QUORUM_MAX)).await;
            let part = read.map_err(|error| RoundError::Call(error.into()))?;
            if part.epoch != cluster.epoch {
                return Err(Unfinished::NoSnapshot);
            }
            if part.after != head.last {
                return Err(Unfinished::Gap);
            }
            let (last, is_last) = (part.last, part.complete_ms.is_some() || part.last >= applied);
            // A restore needs the object that spans its snapshot's index.
            let is_due = part.has_changes || !is_last || snapshot > Some(head.last);
            if is_due && part.last > part.after {
                self.upload(&cluster, part, head.start, Link::Follows(head.sha256)).await?;
            }
            if is_last {
                let is_usable = has_snapshot(&cluster, &schedule, &self.backup);
                return is_usable.then_some(last).ok_or(Unfinished::NoSnapshot);
            }
        }
    }
}
