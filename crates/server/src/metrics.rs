//! The node's process metrics, and the registration of all crates' metrics.
//!
//! Counters are updated where the event happens. Other values are sampled on each scrape:
//! [`register_process_sampler`] applies from process start, [`register_node_sampler`] once the node
//! is assembled, and [`register_api_sampler`] once it serves callers. Samplers hold only weak
//! references.

use std::sync::{Arc, Weak};

use metrics::{counter, describe_counter, describe_gauge, gauge};
use twinkeep_audit::Log;
use twinkeep_pki::Credential;

use crate::config::{Config, Role};
use crate::node::assembly::Assembly;
use crate::telemetry::{Disk, Registry, Scrape};

/// Version of the software, as a label.
pub(crate) const BUILD_INFO: &str = "twinkeep_server_build_info";
/// The node's zone and role, as labels.
pub(crate) const NODE_INFO: &str = "twinkeep_server_node_info";
/// When the process started.
pub(crate) const START_TIME_SECONDS: &str = "twinkeep_server_start_time_seconds";
/// Resident memory of the process.
pub(crate) const RESIDENT_BYTES: &str = "twinkeep_server_resident_bytes";
/// CPU time of the process.
pub(crate) const CPU_SECONDS: &str = "twinkeep_server_cpu_seconds";
/// Open file descriptors of the process.
pub(crate) const OPEN_FILES: &str = "twinkeep_server_open_files";
/// Size of the file system that holds the data folder.
pub(crate) const DATA_SIZE_BYTES: &str = "twinkeep_server_data_size_bytes";
/// Free space on the file system that holds the data folder.
pub(crate) const DATA_FREE_BYTES: &str = "twinkeep_server_data_free_bytes";
/// Whether the node is sealed.
pub(crate) const IS_SEALED: &str = "twinkeep_server_is_sealed";
/// Attempts of this node to unseal itself.
pub(crate) const AUTO_UNSEAL_ATTEMPTS_TOTAL: &str = "twinkeep_server_auto_unseal_attempts_total";
/// Requests from peers for the root key.
pub(crate) const ROOT_KEY_REQUESTS_TOTAL: &str = "twinkeep_server_root_key_requests_total";
/// Time until a certificate expires.
pub(crate) const CERTIFICATE_LEFT_SECONDS: &str = "twinkeep_server_certificate_left_seconds";
/// Scrapes of the metrics endpoint.
pub(crate) const SCRAPES_TOTAL: &str = "twinkeep_server_scrapes_total";

/// Registers the help text of all crates' metrics with the recorder.
pub(crate) fn describe_all() {
    twinkeep_pipeline::metrics::describe();
    twinkeep_jobs::metrics::describe();
    twinkeep_audit::metrics::describe();
    twinkeep_delivery::metrics::describe();
    twinkeep_dns::describe_metrics();
    twinkeep_pkcs11::metrics::describe();
    twinkeep_xks::metrics::describe();
    twinkeep_raft::metrics::describe();
    twinkeep_storage::metrics::describe();
    describe();
}

fn describe() {
    describe_gauge!(BUILD_INFO, "Always 1; the `version` label is the software version");
    describe_gauge!(NODE_INFO, "Always 1; the labels are the node's `zone` and `role`");
    describe_gauge!(
        START_TIME_SECONDS,
        "Start time of the process, in seconds since the Unix epoch"
    );
    describe_gauge!(RESIDENT_BYTES, "Resident memory of the process");
    describe_gauge!(CPU_SECONDS, "User and system CPU time of the process");
    describe_gauge!(OPEN_FILES, "Open file descriptors of the process");
    describe_gauge!(DATA_SIZE_BYTES, "Size of the data directory's file system");
    describe_gauge!(
        DATA_FREE_BYTES,
        "Space available to the process on the data directory's file system"
    );
    describe_gauge!(IS_SEALED, "1 while a data node is sealed and refuses key operations");
    describe_gauge!(
        CERTIFICATE_LEFT_SECONDS,
        "Time until a certificate expires, by `certificate`: `node` (presented to peers) or \
         `endpoint` (presented to callers); negative once expired"
    );
    describe_counter!(
        AUTO_UNSEAL_ATTEMPTS_TOTAL,
        "Auto-unseal attempts of this node, by `method` (`credential`, `peers`) and `outcome` \
         (`ok`, `failed`)"
    );
    describe_counter!(
        ROOT_KEY_REQUESTS_TOTAL,
        "Requests from peers for the current or the staged root key, by `outcome`: `released`, \
         `denied` or `unavailable`"
    );
    describe_counter!(SCRAPES_TOTAL, "Scrapes of the metrics endpoint, including the current one");
}

