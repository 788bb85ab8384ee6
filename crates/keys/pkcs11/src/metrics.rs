//! The metrics of HSM connections, over all instances of a node.

use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

use crate::fault::Kind;

/// Endpoints of connected instances that do not serve.
pub const DOWN_ENDPOINTS: &str = "twinkeep_pkcs11_down_endpoints";
/// Instances that are disconnected because their password was refused.
pub const REFUSED_INSTANCES: &str = "twinkeep_pkcs11_refused_instances";
/// Agents that were started.
pub const AGENT_STARTS_TOTAL: &str = "twinkeep_pkcs11_agent_starts_total";
/// Jobs that an agent did not do, by `outcome`.
pub const FAULTS_TOTAL: &str = "twinkeep_pkcs11_faults_total";
/// Time of a deep probe that passed.
pub const PROBE_SECONDS: &str = "twinkeep_pkcs11_probe_seconds";

/// Tells the process's recorder what the metrics of this crate mean.
pub fn describe() {
    describe_gauge!(DOWN_ENDPOINTS, "Unavailable HSM endpoints of connected instances");
    describe_gauge!(
        REFUSED_INSTANCES,
        "Instances that are disconnected because their HSM rejected the stored password"
    );
    describe_counter!(AGENT_STARTS_TOTAL, "HSM agent processes started");
    describe_counter!(FAULTS_TOTAL, "Failed HSM agent jobs, by `outcome`");
    describe_histogram!(PROBE_SECONDS, "Latency of successful deep HSM health probes");
}

/// Shows the series from zero on, so that an alert sees the first event as an increase.
pub fn begin() {
    counter!(AGENT_STARTS_TOTAL).increment(0);
    for kind in [Kind::NotFound, Kind::SessionBusy, Kind::Credential] {
        counter!(FAULTS_TOTAL, "outcome" => kind.label()).increment(0);
    }
    drop(histogram!(PROBE_SECONDS));
}

/// Notes how many endpoints do not serve.
pub fn down_endpoints(count: usize) {
    gauge!(DOWN_ENDPOINTS).set(count as f64);
}

/// Notes how many instances are disconnected because their password was refused.
pub fn refused_instances(count: usize) {
    gauge!(REFUSED_INSTANCES).set(count as f64);
}

pub(crate) fn agent_started() {
    counter!(AGENT_STARTS_TOTAL).increment(1);
}

pub(crate) fn fault(kind: Kind) {
    counter!(FAULTS_TOTAL, "outcome" => kind.label()).increment(1);
}

pub(crate) fn probed(latency: Duration) {
    histogram!(PROBE_SECONDS).record(latency);
}
