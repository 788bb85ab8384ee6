//! The node's configuration: one typed tree that rejects unknown fields.
//!
//! The doc comments are the user documentation: [`example()`] generates
//! `deploy/twinkeepd.example.toml` from them, and a test compares the two. Secrets are file paths,
//! never values.

mod address;
mod dns;
mod doctor;
mod example;
mod https;
mod outbound;
#[cfg(test)]
mod reference;
mod unseal;

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use twinkeep_core::id::ClusterId;
use twinkeep_core::name::{EndpointName, VpcName, VswitchName, ZoneName};
use twinkeep_core::topology::{NodeRole, Placement};
use twinkeep_files::input;
use twinkeep_files::text::from_toml;

use address::Address;
pub(crate) use address::listen_error;
pub(crate) use doctor::DoctorConfig;
pub(crate) use example::example;
pub(crate) use https::HttpsConfig;
pub(crate) use unseal::UnsealConfig;

/// A node's configuration.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Config {
    /// The node's role, storage and network location.
    pub(crate) node: NodeConfig,
    /// Settings for joining a cluster. Without a join pass, a new node waits for `twinkeep init`.
    #[serde(default)]
    pub(crate) join: JoinConfig,
    /// Automatic unsealing; read docs/operations/auto-unseal.md first.
    #[serde(default)]
    pub(crate) unseal: UnsealConfig,
    /// HSMs, for hardware instances and for unsealing; see docs/guides/hsm.md.
    #[serde(default)]
    pub(crate) hsm: HsmConfig,
    /// The gRPC API.
    #[serde(default)]
    pub(crate) api: ApiConfig,
    /// The JSON, AWS, Vault, Alibaba Cloud and XKS APIs, and health checks; see
    /// docs/guides/json-api.md.
    #[serde(default)]
    pub(crate) https: HttpsConfig,
    /// Private DNS for the names of instances; see docs/guides/instances.md.
    #[serde(default)]
    pub(crate) dns: dns::DnsConfig,
    /// Automatic certificate renewal.
    #[serde(default)]
    pub(crate) certificates: CertificatesConfig,
    /// The audit log.
    #[serde(default)]
    pub(crate) audit: AuditConfig,
    /// The allow-list for audit and snapshot buckets, external key managers, databases and JWT key
    /// servers; see docs/operations/audit.md. SIGHUP reloads this section.
    #[serde(default)]
    pub(crate) outbound: outbound::OutboundConfig,
    /// Snapshots of the replicated state.
    #[serde(default)]
    pub(crate) snapshot: SnapshotConfig,
    /// Leader placement. Set the preferred zone with `twinkeep zone prefer`. Use the same settings
    /// on all nodes.
    #[serde(default)]
    pub(crate) leadership: LeadershipConfig,
    /// How long writes wait for slow nodes. Use the same settings on all nodes.
    #[serde(default)]
    pub(crate) replication: ReplicationConfig,
    /// Logging to standard error.
    #[serde(default)]
    pub(crate) log: LogConfig,
    /// Metrics for Prometheus.
    #[serde(default)]
    pub(crate) metrics: MetricsConfig,
    /// Request tracing, exported to an OpenTelemetry collector.
    #[serde(default)]
    pub(crate) tracing: TracingConfig,
    /// What `twinkeep doctor` checks on this host.
    #[serde(default)]
    pub(crate) doctor: DoctorConfig,
    /// The file that this was read from.
    #[serde(skip)]
    pub(crate) path: Option<PathBuf>,
}