/// Samples the process and its disk on each scrape.
pub(crate) fn register_process_sampler(scrape: &Scrape, config: &Config) {
    let disk = Disk(config.node.data_dir.clone());
    let scrapes = counter!(SCRAPES_TOTAL);
    let zone = config.node.zone.clone();
    let role = match config.node.role {
        Role::Data => "data",
        Role::Witness => "witness",
    };
    scrape.sample_with(move || {
        scrapes.increment(1);
        gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
        gauge!(NODE_INFO, "zone" => zone.clone(), "role" => role).set(1.0);
        for (name, value) in process_gauges() {
            gauge!(name).set(value);
        }
        if let Some((size, free)) = disk.size_and_free() {
            gauge!(DATA_SIZE_BYTES).set(float(size));
            gauge!(DATA_FREE_BYTES).set(float(free));
        }
    });
}

/// Returns the process's resource usage, omitting what cannot be read.
fn process_gauges() -> impl Iterator<Item = (&'static str, f64)> {
    let process = metrics_process::collector::collect();
    let gauges = [
        (START_TIME_SECONDS, process.start_time_seconds.map(float)),
        (RESIDENT_BYTES, process.resident_memory_bytes.map(float)),
        (CPU_SECONDS, process.cpu_seconds_total),
        (OPEN_FILES, process.open_fds.map(float)),
    ];
    gauges.into_iter().filter_map(|(name, value)| Some((name, value?)))
}

/// Samples Raft, the databases, the node certificate and the seal status on each scrape.
pub(crate) fn register_node_sampler(scrape: &Scrape, assembly: &Arc<Assembly>, role: Role) {
    let assembly = Arc::downgrade(assembly);
    scrape.sample_with(move || {
        let Some(assembly) = assembly.upgrade() else { return };
        twinkeep_raft::metrics::sample(assembly.node(), assembly.control.queue());
        if let (Some(log), Some(snapshots)) = (assembly.log.upgrade(), assembly.snapshots.upgrade())
        {
            twinkeep_storage::metrics::sample(&log, &assembly.state, &snapshots);
        }
        if role == Role::Data {
            gauge!(IS_SEALED).set(f64::from(u8::from(assembly.unsealer.is_sealed())));
        }
        assembly.jobs.sample();
        sample_certificate("node", &assembly, &assembly.credential);
    });
}

/// Samples the audit log and the endpoint certificate on each scrape.
pub(crate) fn register_api_sampler(
    scrape: &Scrape,
    assembly: &Arc<Assembly>,
    audit: &Arc<Log>,
    endpoint: &Arc<Credential>,
) {
    // Registered at zero, so that an alert sees the first failure as an increase.
    for outcome in ["released", "denied", "unavailable"] {
        counter!(ROOT_KEY_REQUESTS_TOTAL, "outcome" => outcome).increment(0);
    }
    for method in ["credential", "peers"] {
        for outcome in ["ok", "failed"] {
            counter!(AUTO_UNSEAL_ATTEMPTS_TOTAL, "method" => method, "outcome" => outcome)
                .increment(0);
        }
    }
    let assembly = Arc::downgrade(assembly);
    let (audit, endpoint): (Weak<Log>, _) = (Arc::downgrade(audit), Arc::downgrade(endpoint));
    scrape.sample_with(move || {
        if let Some(audit) = audit.upgrade() {
            twinkeep_audit::metrics::sample(&audit);
        }
        if let (Some(assembly), Some(endpoint)) = (assembly.upgrade(), endpoint.upgrade()) {
            sample_certificate("endpoint", &assembly, &endpoint);
        }
    });
}

/// Samples the progress of audit delivery on each scrape.
pub(crate) fn register_delivery_sampler(
    scrape: &Scrape,
    delivery: &Arc<twinkeep_delivery::Delivery>,
) {
    let delivery = Arc::downgrade(delivery);
    scrape.sample_with(move || {
        delivery.upgrade().iter().for_each(|delivery| twinkeep_delivery::metrics::sample(delivery))
    });
}

