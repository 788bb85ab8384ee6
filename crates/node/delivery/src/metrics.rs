//! Metrics of delivery. They show the worst destination; `twinkeep audit status` names each.

use metrics::{counter, describe_counter, describe_gauge, gauge};

use crate::Delivery;

const LAG_SECONDS: &str = "twinkeep_audit_delivery_lag_seconds";
const BACKLOG_BYTES: &str = "twinkeep_audit_backlog_bytes";
const BACKLOG_MAX_RATIO: &str = "twinkeep_audit_backlog_max_ratio";
pub(crate) const DELIVERED_RECORDS_TOTAL: &str = "twinkeep_audit_delivered_records_total";
pub(crate) const DROPPED_RECORDS_TOTAL: &str = "twinkeep_audit_dropped_records_total";
pub(crate) const DELIVERY_FAILURES_TOTAL: &str = "twinkeep_audit_delivery_failures_total";

/// Tells the process's recorder what the metrics of this crate mean.
pub fn describe() {
    describe_gauge!(
        LAG_SECONDS,
        "Longest time by which a delivery period of any audit destination is overdue"
    );
    describe_gauge!(
        BACKLOG_BYTES,
        "Compressed size of the node's undelivered audit records, across all destinations"
    );
    describe_gauge!(
        BACKLOG_MAX_RATIO,
        "Size of the fullest audit backlog as a fraction of its limit"
    );
    describe_counter!(
        DELIVERED_RECORDS_TOTAL,
        "Audit records delivered to buckets, counted once per destination"
    );
    describe_counter!(
        DROPPED_RECORDS_TOTAL,
        "Audit records not delivered to a destination because its backlog was full"
    );
    describe_counter!(DELIVERY_FAILURES_TOTAL, "Failed uploads to audit buckets");
}

/// Shows the current state.
pub fn sample(delivery: &Delivery) {
    let (mut lag_s, mut bytes, mut ratio) = (0, 0, 0.0_f64);
    for slot in delivery.slots.lock().values() {
        let shared = slot.shared.lock();
        let progress = shared.progress(delivery.clock.unix_ms());
        lag_s = lag_s.max(progress.lag_s);
        bytes += progress.backlog_bytes;
        ratio = ratio.max(progress.backlog_bytes as f64 / shared.bound.max(1) as f64);
    }
    gauge!(LAG_SECONDS).set(lag_s as f64);
    gauge!(BACKLOG_BYTES).set(bytes as f64);
    gauge!(BACKLOG_MAX_RATIO).set(ratio);
    for name in [DELIVERED_RECORDS_TOTAL, DROPPED_RECORDS_TOTAL, DELIVERY_FAILURES_TOTAL] {
        counter!(name).increment(0);
    }
}
