//! Metrics of requests to key managers' proxies, over all instances of a node.

use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use twinkeep_crypto::Error;

const DOWN_ENDPOINTS: &str = "twinkeep_xks_down_endpoints";
const REQUESTS_TOTAL: &str = "twinkeep_xks_requests_total";
const REQUEST_SECONDS: &str = "twinkeep_xks_request_seconds";

/// Tells the process's recorder what the metrics of this crate mean.
pub fn describe() {
    describe_gauge!(
        DOWN_ENDPOINTS,
        "Proxy endpoints of external instances whose circuit breaker is open"
    );
    describe_counter!(
        REQUESTS_TOTAL,
        "Requests to external key manager proxies, by `outcome`: `ok`, `refused` or `failed`"
    );
    describe_histogram!(REQUEST_SECONDS, "Latency of requests to external key manager proxies");
}

/// Notes how many endpoints are down, and shows the other series from zero.
pub fn sample(down_endpoints: usize) {
    gauge!(DOWN_ENDPOINTS).set(down_endpoints as f64);
    for outcome in ["ok", "refused", "failed"] {
        counter!(REQUESTS_TOTAL, "outcome" => outcome).increment(0);
    }
    drop(histogram!(REQUEST_SECONDS));
}

pub(crate) fn request(error: Option<&Error>, elapsed: Duration) {
    match error.map(crate::failure::of_endpoint) {
        None => counter!(REQUESTS_TOTAL, "outcome" => "ok"),
        Some(None) => counter!(REQUESTS_TOTAL, "outcome" => "refused"),
        Some(Some(_)) => counter!(REQUESTS_TOTAL, "outcome" => "failed"),
    }
    .increment(1);
    histogram!(REQUEST_SECONDS).record(elapsed);
}
