//! The settings of a development cluster.

use serde::{Deserialize, Serialize};
use twinkeep_cli_base::ui::duration;
use twinkeep_core::arn::Region;
use twinkeep_core::timing::TimingProfile;

use super::ports::{PORTS, ReservedPorts, free_ports};
use super::topology::Topology;

/// The settings of a new cluster, which are saved with it.
#[derive(Debug, Clone, clap::Args, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Settings {
    /// Topology of a new cluster: voters in zone a, voters in zone b, and 1 for a witness at a
    /// third site, such as 2+2+1, 1+1+1 or 3+3+1. Two unequal numbers, such as 2+1, create a
    /// two-site cluster: losing the zone with more voters then stops writes until an operator
    /// recovers the cluster. 1 and 3 create a cluster in one zone. Default: 2+2+1.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) topology: Option<Topology>,
    /// Key backend of the first instance. `hsm` prepares SoftHSM and adds a hardware instance if
    /// the cluster has none. `external` adds an external instance, with the cluster's own XKS proxy
    /// as its key manager.
    #[arg(long, value_enum, default_value_t)]
    #[serde(skip)]
    pub(crate) backend: Backend,
    /// Log entries between snapshots. New clusters only.
    #[arg(long, default_value_t = Settings::default().snapshot_every)]
    pub(super) snapshot_every: u64,
    /// Node log filter, as in `log.filter`. New clusters only.
    #[arg(long)]
    pub(super) log_filter: Option<String>,
    /// Trace collector, as in `tracing.otlp-endpoint`; every call is traced. New clusters only.
    #[arg(long)]
    pub(super) otlp_endpoint: Option<String>,
    /// Freshness lease, as in `init`. New clusters only.
    #[arg(long = "freshness-lease", value_name = "DURATION")]
    #[arg(default_value = "5s", value_parser = duration::millis(0..=u32::MAX))]
    #[serde(default)]
    pub(super) freshness_lease_ms: u32,
    /// Timing profile, as in `init`. New clusters only.
    #[arg(long, value_parser = TimingProfile::ALL.map(TimingProfile::name))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) timing_profile: Option<String>,
    /// Lifetime of the CAs, as in `init`. New clusters only.
    #[arg(long = "ca-ttl", value_name = "DURATION")]
    #[arg(value_parser = twinkeep_cli_base::service::init::ca_lifetime_days)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) ca_lifetime_days: Option<u32>,
    /// The AWS region of the first instance. Default: us-east-1. New clusters only.
    #[arg(long, value_name = "REGION")]
    #[arg(value_parser = |text: &str| text.parse::<Region>().map(|region| region.to_string()))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) aws_region: Option<String>,
    /// A host name for the nodes' certificates besides `localhost`, such as a container's name.
    /// Can be repeated. New clusters only.
    #[arg(long = "dns-name", value_name = "NAME", value_parser = dns_name)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) dns_names: Vec<String>,
    /// Cluster version, as in `init`. New clusters only.
    #[arg(long, hide = true, default_value_t = 0)]
    #[serde(default)]
    pub(super) cluster_version: u32,
    /// How long a preferred zone must be stable before leadership moves back, as in
    /// `leadership.fail-back-after`. New clusters only.
    #[arg(long = "fail-back-after", value_name = "DURATION")]
    #[arg(default_value = "30s", value_parser = duration::millis(0..=u32::MAX))]
    #[serde(default = "fail_back_after_ms")]
    pub(super) fail_back_after_ms: u32,
    /// Name prefix of the nodes' network namespaces: `n` for `n-a`, `n-b` and `n-w`, with the
    /// subnets 10.66.1.0/24, 10.66.2.0/24 and 10.66.3.0/24. The namespaces must exist and be
    /// reachable from this process. New clusters only.
    #[arg(long, hide = true, value_name = "BEGINNING")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) namespaces: Option<String>,
    /// Run the nodes under `twinkeep-sync-delay`, so that a test can delay their disk syncs. New
    /// clusters only.
    #[arg(long, hide = true)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) sync_delay: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Backend {
    #[default]
    Software,
    Hsm,
    External,
}

fn dns_name(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && label.trim_matches('-') == label
    };
    let is_address = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    (text.len() <= 253 && text.split('.').all(is_label) && !is_address)
        .then(|| text.to_ascii_lowercase())
        .ok_or("give a host name of letters, digits, `-` and `.`, not an address")
}

fn fail_back_after_ms() -> u32 {
    Settings::default().fail_back_after_ms
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            topology: None,
            backend: Backend::default(),
            snapshot_every: 20_000,
            log_filter: None,
            otlp_endpoint: None,
            freshness_lease_ms: 5_000,
            timing_profile: None,
            ca_lifetime_days: None,
            aws_region: None,
            dns_names: Vec::new(),
            cluster_version: 0,
            fail_back_after_ms: 30_000,
            namespaces: None,
            sync_delay: false,
        }
    }
}

impl Settings {
    pub(super) fn topology(&self) -> Topology {
        self.topology.unwrap_or_default()
    }

    /// Returns the address of a host in one of the three vSwitches.
    pub(super) fn address(&self, net: u8, host: u8) -> [u8; 4] {
        match self.namespaces {
            Some(_) => [10, 66, net, host],
            None => [127, 0, net, host],
        }
    }

    /// Chooses the five ports of every node.
    pub(super) fn ports(&self) -> anyhow::Result<([u16; 5], ReservedPorts)> {
        match self.namespaces {
            // Nobody else is there.
            Some(_) => Ok((PORTS, ReservedPorts::default())),
            None => free_ports(),
        }
    }
}
