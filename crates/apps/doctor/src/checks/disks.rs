//! Findings about the speed and the free space of a node's disk.

use super::{Finding, Machine, NodeReport, Remedy, warning};

/// The minimum number of sync samples for a meaningful p99.
const P99_SAMPLES_MIN: u64 = 100;

/// A disk with less free space, in percent, is reported. Matches the alert `disk-fills`.
const FREE_PERCENT_MIN: u64 = 10;

/// Judges a disk by the timers of any node: the heartbeat interval is the same on all.
pub(super) fn disk_findings(id: u64, machine: &Machine, timers: &NodeReport) -> Vec<Finding> {
    let mut found = Vec::new();
    let sync_max_us = 2 * timers.heartbeat_ms * 1000;
    if machine.log_syncs >= P99_SAMPLES_MIN && machine.log_sync_p99_us > sync_max_us {
        let (p99, max) = (machine.log_sync_p99_us / 1000, sync_max_us / 1000);
        let text = format!(
            "the disk of node {id} is slow, which delays writes: p99 log sync latency is {p99} ms \
             or more, over the limit of {max} ms"
        );
        found.push(
            warning(
                "slow-disk",
                text,
                Remedy::from("put the Raft log on a dedicated disk")
                    .see("runbook.md", "log-sync-slow"),
            )
            .with_node(id),
        );
    }
    let (size, free) = machine.disk;
    if size > 0 && free < size / 100 * FREE_PERCENT_MIN {
        let text = format!(
            "the disk of node {id} is filling up: {} of {} MiB are free",
            free >> 20,
            size >> 20
        );
        found.push(
            warning("disk-fills", text, Remedy::page("runbook.md", "disk-fills")).with_node(id),
        );
    }
    found
}