/// The node's role, storage and network location. Joining fails if any value is wrong.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct NodeConfig {
    /// Directory for the Raft log, state, snapshots, audit log and certificates. Mode 0700.
    pub(crate) data_dir: PathBuf,
    /// A `data` node serves callers and holds keys; a `witness` votes and holds no keys.
    pub(crate) role: Role,
    /// The node's zone (failure domain).
    pub(crate) zone: String,
    /// The VPC. Must be the same for all nodes.
    pub(crate) vpc: String,
    /// The vSwitch (a subnet of the zone).
    pub(crate) vswitch: String,
    /// The vSwitch's address range. Must contain `client-address` and `peer-address`.
    #[schemars(with = "String")]
    pub(crate) cidr: IpNet,
    /// The address that callers connect to: an IP address or a host name, and a port. It may change
    /// within `cidr`; see docs/reference/addresses.md.
    #[schemars(with = "String")]
    pub(crate) client_address: Address,
    /// The address that other nodes connect to, in the same form.
    #[schemars(with = "String")]
    pub(crate) peer_address: Address,
    /// IP address and port to listen on for callers, such as `0.0.0.0:7100` behind NAT. Default:
    /// `client-address`.
    #[schemars(with = "Option<String>")]
    pub(crate) client_listen_address: Option<SocketAddr>,
    /// IP address and port to listen on for other nodes. Default: `peer-address`.
    #[schemars(with = "Option<String>")]
    pub(crate) peer_listen_address: Option<SocketAddr>,
    /// The expected cluster id, as shown by `twinkeep cluster status`. The node refuses to start on
    /// a volume that belongs to another cluster. Default: any cluster.
    pub(crate) cluster_id: Option<String>,
}

/// The node's role in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    /// Serves callers and holds keys.
    Data,
    /// Votes and holds no key.
    Witness,
}

impl From<Role> for NodeRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Data => Self::Data,
            Role::Witness => Self::Witness,
        }
    }
}

/// How the node joins a cluster.
#[derive(Debug, Clone, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct JoinConfig {
    /// The join pass that `twinkeep cluster admit` wrote for this node. Needed only for the first
    /// join.
    pub(crate) pass_file: Option<PathBuf>,
}

/// HSMs, for hardware instances and for unsealing; see docs/guides/hsm.md.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct HsmConfig {
    /// Directory with one `NAME.toml` file per HSM endpoint. Anyone who can write to this directory
    /// can run code as the node's user. Default `/etc/twinkeep/hsm`.
    pub(crate) endpoints_dir: PathBuf,
    /// The endpoint that unseals this node, after `twinkeep cluster hsm-seal add`. Default: none.
    pub(crate) seal_endpoint: Option<String>,
    /// The HSM user for unsealing. Default `kmsuser`.
    pub(crate) seal_user: String,
    /// A file with the password of `seal-user`, mode 0600.
    pub(crate) seal_password_file: Option<PathBuf>,
}

impl Default for HsmConfig {
    fn default() -> Self {
        Self {
            endpoints_dir: "/etc/twinkeep/hsm".into(),
            seal_endpoint: None,
            seal_user: twinkeep_core::hsm::USER_DEFAULT.to_owned(),
            seal_password_file: None,
        }
    }
}

impl HsmConfig {
    fn problem(&self, role: Role) -> Option<String> {
        match (&self.seal_endpoint, &self.seal_password_file) {
            (None, None) => None,
            _ if role == Role::Witness => {
                Some("hsm.seal-*: a witness is never unsealed; remove them".to_owned())
            }
            (Some(name), Some(_)) => {
                EndpointName::parse(name).err().map(|error| format!("hsm.seal-endpoint: {error}"))
            }
            _ => {
                Some("hsm.seal-endpoint and hsm.seal-password-file must be set together".to_owned())
            }
        }
    }
}

