//! Each instance's unfinished writes on this node, so that more are refused while many are overdue.
//!
//! Both a number and an age must be exceeded. A burst that completes quickly is not refused, and
//! neither are the few writes that wait for an election.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use metrics::{Counter, counter};
use parking_lot::Mutex;
use twinkeep_core::id::InstanceId;

use crate::error::CallError;
use crate::limits::{OVERDUE_WRITES_MAX, WRITE_OVERDUE_AFTER};
use crate::metrics::RATE_LIMITED_TOTAL;

pub(crate) struct WriteBacklog {
    table: Mutex<Table>,
    refused: Counter,
}

#[derive(Default)]
struct Table {
    /// When each write began, by its number.
    began: HashMap<InstanceId, BTreeMap<u64, Instant>>,
    last_number: u64,
}

/// A write, which is unfinished until this is dropped.
pub(crate) struct OpenWrite {
    backlog: Arc<WriteBacklog>,
    instance: InstanceId,
    number: u64,
}

impl Default for WriteBacklog {
    fn default() -> Self {
        let refused = counter!(RATE_LIMITED_TOTAL, "limit" => "overdue-writes");
        Self { table: Mutex::default(), refused }
    }
}

impl WriteBacklog {
    /// Admits a write, unless too many of the instance's are overdue.
    pub(crate) fn begin(
        self: &Arc<Self>,
        instance: InstanceId,
        now: Instant,
    ) -> Result<OpenWrite, CallError> {
        let Table { began, last_number } = &mut *self.table.lock();
        let writes = began.entry(instance).or_default();
        let is_overdue = |began: &&Instant| **began + WRITE_OVERDUE_AFTER <= now;
        if writes.values().take_while(is_overdue).nth(OVERDUE_WRITES_MAX - 1).is_some() {
            self.refused.increment(1);
            return Err(CallError::WritesOverdue);
        }
        *last_number += 1;
        writes.insert(*last_number, now);
        Ok(OpenWrite { backlog: Arc::clone(self), instance, number: *last_number })
    }
}

impl Drop for OpenWrite {
    fn drop(&mut self) {
        let began = &mut self.backlog.table.lock().began;
        let Some(writes) = began.get_mut(&self.instance) else { return };
        writes.remove(&self.number);
        if writes.is_empty() {
            began.remove(&self.instance);
        }
    }
}
