//! The metrics of the databases. `database` is `log` or `state`.
//!
//! The writer thread records its metrics as it runs; sizes are sampled on each scrape.

use metrics::{
    Histogram, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};

use crate::{LogDb, SnapshotStore, StateDb};

/// Time of one write and sync of the Raft log.
pub const LOG_SYNC_SECONDS: &str = "twinkeep_storage_log_sync_seconds";
/// Changes that shared a sync of the Raft log.
pub const LOG_BATCH_CHANGES: &str = "twinkeep_storage_log_batch_changes";
/// Bytes of a database's table files.
pub const DISK_BYTES: &str = "twinkeep_storage_disk_bytes";
/// Bytes of a database's memtables.
pub const MEMTABLE_BYTES: &str = "twinkeep_storage_memtable_bytes";
/// Bytes of the block cache that the databases share.
pub const BLOCK_CACHE_BYTES: &str = "twinkeep_storage_block_cache_bytes";
/// Snapshots on this disk.
pub const KEPT_SNAPSHOTS: &str = "twinkeep_storage_kept_snapshots";
/// Bytes of the newest snapshot.
pub const SNAPSHOT_BYTES: &str = "twinkeep_storage_snapshot_bytes";
/// Bytes of the files that were rewritten to remove deleted keys and secrets.
pub const ERASURE_REWRITTEN_BYTES_TOTAL: &str = "twinkeep_storage_erasure_rewritten_bytes_total";

/// Registers the help text of this crate's metrics with the recorder.
pub fn describe() {
    describe_histogram!(LOG_SYNC_SECONDS, "Latency of one write and sync of the Raft log");
    describe_histogram!(LOG_BATCH_CHANGES, "Number of changes per sync of the Raft log");
    describe_gauge!(DISK_BYTES, "Size of a database's SST files, by `database`");
    describe_gauge!(MEMTABLE_BYTES, "Size of a database's memtables, by `database`");
    describe_gauge!(BLOCK_CACHE_BYTES, "Memory used by the block cache, which the databases share");
    describe_gauge!(KEPT_SNAPSHOTS, "Snapshots retained on the node's disk");
    describe_gauge!(SNAPSHOT_BYTES, "Size of the newest snapshot; absent if there is none");
    describe_counter!(
        ERASURE_REWRITTEN_BYTES_TOTAL,
        "Size of the files that were rewritten to remove deleted keys and secrets, by `database`"
    );
}

/// Counts the bytes that an erasure wrote to a database's files.
pub(crate) fn erasure_rewrote(database: &'static str, bytes: u64) {
    counter!(ERASURE_REWRITTEN_BYTES_TOTAL, "database" => database).increment(bytes);
}

/// A database's disk and memory usage, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Its table files.
    pub disk_bytes: u64,
    /// Its memtables.
    pub memtable_bytes: u64,
    /// The block cache, which all databases of the process share.
    pub block_cache_bytes: u64,
}

/// Sets the size gauges to their current values.
pub fn sample(log: &LogDb, state: &StateDb, snapshots: &SnapshotStore) {
    for (database, usage) in [("log", log.usage()), ("state", state.usage())] {
        set_gauge(gauge!(DISK_BYTES, "database" => database), usage.disk_bytes);
        set_gauge(gauge!(MEMTABLE_BYTES, "database" => database), usage.memtable_bytes);
        set_gauge(gauge!(BLOCK_CACHE_BYTES), usage.block_cache_bytes);
        // Registered at zero, so that the first erasure shows as an increase.
        erasure_rewrote(database, 0);
    }
    let kept = snapshots.kept();
    set_gauge(gauge!(KEPT_SNAPSHOTS), kept.len() as u64);
    if let Some(newest) = kept.last() {
        set_gauge(gauge!(SNAPSHOT_BYTES), newest.manifest().bytes());
    }
}

#[expect(clippy::cast_precision_loss, reason = "a gauge is a float; beyond 8 PiB it rounds")]
#[expect(clippy::needless_pass_by_value, reason = "the handle is created for this call")]
fn set_gauge(gauge: metrics::Gauge, value: u64) {
    gauge.set(value as f64);
}

/// The metric handles of the log writer.
pub(crate) struct LogMetrics {
    pub(crate) sync: Histogram,
    pub(crate) changes: Histogram,
}

impl Default for LogMetrics {
    fn default() -> Self {
        Self { sync: histogram!(LOG_SYNC_SECONDS), changes: histogram!(LOG_BATCH_CHANGES) }
    }
}
