//! The authoritative DNS server for `{instance-id}.cryptoservice.kms.<domain>`. It never recurses,
//! transfers or updates.

mod server;
mod zone;

pub use self::server::{Listeners, TCP_CONNECTIONS_MAX};
pub use self::zone::{Resolver, Transport, Zone};

const RESPONSES_TOTAL: &str = "twinkeep_dns_responses_total";

/// Registers the descriptions of this crate's metrics.
pub fn describe_metrics() {
    metrics::describe_counter!(RESPONSES_TOTAL, "DNS responses, by `code`");
}