fn sample_certificate(of: &'static str, assembly: &Assembly, credential: &Credential) {
    let expires = float(credential.facts().not_after_unix);
    let left = expires - float(assembly.clock.unix_ms() / 1000);
    gauge!(CERTIFICATE_LEFT_SECONDS, "certificate" => of).set(left);
}

#[expect(clippy::cast_precision_loss, reason = "a gauge is a float; beyond 2^52 it rounds")]
fn float(value: u64) -> f64 {
    value as f64
}

/// Returns the Markdown table of all metrics, for docs/reference/telemetry.md.
pub(crate) fn table() -> String {
    let registry = Registry::default();
    metrics::with_local_recorder(&registry, describe_all);
    let mut out = String::from("| metric | type | description |\n|---|---|---|\n");
    for (name, description) in registry.described() {
        out += &format!("| `{name}` | {} | {} |\n", description.kind.name(), description.help);
    }
    out
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    const DOCS: &str = include_str!("../../../docs/reference/telemetry.md");
    const CRATES: [&str; 9] =
        ["api", "audit", "dns", "jobs", "pkcs11", "raft", "server", "storage", "xks"];
    /// The allowed last words of a metric name: its unit, or the thing that it counts.
    const UNITS: [&str; 32] = [
        "credentials",
        "dependencies",
        "instances",
        "secrets",
        "ratio",
        "endpoints",
        "objects",
        "total",
        "seconds",
        "bytes",
        "items",
        "entries",
        "operations",
        "messages",
        "streams",
        "records",
        "requests",
        "segments",
        "changes",
        "snapshots",
        "proposals",
        "nodes",
        "files",
        "index",
        "term",
        "info",
        "leader",
        "out",
        "sealed",
        "held",
        "staged",
        "sync",
    ];

    fn described() -> Registry {
        let registry = Registry::default();
        metrics::with_local_recorder(&registry, describe_all);
        registry
    }

    #[test]
    fn process_gauges_are_in_the_units_of_their_names() {
        let gauges: BTreeMap<_, _> = process_gauges().collect();
        for (name, plausible) in [
            (START_TIME_SECONDS, 1e9..1e10),
            (RESIDENT_BYTES, 1e6..1e11),
            (CPU_SECONDS, 0.0..1e4),
            (OPEN_FILES, 3.0..1e4),
        ] {
            assert!(plausible.contains(&gauges[name]), "{name}: {gauges:?}");
        }
    }

    #[test]
    fn every_name_has_crate_noun_and_unit() {
        for (name, description) in described().described() {
            let words: Vec<_> = name.split('_').collect();
            assert_eq!(words[0], "twinkeep", "{name}");
            assert!(CRATES.contains(&words[1]) && words.len() >= 3, "{name}");
            let unit = words[words.len() - 1];
            let is_flag = words.contains(&"is");
            assert!(is_flag || UNITS.contains(&unit), "{name} ends with no unit");
            let lower = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
            assert!(name.chars().all(lower) && !name.contains("__"), "{name}");
            let counts = description.kind.name() == "counter";
            assert_eq!(unit == "total", counts, "{name}: counters, and only they, are totals");
            assert!(description.help.starts_with(char::is_alphanumeric), "{name}");
        }
    }

    /// A name used by two crates would be described twice and exported once.
    #[test]
    fn no_two_crates_share_a_name() {
        let mut names = BTreeSet::new();
        let describes: [fn(); 10] = [
            twinkeep_xks::metrics::describe,
            twinkeep_delivery::metrics::describe,
            twinkeep_dns::describe_metrics,
            twinkeep_pipeline::metrics::describe,
            twinkeep_jobs::metrics::describe,
            twinkeep_audit::metrics::describe,
            twinkeep_pkcs11::metrics::describe,
            twinkeep_raft::metrics::describe,
            twinkeep_storage::metrics::describe,
            describe,
        ];
        for describe in describes {
            let registry = Registry::default();
            metrics::with_local_recorder(&registry, describe);
            for name in registry.described().into_keys() {
                assert!(names.insert(name.clone()), "{name} is defined twice");
            }
        }
        assert_eq!(names, described().described().into_keys().collect());
    }

    #[test]
    fn documentation_has_the_table_of_all_metrics() {
        let shown = DOCS.lines().filter(|line| line.starts_with("| `twinkeep_"));
        let shown: Vec<_> = shown.collect();
        let table = table();
        let expected: Vec<_> = table.lines().skip(2).collect();
        assert_eq!(shown, expected, "put what `twinkeepd metrics-table` prints into the page");
    }
}
