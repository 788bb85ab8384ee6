//! The scans that callers are running on this node, and the processor time that they have used.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use metrics::{Histogram, histogram};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use twinkeep_core::name::CallerName;

use super::rate_limiter::Usage;
use super::tenant::Tenant;
use crate::limits::{CALLER_SCANS_MAX, TENANT_SCANS_MAX};
use crate::metrics::{SCAN_SLICE_SECONDS, SCAN_WAIT_SECONDS};
use crate::ports::ScanThreads;

/// Queues that are remembered before the unused ones are forgotten.
const QUEUES_KEPT: usize = 4096;

/// Whose scans of one RPC wait in a queue.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Scanner {
    Caller(CallerName),
    Tenant(Tenant),
}

/// Each RPC, by its index, has its own queues, so that a flood of ListKeys under an admin's name
/// does not delay that admin's ListCredentials.
type ScanQueue = (Scanner, usize);

pub(crate) struct Scans {
    pub threads: Option<Arc<ScanThreads>>,
    pub of_callers: Usage<CallerName>,
    pub of_tenants: Usage<Tenant>,
    pub slices: Histogram,
    pub waits: Histogram,
    permits: Mutex<HashMap<ScanQueue, Weak<Semaphore>>>,
}

impl Scans {
    pub(super) fn new(threads: Option<Arc<ScanThreads>>) -> Self {
        Self {
            threads,
            of_callers: Usage::default(),
            of_tenants: Usage::default(),
            slices: histogram!(SCAN_SLICE_SECONDS),
            waits: histogram!(SCAN_WAIT_SECONDS),
            permits: Mutex::default(),
        }
    }

    /// Returns the permits of a queue. They limit the pages that are being built.
    pub(crate) fn permits(&self, queue: ScanQueue) -> Arc<Semaphore> {
        let mut all = self.permits.lock();
        if let Some(permits) = all.get(&queue).and_then(Weak::upgrade) {
            return permits;
        }
        if all.len() >= QUEUES_KEPT {
            all.retain(|_, permits| permits.strong_count() > 0);
        }
        let permits = Arc::new(Semaphore::new(match queue.0 {
            Scanner::Caller(_) => CALLER_SCANS_MAX,
            Scanner::Tenant(_) => TENANT_SCANS_MAX,
        }));
        all.insert(queue, Arc::downgrade(&permits));
        permits
    }
}