/// The gRPC API.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct ApiConfig {
    /// DNS names that the endpoint certificate is valid for, in addition to the address. Default:
    /// none.
    pub(crate) dns_names: Vec<String>,
    /// Lets clients list the services by gRPC reflection. Default `false`.
    pub(crate) reflection: bool,
    /// Maximum number of open client connections. Lowered if the open-file limit would leave too
    /// few file descriptors for storage. Default 4096.
    pub(crate) connections_max: usize,
    /// Number of threads that serve callers. Default 0: one per core available to the process.
    pub(crate) threads: usize,
    /// Memory limit of the key cache, in MiB, from 1 to 65535. An AES key in use takes about 2 KiB,
    /// an EC key 8 KiB and an RSA key 45 KiB. Default 384.
    pub(crate) key_cache_mib: std::num::NonZeroU16,
    /// Memory limit of the cache of secrets, in MiB, from 1 to 65535. A secret in use that has one
    /// short version takes about 3 KiB. Values are cached encrypted. Default 320.
    pub(crate) secret_cache_mib: std::num::NonZeroU16,
    /// CIDRs of load balancers and team consoles that may name the caller's address by PROXY
    /// protocol v2, on the gRPC and HTTPS listeners. Any process at these addresses can claim any
    /// source address. Default: none.
    #[schemars(with = "Vec<String>")]
    pub(crate) trusted_proxies: Vec<IpNet>,
}

impl ApiConfig {
    /// Returns how many threads serve callers.
    pub(crate) fn threads(&self) -> usize {
        match self.threads {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            given => given,
        }
    }
}

impl Default for ApiConfig {
    fn default() -> Self {
        Self {
            dns_names: Vec::new(),
            reflection: false,
            connections_max: 4096,
            threads: 0,
            key_cache_mib: 384.try_into().expect("it is not zero"),
            secret_cache_mib: 320.try_into().expect("it is not zero"),
            trusted_proxies: Vec::new(),
        }
    }
}

/// Automatic renewal of the node certificate (presented to other nodes, valid for one year) and the
/// endpoint certificate (presented to callers, valid for 90 days).
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct CertificatesConfig {
    /// Certificates are renewed at half their lifetime, or this long before they expire if that is
    /// earlier. Default `30days`.
    #[serde(with = "humantime_serde")]
    #[schemars(with = "String")]
    pub(crate) renew_before: Duration,
}

impl Default for CertificatesConfig {
    fn default() -> Self {
        Self { renew_before: Duration::from_secs(30 * 24 * 3600) }
    }
}

/// The audit log.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct AuditConfig {
    /// Disk space reserved for the audit log, in MiB, so that there is a warning period when the
    /// disk fills. Default 256.
    pub(crate) reserve_mib: u64,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self { reserve_mib: 256 }
    }
}

/// Snapshots of the replicated state.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct SnapshotConfig {
    /// Number of log entries between snapshots. No snapshot is built during the first
    /// `kept-entries` entries. Default 20000.
    pub(crate) every_entries: u64,
    /// Number of log entries retained after a snapshot, so that a briefly unavailable node can
    /// catch up from the log. Default 10000.
    pub(crate) kept_entries: u64,
    /// The size of the log's entries, in MiB, beyond which they are purged even if a node needs
    /// them to catch up. A snapshot is also built after a quarter of this size, and `kept-entries`
    /// is limited to an eighth. At least 32. Default 512.
    pub(crate) log_mib: u32,
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        Self { every_entries: 20_000, kept_entries: 10_000, log_mib: 512 }
    }
}

/// Leader placement. Set the preferred zone with `twinkeep zone prefer`. Use the same settings on
/// all nodes.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct LeadershipConfig {
    /// How long the preferred zone must be in sync, with a node ready to take over, before
    /// leadership fails back to that zone. Doubles, up to ten minutes, each time leadership fails
    /// to stay there. Default `30s`.
    #[serde(with = "humantime_serde")]
    #[schemars(with = "String")]
    pub(crate) fail_back_after: Duration,
}

impl LeadershipConfig {
    /// A shorter delay would move leadership on every brief disruption.
    const FAIL_BACK_AFTER_MIN: Duration = Duration::from_millis(500);
}

impl Default for LeadershipConfig {
    fn default() -> Self {
        Self { fail_back_after: Duration::from_secs(30) }
    }
}

