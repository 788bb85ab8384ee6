//! Starts the threads that run lists, searches and reports.

use std::time::Duration;

use anyhow::Context;
use rustix::time::{ClockId, clock_gettime};
use twinkeep_pipeline::ports::ScanThreads;
use twinkeep_sysmem::time_slice;

/// Caller threads for each scan thread.
const CALLER_THREADS: usize = 4;
/// A scan thread gets a tenth of a core that a caller thread keeps busy (sched(7)). With less, it
/// would hold the locks that it shares with caller threads for longer.
const NICENESS: i32 = 10;

pub(super) fn start(caller_threads: usize) -> anyhow::Result<ScanThreads> {
    ScanThreads::start(caller_threads.div_ceil(CALLER_THREADS), lower_priority, cpu_time)
        .context("cannot start a scan thread")
}

/// A failure affects fairness, not correctness.
fn lower_priority() {
    // On Linux, niceness belongs to the calling thread.
    if let Err(error) = rustix::process::nice(NICENESS) {
        tracing::warn!(%error, "cannot lower the priority of a scan thread");
    }
    if let Err(error) = time_slice::shorten(time_slice::OPERATIONS) {
        tracing::warn!(%error, "cannot set the scheduler time slice of a scan thread");
    }
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
