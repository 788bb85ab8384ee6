//! Counters per node and per client, and their Prometheus format.

use std::sync::atomic::{AtomicU64, Ordering};

use twinkeep_net::prometheus;

/// A monotonic counter. An increment is one relaxed atomic addition.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counters of one node.
#[derive(Debug, Default)]
pub(crate) struct NodeCounters {
    pub(crate) attempts: Counter,
    pub(crate) retries: Counter,
    pub(crate) hedges: Counter,
    pub(crate) hedges_won: Counter,
    pub(crate) out_hedged: Counter,
    pub(crate) failures: Counter,
    pub(crate) ejections: Counter,
    pub(crate) readmissions: Counter,
    pub(crate) failed_probes: Counter,
    pub(crate) spilled: Counter,
    pub(crate) warming: Counter,
}

/// The counters that belong to no particular node.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) failed_calls: Counter,
    pub(crate) budget_refusals: Counter,
    pub(crate) single_zone_writes: Counter,
}

/// A snapshot of a client's counters since it was built, from
/// [`Client::activity`](crate::Client::activity).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Activity {
    /// Calls that returned any error.
    pub failed_calls: u64,
    /// Retries and hedges that were skipped because the retry budget was empty.
    pub budget_refusals: u64,
    /// Tokens left in the retry budget of cryptographic calls and reads.
    pub budget_left: u64,
    /// Tokens left in the retry budget of writes.
    pub change_budget_left: u64,
    /// The newest cluster incarnation seen; 0 before the first connection.
    pub incarnation: u64,
    /// Failed attempts to read the token file or the certificate again.
    pub reload_failures: u64,
    /// Failed attempts to renew the certificate.
    pub renewal_failures: u64,
    /// Failed attempts to sign in.
    pub login_failures: u64,
    /// Why the last reload, certificate renewal or login failed, if it did. Calls may still work
    /// with the earlier credential, until that expires.
    pub credential_problem: Option<String>,
    /// When the certificate in use becomes valid, in seconds since 1970.
    pub certificate_starts_unix: Option<u64>,
    /// When the certificate in use expires, in seconds since 1970.
    pub certificate_expires_unix: Option<u64>,
    /// The nodes that the client currently knows. A node's counters disappear when it leaves the
    /// cluster.
    pub nodes: Vec<NodeActivity>,
}

/// A client's counters for one node. An attempt is one transmission of a call to one node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeActivity {
    /// The node's `address:port`, as configured or discovered.
    pub address: String,
    /// Its zone, if it is known.
    pub zone: Option<String>,
    /// Whether the node is currently ejected, because of recent failures or its health status.
    pub is_ejected: bool,
    /// Attempts in flight.
    pub open_attempts: u32,
    /// All attempts, including retries and hedges.
    pub attempts: u64,
    /// Attempts sent after an earlier attempt of the call failed.
    pub retries: u64,
    /// Attempts sent while an earlier attempt of the call had no response yet.
    pub hedges: u64,
    /// Hedges that responded first.
    pub hedges_won: u64,
    /// Attempts that lost to a hedge on another node.
    pub out_hedged: u64,
    /// Attempts that failed because of the node: the connection failed or broke, or the node could
    /// not serve. Includes [`Self::out_hedged`].
    pub failures: u64,
    /// Times that the node was ejected.
    pub ejections: u64,
    /// Times that the node was readmitted after an ejection.
    pub readmissions: u64,
    /// Health probes that failed or timed out.
    pub failed_probes: u64,
    /// Calls sent to this node in another zone because the local zone lacked capacity.
    pub spilled_calls: u64,
    /// Calls sent to this node in another zone to keep its connection and caches warm.
    pub warming_calls: u64,
}