/// How long writes wait for slow nodes. Use the same settings on all nodes.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct ReplicationConfig {
    /// How long writes wait for a zone that suddenly stores no entries, before they succeed as
    /// `SINGLE_ZONE`. A leader whose own disk stalls resigns 150 ms later than that. From `250ms`,
    /// the default, to `2s`.
    #[serde(with = "humantime_serde")]
    #[schemars(with = "String")]
    pub(crate) stall_timeout: Duration,
}

impl ReplicationConfig {
    const STALL_TIMEOUTS: RangeInclusive<Duration> =
        Duration::from_millis(250)..=Duration::from_secs(2);
}

impl Default for ReplicationConfig {
    fn default() -> Self {
        Self { stall_timeout: twinkeep_raft::Config::default().stall_timeout }
    }
}

/// Logging to standard error.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct LogConfig {
    /// Log filter, in `tracing` filter syntax. Default `info,openraft=error`.
    pub(crate) filter: String,
    /// Log format: `text` or `json`. Default `text`.
    pub(crate) format: LogFormat,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { filter: "info,openraft=error".to_owned(), format: LogFormat::Text }
    }
}

/// Metrics for Prometheus; docs/reference/telemetry.md lists them.
#[derive(Debug, Clone, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct MetricsConfig {
    /// Address that serves `GET /metrics` over plain HTTP without authentication. Must be a
    /// loopback address or in the vSwitch's range. Default: none, and no metrics are collected.
    #[schemars(with = "Option<String>")]
    pub(crate) address: Option<Address>,
}

impl MetricsConfig {
    fn problem(&self, node: &NodeConfig) -> Option<String> {
        let address = self.address.as_ref()?;
        let ip = address.known().map(|address| address.ip());
        if ip.is_some_and(|ip| !ip.is_loopback() && !node.cidr.contains(&ip)) {
            let cidr = node.cidr;
            return Some(format!("metrics.address {address} is neither loopback nor in {cidr}"));
        }
        let taken = node.listens_on(address);
        taken.then(|| format!("metrics.address {address} is already used by [node]"))
    }
}

/// Request tracing, exported to an OpenTelemetry collector. Spans hold RPC names and request, node
/// and trace ids, but no keys, callers or payloads.
#[derive(Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct TracingConfig {
    /// Collector that receives spans by OTLP over gRPC without TLS, for example
    /// `http://127.0.0.1:4317` for a local collector. Default: none, and no spans are created.
    pub(crate) otlp_endpoint: Option<String>,
    /// Fraction of calls to trace, from 0 to 1. The node samples calls whether or not they carry a
    /// trace context. Default 0.01.
    pub(crate) sample_ratio: f64,
    /// Also trace every call whose `traceparent` has the sampled flag. Anyone who can reach the
    /// endpoint can then flood the collector. Default false.
    pub(crate) trust_callers: bool,
}

impl Default for TracingConfig {
    fn default() -> Self {
        Self { otlp_endpoint: None, sample_ratio: 0.01, trust_callers: false }
    }
}

