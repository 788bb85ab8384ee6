//! RocksDB options, set wherever the defaults do not guarantee durability or bounded memory.

use std::sync::LazyLock;

use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, DBRecoveryMode, InfoLogger, LogLevel,
    LruCacheOptions, Options, properties,
};
use twinkeep_core::state::Table;

use crate::engine::Family;
use crate::metrics::Usage;

/// The tables that hold key material and secrets. The cluster table has the values of secrets and
/// the wrapping keys of imports.
pub(crate) const SCRUBBED_TABLES: [Table; 2] = [Table::Sealed, Table::Cluster];
/// Bytes of a file, and of the first level, of a scrubbed table.
const SCRUBBED_FILE_BYTES: u64 = 1 << 20;
/// Size of the state's MANIFEST from which RocksDB may replace it. Every snapshot copies it.
const STATE_MANIFEST_BYTES: usize = 256 << 10;

/// Bytes of one memtable. Reaching it starts a flush and a new WAL.
const WRITE_BUFFER_BYTES: usize = 16 << 20;
/// Bytes of all WALs of a database. Bounds what a restart replays and what the check at start
/// reads.
const WAL_BYTES_MAX: u64 = 64 << 20;
/// Bytes of the memtables of all tables of the state together.
const STATE_WRITE_BUFFERS_BYTES: usize = 48 << 20;
/// The kernel starts writing a file back each time this many bytes have been written to it.
const BYTES_PER_SYNC: u64 = 1 << 20;
/// Files that the state keeps open; the index of an open file is in memory.
const STATE_OPEN_FILES_MAX: i32 = 256;
/// Bytes of the block cache that all databases of the process share.
const BLOCK_CACHE_BYTES: usize = 64 << 20;
/// Four shards of 16 MiB. A block larger than its shard is read from disk on every lookup, and the
/// default shards of 1 MiB are smaller than the Bloom filter of a file with a million rows.
const BLOCK_CACHE_SHARD_BITS: i32 = 2;

static BLOCK_CACHE: LazyLock<Cache> = LazyLock::new(|| {
    let mut options = LruCacheOptions::default();
    options.set_capacity(BLOCK_CACHE_BYTES);
    options.set_num_shard_bits(BLOCK_CACHE_SHARD_BITS);
    Cache::new_lru_cache_opts(&options)
});

/// Returns the options that both databases share.
pub(crate) fn common() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);

    // Replays up to the first bad record. AbsoluteConsistency would reject the torn tail that every
    // power cut leaves; the other modes leave holes. `log::check` examines what was dropped.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_paranoid_checks(true);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_atomic_flush(true);
    // A recycled WAL holds valid records from its previous use past its end.
    options.set_recycle_log_file_num(0);
    options.set_max_total_wal_size(WAL_BYTES_MAX);

    // A mapped page that fails to read is a SIGBUS, not an error.
    options.set_allow_mmap_reads(false);
    options.set_allow_mmap_writes(false);

    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_max_write_buffer_number(3);
    options.set_max_background_jobs(2);
    // Dirty pages that accumulate in the page cache are written at the next sync of any file, and
    // that sync waits for all of them. This would delay log entries and the audit log, and so every
    // call.
    options.set_bytes_per_sync(BYTES_PER_SYNC);
    options.set_block_based_table_factory(&block_options());
    options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Warn, forward_log));
    options
}

fn block_options() -> BlockBasedOptions {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&BLOCK_CACHE);
    // Counts index and filter blocks as cache, so that memory does not grow with the database.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_bloom_filter(10.0, false);
    blocks
}

/// Returns the options of the state: many tables that share one budget of memory.
pub(crate) fn state() -> Options {
    let mut options = common();
    options.set_db_write_buffer_size(STATE_WRITE_BUFFERS_BYTES);
    // The state's commits are not synced, unlike the log's, so start their write-back early.
    options.set_wal_bytes_per_sync(BYTES_PER_SYNC);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_max_open_files(STATE_OPEN_FILES_MAX);
    options.set_max_manifest_file_size(STATE_MANIFEST_BYTES);
    options
}

/// Returns the options of one column family of the state.
///
/// A scrubbed table is laid out so that a tombstone reaches its value by rewriting a few small
/// files (ADR 57). With the defaults, that would rewrite the whole table.
pub(crate) fn state_family(family: Family) -> Options {
    let mut options = state();
    if SCRUBBED_TABLES.iter().any(|table| table.name() == family) {
        // A flushed file spans nearly all keys, so it is merged with the whole first level.
        options.set_max_bytes_for_level_base(SCRUBBED_FILE_BYTES);
        // Few levels: two up to 64 MiB, three up to 4 GiB.
        options.set_max_bytes_for_level_multiplier(64.0);
        options.set_target_file_size_base(SCRUBBED_FILE_BYTES);
        // From the third level on, files grow, which limits their number.
        options.set_target_file_size_multiplier(4);
        // Also ends a file once it overlaps this much of the next level.
        options.set_max_compaction_bytes(2 * SCRUBBED_FILE_BYTES);
    }
    options
}

/// Returns the usage of the given column families. A property that cannot be read counts as zero.
pub(crate) fn usage(db: &DB, families: &[&str]) -> Usage {
    let sum = |property: &properties::PropName| {
        let of = |family: &&str| {
            let family = db.cf_handle(family)?;
            db.property_int_value_cf(family, property).ok().flatten()
        };
        families.iter().filter_map(of).sum()
    };
    Usage {
        disk_bytes: sum(properties::TOTAL_SST_FILES_SIZE),
        memtable_bytes: sum(properties::CUR_SIZE_ALL_MEM_TABLES),
        block_cache_bytes: BLOCK_CACHE.get_usage() as u64,
    }
}

/// Forwards RocksDB's log lines to `tracing`. LOG files next to the data would not be read in time.
fn forward_log(level: LogLevel, message: &str) {
    match level {
        LogLevel::Error | LogLevel::Fatal => tracing::error!(message, "rocksdb"),
        LogLevel::Warn => tracing::warn!(message, "rocksdb"),
        _ => tracing::debug!(message, "rocksdb"),
    }
}

#[cfg(test)]
mod tests {
    use rocksdb::SstFileWriter;
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

    use super::*;

    #[test]
    fn repeated_lookup_in_a_file_of_a_million_rows_reads_nothing_from_disk() {
        let folder = tempfile::tempdir().unwrap();
        let (options, file) = (state(), folder.path().join("rows.sst"));
        let mut writer = SstFileWriter::create(&options);
        writer.open(&file).unwrap();
        for row in 0..1_000_000_u32 {
            writer.put(row.to_be_bytes(), b"value").unwrap();
        }
        writer.finish().unwrap();
        let db = DB::open(&options, folder.path().join("db")).unwrap();
        db.ingest_external_file(vec![file]).unwrap();

        set_perf_stats(PerfStatsLevel::EnableCount);
        let bytes_read = || {
            let mut counters = PerfContext::default();
            counters.reset();
            assert_eq!(db.get(500_000_u32.to_be_bytes()).unwrap().unwrap(), b"value");
            counters.metric(PerfMetric::BlockReadByte)
        };
        assert!(bytes_read() > 0);
        assert_eq!(bytes_read(), 0);
    }
}