/// Name, type, help text and value of a per-node metric.
type NodeMetric = (&'static str, &'static str, &'static str, fn(&NodeActivity) -> u64);
/// Name, type, help text and value of a per-client metric.
type ClientMetric = (&'static str, &'static str, &'static str, fn(&Activity) -> u64);

const CLIENT_METRICS: [ClientMetric; 9] = [
    ("twinkeep_client_failed_calls_total", "counter", "Calls that returned any error", |all| {
        all.failed_calls
    }),
    (
        "twinkeep_client_budget_refusals_total",
        "counter",
        "Retries and hedges skipped because the retry budget was empty",
        |all| all.budget_refusals,
    ),
    (
        "twinkeep_client_budget_attempts",
        "gauge",
        "Tokens left in the retry budget of crypto calls and reads, at most 1,500",
        |all| all.budget_left,
    ),
    (
        "twinkeep_client_change_budget_attempts",
        "gauge",
        "Tokens left in the retry budget of writes, at most 1,500",
        |all| all.change_budget_left,
    ),
    (
        "twinkeep_client_newest_incarnation",
        "gauge",
        "Newest cluster incarnation seen; 0 before the first connection",
        |all| all.incarnation,
    ),
    (
        "twinkeep_client_reload_failures_total",
        "counter",
        "Failed attempts to read the token file or the certificate again",
        |all| all.reload_failures,
    ),
    (
        "twinkeep_client_renewal_failures_total",
        "counter",
        "Failed attempts to renew the certificate",
        |all| all.renewal_failures,
    ),
    ("twinkeep_client_login_failures_total", "counter", "Failed attempts to sign in", |all| {
        all.login_failures
    }),
    (
        "twinkeep_client_credential_is_failing",
        "gauge",
        "1 if the last reload, certificate renewal or login failed",
        |all| u64::from(all.credential_problem.is_some()),
    ),
];

const NODE_METRICS: [NodeMetric; 13] = [
    (
        "twinkeep_client_attempts_total",
        "counter",
        "Attempts sent to the node, including retries and hedges",
        |node| node.attempts,
    ),
    (
        "twinkeep_client_retries_total",
        "counter",
        "Attempts sent after an earlier attempt failed",
        |node| node.retries,
    ),
    (
        "twinkeep_client_hedges_total",
        "counter",
        "Attempts sent while an earlier attempt had no response yet",
        |node| node.hedges,
    ),
    ("twinkeep_client_hedges_won_total", "counter", "Hedges that won", |node| node.hedges_won),
    (
        "twinkeep_client_out_hedged_total",
        "counter",
        "Attempts that lost to a hedge on another node",
        |node| node.out_hedged,
    ),
    (
        "twinkeep_client_failures_total",
        "counter",
        "Attempts that failed because of the node or its connection, or lost to a hedge",
        |node| node.failures,
    ),
    ("twinkeep_client_ejections_total", "counter", "Times the node was ejected", |node| {
        node.ejections
    }),
    (
        "twinkeep_client_readmissions_total",
        "counter",
        "Times the node was readmitted after an ejection",
        |node| node.readmissions,
    ),
    (
        "twinkeep_client_failed_probes_total",
        "counter",
        "Health probes that failed or timed out",
        |node| node.failed_probes,
    ),
    (
        "twinkeep_client_spilled_calls_total",
        "counter",
        "Calls sent to another zone because the local zone lacked capacity",
        |node| node.spilled_calls,
    ),
    (
        "twinkeep_client_warming_calls_total",
        "counter",
        "Calls sent to another zone to keep its connections and caches warm",
        |node| node.warming_calls,
    ),
    ("twinkeep_client_is_ejected", "gauge", "1 while the node is ejected", |node| {
        u64::from(node.is_ejected)
    }),
    ("twinkeep_client_open_attempts", "gauge", "Attempts in flight", |node| {
        u64::from(node.open_attempts)
    }),
];

impl Activity {
    /// Formats the counters in the Prometheus text format, for the application's metrics endpoint.
    ///
    /// Per-node metrics have the labels `peer` (the node's address) and `zone` (empty if unknown).
    /// `docs/reference/clients.md` lists the metrics.
    #[must_use]
    pub fn prometheus(&self) -> String {
        let mut out = String::new();
        for (name, kind, help, value) in CLIENT_METRICS {
            prometheus::family(&mut out, name, kind, help);
            prometheus::sample(&mut out, name, &[], value(self));
        }
        for (name, kind, help, value) in NODE_METRICS {
            prometheus::family(&mut out, name, kind, help);
            for node in &self.nodes {
                let labels =
                    [("peer", &*node.address), ("zone", node.zone.as_deref().unwrap_or(""))];
                prometheus::sample(&mut out, name, &labels, value(node));
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const DOCS: &str = include_str!("../../../docs/reference/clients.md");

    fn described() -> Vec<(&'static str, &'static str, &'static str)> {
        let client = CLIENT_METRICS.iter().map(|(name, kind, help, _)| (*name, *kind, *help));
        client
            .chain(NODE_METRICS.iter().map(|(name, kind, help, _)| (*name, *kind, *help)))
            .collect()
    }

    #[test]
    fn names_are_prefixed_and_unique_and_only_counters_end_in_total() {
        let described = described();
        let names: BTreeSet<_> = described.iter().map(|(name, ..)| *name).collect();
        assert_eq!(names.len(), described.len());
        for (name, kind, _) in described {
            assert!(name.starts_with("twinkeep_client_"), "{name}");
            assert!(name.chars().all(|c| c.is_ascii_lowercase() || c == '_'), "{name}");
            assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
        }
    }

    #[test]
    fn documentation_lists_exactly_these_metrics() {
        let rows: Vec<_> = described()
            .into_iter()
            .map(|(name, kind, help)| format!("| `{name}` | {kind} | {help} |"))
            .collect();
        let documented: Vec<_> =
            DOCS.lines().filter(|line| line.starts_with("| `twinkeep_client_")).collect();
        assert_eq!(documented, rows, "docs/reference/clients.md is to have:\n{}", rows.join("\n"));
    }

    #[test]
    fn output_is_prometheus_text_with_escaped_labels() {
        let node = NodeActivity {
            address: "a\"} 1\nb\\".into(),
            zone: None,
            is_ejected: true,
            open_attempts: 2,
            attempts: 3,
            retries: 0,
            hedges: 0,
            hedges_won: 0,
            out_hedged: 0,
            failures: 0,
            ejections: 1,
            readmissions: 0,
            failed_probes: 0,
            spilled_calls: 0,
            warming_calls: 0,
        };
        let all = Activity {
            failed_calls: 7,
            budget_refusals: 0,
            budget_left: 500,
            change_budget_left: 500,
            incarnation: 1,
            reload_failures: 0,
            renewal_failures: 0,
            login_failures: 0,
            credential_problem: None,
            certificate_starts_unix: None,
            certificate_expires_unix: None,
            nodes: vec![node],
        };
        let text = all.prometheus();
        assert!(text.contains("\ntwinkeep_client_failed_calls_total 7\n"), "{text}");
        let line = r#"twinkeep_client_attempts_total{peer="a\"} 1\nb\\",zone=""} 3"#;
        assert!(text.lines().any(|found| found == line), "{text}");
        assert!(text.lines().all(|line| line.starts_with("# ") || line.starts_with("twinkeep_")));
    }
}