impl TracingConfig {
    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if !(0.0..=1.0).contains(&self.sample_ratio) {
            problems.push(format!(
                "tracing.sample-ratio {} must be between 0 and 1",
                self.sample_ratio
            ));
        }
        let endpoint = self.otlp_endpoint.as_deref().unwrap_or("http://none");
        let uri = endpoint.parse::<http::Uri>().ok();
        if !uri.is_some_and(|uri| uri.scheme_str() == Some("http") && uri.host().is_some()) {
            problems.push(format!(
                "tracing.otlp-endpoint `{endpoint}` must have the form `http://address:port`"
            ));
        }
        problems
    }
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl Config {
    /// Reads and checks a configuration file.
    pub(crate) fn load(path: &Path) -> anyhow::Result<Self> {
        let text = input::text(path)
            .with_context(|| format!("cannot read the configuration {}", path.display()))?;
        let config: Self = from_toml(&text)
            .with_context(|| format!("the configuration {} is not valid", path.display()))?;
        config
            .check()
            .with_context(|| format!("the configuration {} failed validation", path.display()))?;
        Ok(Self { path: Some(path.to_owned()), ..config })
    }

    /// Returns the settings that `new` changes, and that SIGHUP does not apply.
    pub(crate) fn needing_restart(&self, new: &Self) -> Vec<String> {
        let mut new = Self { outbound: self.outbound.clone(), ..new.clone() };
        if let (Some((chain, key)), Some(_)) = (self.https.files(), new.https.files()) {
            (new.https.certificate_file, new.https.key_file) = (Some(chain), Some(key));
        }
        let [old, new] = [self, &new].map(|one| serde_json::to_value(one).unwrap_or_default());
        let mut changed = Vec::new();
        for (section, settings) in old.as_object().into_iter().flatten() {
            let both = [settings, &new[section]].into_iter().filter_map(|one| one.as_object());
            let keys = both.flat_map(|one| one.keys());
            let keys = keys.filter(|key| settings[*key] != new[section][*key]);
            changed.extend(keys.map(|key| format!("{section}.{key}")));
        }
        changed.sort_unstable();
        changed.dedup();
        changed
    }

    /// Runs the cross-field checks, and reports all problems together.
    fn check(&self) -> anyhow::Result<()> {
        let mut problems = Vec::new();
        // Until a name is resolved, an address of the vSwitch serves as a placeholder.
        let [client, peer] = [&self.node.client_address, &self.node.peer_address]
            .map(|address| address.known().unwrap_or(SocketAddr::new(self.node.cidr.addr(), 0)));
        match self.placement_at(client, peer) {
            Ok(placement) => {
                problems.extend(placement.check().err().map(|e| e.to_string()));
            }
            Err(error) => problems.push(format!("{error:#}")),
        }
        problems.extend(self.node.address_problems());
        problems.extend(self.unseal.problems(self.node.role));
        if let Err(error) = self.cluster_id() {
            problems.push(format!("{error:#}"));
        }
        if self.snapshot.every_entries == 0 {
            problems.push("snapshot.every-entries must be at least 1".to_owned());
        }
        if self.snapshot.log_mib < 32 {
            problems.push("snapshot.log-mib must be at least 32".to_owned());
        }
        if self.leadership.fail_back_after < LeadershipConfig::FAIL_BACK_AFTER_MIN {
            problems.push("leadership.fail-back-after must be at least 500ms".to_owned());
        }
        if !ReplicationConfig::STALL_TIMEOUTS.contains(&self.replication.stall_timeout) {
            problems.push("replication.stall-timeout must be from 250ms to 2s".to_owned());
        }
        if cfg!(twinkeep_controls) && !is_test_address(peer.ip()) {
            problems.push(
                "node.peer-address: this is a test build that can disable guarantees, and runs \
                 only on loopback and in 10.66.0.0/16; use the binary from `make build`"
                    .to_owned(),
            );
        }
        problems.extend(self.metrics.problem(&self.node));
        problems.extend(self.hsm.problem(self.node.role));
        problems.extend(self.https.problem(self));
        problems.extend(self.dns.problem(self));
        problems.extend(self.outbound.list().err().map(|error| format!("{error:#}")));
        problems.extend(self.tracing.problems());
        if problems.is_empty() { Ok(()) } else { bail!(problems.join("; ")) }
    }

    /// Returns the cluster that the data folder must belong to, if one is configured.
    pub(crate) fn cluster_id(&self) -> anyhow::Result<Option<ClusterId>> {
        self.node.cluster_id.as_ref().map(|id| id.parse().context("node.cluster-id")).transpose()
    }

    /// Returns the node's zone, network and addresses.
    pub(crate) fn placement(&self) -> anyhow::Result<Placement> {
        self.placement_at(self.node.client_address.socket(), self.node.peer_address.socket())
    }

    fn placement_at(&self, client: SocketAddr, peer: SocketAddr) -> anyhow::Result<Placement> {
        let node = &self.node;
        Ok(Placement {
            zone: ZoneName::parse(&node.zone).context("node.zone")?,
            vpc: VpcName::parse(&node.vpc).context("node.vpc")?,
            vswitch: VswitchName::parse(&node.vswitch).context("node.vswitch")?,
            cidr: node.cidr,
            client_address: client,
            peer_address: peer,
        })
    }
}

