//! The metrics of the supervisor. The jobs' own metrics are in [`twinkeep_pipeline::metrics`].

use metrics::{describe_counter, describe_gauge};

pub(crate) const PANICS_TOTAL: &str = "twinkeep_jobs_panics_total";
pub(crate) const HEARTBEAT_AGE_SECONDS: &str = "twinkeep_jobs_heartbeat_age_seconds";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_counter!(PANICS_TOTAL, "Panics of a background job, which then restarts, by `name`");
    describe_gauge!(
        HEARTBEAT_AGE_SECONDS,
        "Time since a periodic background job last ran, by `name`; 0 for other jobs"
    );
}
