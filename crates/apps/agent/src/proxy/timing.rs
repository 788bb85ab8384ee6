//! How long a request may take. A write's outcome must reach the caller before its usual timeout.

use std::time::Duration;

use http::HeaderMap;

use super::classify::{Api, Class};

/// No attempt starts later, so that Alibaba's SDKs get the error within their timeout of 10 s.
pub(super) const RETRY_FOR: Duration = Duration::from_secs(5);
/// The nodes' longest deadline. Pings end an attempt on a silent node long before.
pub(super) const DEADLINE: Duration = Duration::from_secs(60);
/// The time for a write on a node without a leader, which suffices for a request that needs none.
pub(super) const WITHOUT_LEADER: Duration = Duration::from_secs(1);

/// Alibaba's SDKs wait for 10 s.
const ALIBABA: Duration = Duration::from_secs(9);
/// AWS's SDKs wait for 30 s or more. A node gives each RPC 10 s.
const AWS: Duration = Duration::from_secs(15);
/// hvac waits for 30 s.
const VAULT: Duration = Duration::from_secs(28);
const JSON_DEFAULT: Duration = Duration::from_secs(10);
const RESPONSE_TIME: Duration = Duration::from_millis(500);
/// A node without a freshness lease has already had no leader for longer than an election takes.
const LEADER_WAIT: Duration = Duration::from_secs(4);
/// AWS's SDKs repeat a request up to five times, which multiplies the wait.
const AWS_LEADER_WAIT: Duration = Duration::from_secs(1);

/// Times since the agent started to route a request.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    /// Until then, a write skips the nodes that have no leader.
    pub(super) leader_wait: Duration,
    /// When the node must give up on a write.
    pub(super) write_limit: Duration,
}

impl Timing {
    pub(super) fn of(api: Api, headers: &HeaderMap) -> Self {
        let write_limit = match api {
            Api::AlibabaOpen | Api::AlibabaInstance => ALIBABA,
            Api::Aws => AWS,
            Api::Vault => VAULT,
            Api::Json => headers
                .get("x-twinkeep-timeout-ms")
                .and_then(|value| value.to_str().ok()?.parse().ok())
                .map_or(JSON_DEFAULT, Duration::from_millis)
                .min(DEADLINE),
        };
        let leader_wait = if api == Api::Aws { AWS_LEADER_WAIT } else { LEADER_WAIT };
        Self { leader_wait: leader_wait.min(write_limit / 2), write_limit }
    }

    /// Returns when the agent stops waiting. That is well after [`RETRY_FOR`], because a write that
    /// was still connecting would count as unknown.
    pub(super) fn deadline(self, class: Class) -> Duration {
        match class {
            Class::Write => self.write_limit.max(ALIBABA) + RESPONSE_TIME,
            _ => DEADLINE,
        }
    }
}