/// Tells whether an address is loopback or in the network that tests build from namespaces.
fn is_test_address(address: IpAddr) -> bool {
    address.is_loopback() || matches!(address, IpAddr::V4(v4) if v4.octets().starts_with(&[10, 66]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = include_str!("../../../../deploy/twinkeepd.example.toml");

    fn problem(text: &str) -> String {
        match from_toml::<Config>(text) {
            Ok(config) => config.check().unwrap_err().to_string(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn example_is_generated_from_the_comments() {
        assert_eq!(
            example(),
            EXAMPLE,
            "run `twinkeepd config-example > deploy/twinkeepd.example.toml`"
        );
    }

    #[test]
    fn example_is_valid() {
        from_toml::<Config>(EXAMPLE).unwrap().check().unwrap();
    }

    #[test]
    fn unknown_field_is_refused_by_name() {
        let text = EXAMPLE.replacen("role =", "rolle =", 1);
        assert!(problem(&text).contains("unknown field `rolle`"), "{}", problem(&text));
    }

    #[test]
    fn all_problems_are_reported_together() {
        let text = EXAMPLE
            .replacen("client-address = \"10.66.1.11", "client-address = \"10.66.2.11", 1)
            .replacen("fail-back-after = \"30s\"", "fail-back-after = \"499ms\"", 1)
            .replacen("stall-timeout = \"250ms\"", "stall-timeout = \"3s\"", 1)
            .replacen("every-entries = 20000", "every-entries = 0", 1);
        let problem = problem(&text);
        assert!(problem.contains("is not in the CIDR 10.66.1.0/24"), "{problem}");
        assert!(problem.contains("snapshot.every-entries"), "{problem}");
        assert!(problem.contains("leadership.fail-back-after"), "{problem}");
        assert!(problem.contains("replication.stall-timeout"), "{problem}");
    }

    #[test]
    fn metrics_are_not_served_to_other_networks() {
        let with = |address| {
            EXAMPLE.replacen("[metrics]", &format!("[metrics]\naddress = \"{address}\""), 1)
        };
        for address in ["0.0.0.0:9100", "10.66.2.11:9100", "[::]:9100"] {
            assert!(problem(&with(address)).contains("neither loopback nor in"), "{address}");
        }
        assert!(problem(&with("10.66.1.11:7100")).contains("is already used"));
        for address in ["127.0.0.1:9100", "[::1]:9100", "10.66.1.11:9100"] {
            from_toml::<Config>(&with(address)).unwrap().check().unwrap();
        }
    }

    #[test]
    fn invalid_otlp_endpoint_and_sample_ratio_are_refused() {
        let text = EXAMPLE
            .replacen("# otlp-endpoint = \"\"", "otlp-endpoint = \"https://far\"", 1)
            .replacen("sample-ratio = 0.01", "sample-ratio = 1.5", 1);
        let problem = problem(&text);
        assert!(problem.contains("`https://far` must") && problem.contains("1.5"), "{problem}");
    }

    #[test]
    fn witness_with_a_passphrase_is_refused() {
        let text = EXAMPLE.replacen("role = \"data\"", "role = \"witness\"", 1).replacen(
            "# passphrase-file = \"\"",
            "passphrase-file = \"/etc/x\"",
            1,
        );
        assert!(problem(&text).contains("a witness holds no key"), "{}", problem(&text));
    }
}
