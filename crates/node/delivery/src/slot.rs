//! What the spooler, the uploader and API calls share about one destination.

use std::collections::VecDeque;
use std::path::PathBuf;

use parking_lot::Mutex;
use tokio::sync::Notify;
use twinkeep_core::audit::Destination;

use crate::spool::Closed;

/// One node's progress with one destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// End of the last period in the bucket; 0 before the first.
    pub delivered_until_ms: u64,
    /// Seconds by which the oldest undelivered period is overdue.
    pub lag_s: u64,
    /// Undelivered bytes.
    pub backlog_bytes: u64,
    /// Whether the backlog has reached its bound.
    pub is_full: bool,
    /// Records left out so far.
    pub dropped: u64,
    /// Why delivery fails; empty while it works.
    pub error: String,
}

pub(crate) struct Slot {
    pub(crate) directory: PathBuf,
    pub(crate) shared: Mutex<Shared>,
    /// Wakes the uploader.
    pub(crate) wake: Notify,
}

pub(crate) struct Shared {
    pub(crate) destination: Destination,
    /// Periods to upload, oldest first.
    pub(crate) closed: VecDeque<Closed>,
    /// The periods up to this number have been put into `closed`.
    pub(crate) queued_number: u64,
    pub(crate) closed_bytes: u64,
    pub(crate) open_bytes: u64,
    /// The backlog's bound, which is lower than the policy's on a full disk.
    pub(crate) bound: u64,
    pub(crate) dropped: u64,
    pub(crate) delivered_until_ms: u64,
    /// A period has to end at or after this time.
    pub(crate) flush_ms: Option<u64>,
    /// Whether the last manifest is in `closed` or delivered.
    pub(crate) is_ended: bool,
    pub(crate) failures: u64,
    pub(crate) upload_error: String,
    pub(crate) spool_error: String,
}

impl Slot {
    pub(crate) fn new(directory: PathBuf, destination: Destination) -> Self {
        let shared = Shared {
            bound: destination.policy.backlog_bytes,
            destination,
            closed: VecDeque::new(),
            queued_number: 0,
            closed_bytes: 0,
            open_bytes: 0,
            dropped: 0,
            delivered_until_ms: 0,
            flush_ms: None,
            is_ended: false,
            failures: 0,
            upload_error: String::new(),
            spool_error: String::new(),
        };
        Self { directory, shared: Mutex::new(shared), wake: Notify::new() }
    }

    /// Hands a period to the uploader, unless it has had it.
    pub(crate) fn queue(&self, closed: Closed) {
        let mut shared = self.shared.lock();
        if closed.number > shared.queued_number {
            shared.queued_number = closed.number;
            shared.closed_bytes += closed.bytes;
            shared.closed.push_back(closed);
            self.wake.notify_one();
        }
    }
}

impl Shared {
    pub(crate) fn is_drained(&self) -> bool {
        self.is_ended && self.closed.is_empty()
    }

    pub(crate) fn progress(&self, now_ms: u64) -> Progress {
        let interval_ms = u64::from(self.destination.policy.interval_s) * 1000;
        let due_ms = (self.delivered_until_ms.max(self.destination.enabled_ms) / interval_ms + 1)
            * interval_ms;
        let backlog_bytes = self.closed_bytes + self.open_bytes;
        Progress {
            delivered_until_ms: self.delivered_until_ms,
            lag_s: if self.is_drained() { 0 } else { now_ms.saturating_sub(due_ms) / 1000 },
            backlog_bytes,
            is_full: backlog_bytes >= self.bound,
            dropped: self.dropped,
            error: if self.spool_error.is_empty() { &self.upload_error } else { &self.spool_error }
                .clone(),
        }
    }
}
