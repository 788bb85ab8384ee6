//! The log's metrics. The writer thread counts its own work; the rest is read from [`Log::status`]
//! on demand.

use metrics::{
    Histogram, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};

use crate::log::Log;

/// Records on the disk since the log was opened.
pub const RECORDS_TOTAL: &str = "twinkeep_audit_records_total";
/// Bytes on the disk since the log was opened.
pub const BYTES_TOTAL: &str = "twinkeep_audit_bytes_total";
/// Commits since the log was opened.
pub const COMMITS_TOTAL: &str = "twinkeep_audit_commits_total";
/// Times that segments were found deleted or truncated.
pub const LOST_SEGMENTS_TOTAL: &str = "twinkeep_audit_lost_segments_total";
/// Time of one commit.
pub const SYNC_SECONDS: &str = "twinkeep_audit_sync_seconds";
/// Records that are not on the disk yet.
pub const WAITING_RECORDS: &str = "twinkeep_audit_waiting_records";
/// Whether the log takes no records.
pub const IS_OUT: &str = "twinkeep_audit_is_out";
/// Segments that the reserve has room for.
pub const SPARE_SEGMENTS: &str = "twinkeep_audit_spare_segments";
/// Segments that the reserve lacks.
pub const MISSING_SEGMENTS: &str = "twinkeep_audit_missing_segments";
/// Size of all segments.
pub const STORED_BYTES: &str = "twinkeep_audit_stored_bytes";
/// Segments that retention deleted.
pub const PRUNED_SEGMENTS_TOTAL: &str = "twinkeep_audit_pruned_segments_total";

/// Tells the process's recorder what the metrics of this crate mean.
pub fn describe() {
    describe_gauge!(STORED_BYTES, "Size of the node's audit segments, without the reserve");
    describe_counter!(PRUNED_SEGMENTS_TOTAL, "Audit segments deleted by retention");
    describe_counter!(RECORDS_TOTAL, "Audit records written to disk since the log was opened");
    describe_counter!(BYTES_TOTAL, "Bytes written to the audit log since it was opened");
    describe_counter!(COMMITS_TOTAL, "Audit log commits; each commit is one sync");
    describe_counter!(
        LOST_SEGMENTS_TOTAL,
        "Times that audit segments were found deleted or truncated; starts at 1 until earlier \
         gaps are acknowledged"
    );
    describe_histogram!(SYNC_SECONDS, "Latency of an audit log commit, including its sync");
    describe_gauge!(WAITING_RECORDS, "Audit records waiting to be written to disk");
    describe_gauge!(IS_OUT, "1 while the audit log cannot be written and calls are refused");
    describe_gauge!(SPARE_SEGMENTS, "Spare segments in the audit reserve");
    describe_gauge!(
        MISSING_SEGMENTS,
        "Segments missing from the audit reserve because the disk is full"
    );
}

/// Shows how a log stands now.
#[expect(clippy::cast_precision_loss, reason = "a queue and a reserve are no larger than 2^52")]
pub fn sample(log: &Log) {
    let status = log.status();
    gauge!(STORED_BYTES).increment(0.0);
    counter!(PRUNED_SEGMENTS_TOTAL).increment(0);
    counter!(RECORDS_TOTAL).absolute(status.records);
    counter!(BYTES_TOTAL).absolute(status.bytes);
    counter!(COMMITS_TOTAL).absolute(status.commits);
    counter!(LOST_SEGMENTS_TOTAL).absolute(status.segments_lost);
    gauge!(WAITING_RECORDS).set(status.waiting_records as f64);
    gauge!(IS_OUT).set(f64::from(u8::from(status.outage.is_some())));
    gauge!(SPARE_SEGMENTS).set(status.spare_segments as f64);
    gauge!(MISSING_SEGMENTS).set(status.spare_segments_missing as f64);
}

/// Returns the handle that commits are timed with.
pub(crate) fn sync_seconds() -> Histogram {
    histogram!(SYNC_SECONDS)
}
