//! The layout of a development cluster: its directory and its nodes' addresses.
//!
//! Zone a's vSwitch is 127.0.1.0/24, zone b's is 127.0.2.0/24, and the witness is in 127.0.3.0/24.
//! Free ports are chosen when the cluster is created and saved in `layout.toml`, so that several
//! clusters can run on one machine. Tests and benchmarks may instead give each zone a network
//! namespace, which lets them cut the network. The vSwitches are then 10.66.1.0/24 and so on.

mod config;
mod ports;
mod settings;
mod topology;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};
use twinkeep_core::arn::DEFAULT_REGION;
use twinkeep_files::text::from_toml;

pub(crate) use self::ports::ReservedPorts;
pub(crate) use self::settings::{Backend, Settings};

/// The file that holds the id of the key in the external instance.
pub(crate) const EXTERNAL_KEY_FILE: &str = "external-key";
/// The program beside `twinkeepd` that can delay a node's disk syncs.
pub(crate) const SYNC_DELAY_PROGRAM: &str = "twinkeep-sync-delay";
/// That program's control file, in a node's directory.
pub(crate) const SYNC_DELAY_FILE: &str = "sync-delay";
/// The control socket of the cluster's console.
pub const CONSOLE_SOCKET: &str = "console.sock";
/// The nodes' metrics, for deploy/observability/prometheus.yml.
const TARGETS: &str = "prometheus-targets.json";

/// A development cluster's folder and nodes.
#[derive(Debug, Clone)]
pub struct Layout {
    home: PathBuf,
    settings: Settings,
    nodes: Vec<DevNode>,
    /// Removed members. Their names, directories and addresses are not reused.
    removed: Vec<DevNode>,
}

/// One process.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct DevNode {
    /// `a1`, `a2`, `b1`, `b2` or `w`; further ones as they are added.
    pub(crate) name: String,
    /// The zone.
    pub zone: String,
    /// Whether it is the witness.
    pub witness: bool,
    /// The gRPC address for callers.
    pub client_address: SocketAddr,
    /// The address for peers.
    pub(crate) peer_address: SocketAddr,
    /// The metrics address.
    pub(crate) metrics_address: SocketAddr,
    /// Where it serves HTTPS; unused by the witness, and absent in layouts that 0.1.0 stored.
    pub(crate) https_address: Option<SocketAddr>,
    /// The DNS address; absent in layouts that 0.1.0 stored.
    pub(crate) dns_address: Option<SocketAddr>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct LayoutFile {
    #[serde(flatten)]
    settings: Settings,
    node: Vec<DevNode>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    removed: Vec<DevNode>,
}

impl Layout {
    /// Reads the layout of a folder; `None` when there is no cluster in it.
    pub fn load(home: &Path) -> anyhow::Result<Option<Self>> {
        let path = home.join("layout.toml");
        if !path.exists() {
            return Ok(None);
        }
        let text = std::fs::read_to_string(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        let file: LayoutFile =
            from_toml(&text).with_context(|| format!("{} is damaged", path.display()))?;
        let LayoutFile { settings, node, removed } = file;
        Ok(Some(Self { home: home.to_owned(), settings, nodes: node, removed }))
    }

    /// Reads the layout of a directory that must contain a cluster.
    pub fn open(home: &Path) -> anyhow::Result<Self> {
        Self::load(home)?.with_context(|| {
            format!("there is no cluster in {}; create one with `twinkeep dev up`", home.display())
        })
    }

    /// Refuses to start an existing cluster with a different topology.
    pub(crate) fn check_topology(&self, asked: &Settings) -> anyhow::Result<()> {
        let (has, home) = (self.settings.topology(), self.home.display());
        match asked.topology {
            Some(asked) if asked != has => bail!(
                "--topology: the cluster in {home} is {has} and cannot be changed; omit the flag \
                 to start it, or create a {asked} cluster in another directory (--home)"
            ),
            _ => Ok(()),
        }
    }

    /// Lays out a new cluster on free ports, which are to be held until its nodes listen there.
    pub(crate) fn create(
        home: &Path,
        mut settings: Settings,
    ) -> anyhow::Result<(Self, ReservedPorts)> {
        anyhow::ensure!(
            settings.backend != Backend::External || !settings.topology().is_single_zone(),
            "--backend external uses an endpoint service, which needs two zones; use --topology \
             1+1+1"
        );
        // Save the topology explicitly, because a later version may have another default.
        settings.topology = Some(settings.topology());
        let (ports, held) = settings.ports()?;
        let nodes = settings.topology().nodes().into_iter();
        let nodes = nodes
            .map(|(name, zone, net, host)| node(&name, zone, settings.address(net, host), ports));
        let nodes: Vec<DevNode> = nodes.collect();
        // If this run is interrupted, the next one deletes these.
        let names = nodes.iter().map(|node| node.name.as_str());
        for name in names.chain(["callers", "hsm", "passphrase"]) {
            if home.join(name).exists() {
                bail!(
                    "{} exists and belongs to no development cluster; move it away, or choose \
                     another directory with --home",
                    home.join(name).display()
                );
            }
        }
        std::fs::create_dir_all(home)
            .with_context(|| format!("cannot create {}", home.display()))?;
        let layout = Self { home: home.to_owned(), settings, nodes, removed: Vec::new() };
        layout.save()?;
        Ok((layout, held))
    }

    /// Describes one more data node of a zone, on the address behind the last one there.
    pub(crate) fn beside(&self, name: &str, zone: &str) -> anyhow::Result<DevNode> {
        if self.removed.iter().any(|node| node.name == name) {
            bail!("node {name} was removed, and names are not reused; choose another name");
        }
        if self.nodes.iter().any(|node| node.name == name) {
            bail!("node {name} already exists");
        }
        self.zone(zone)?;
        let all = self.nodes.iter().chain(&self.removed);
        let beside = all.filter(|node| node.zone == zone && !node.witness);
        let last = beside.max_by_key(|node| node.client_address);
        let last =
            last.with_context(|| format!("zone {zone} has no data nodes; specify a or b"))?;
        let (mut client, mut peer) = (last.client_address, last.peer_address);
        let (mut metrics, mut https, mut dns) =
            (last.metrics_address, last.https_address, last.dns_address);
        let std::net::IpAddr::V4(ip) = client.ip() else {
            bail!("the cluster has no IPv4 addresses")
        };
        let mut octets = ip.octets();
        octets[3] = octets[3].checked_add(1).context("the zone has no address left")?;
        client.set_ip(octets.into());
        peer.set_ip(octets.into());
        metrics.set_ip(octets.into());
        https.iter_mut().chain(&mut dns).for_each(|address| address.set_ip(octets.into()));
        Ok(DevNode {
            name: name.to_owned(),
            zone: zone.to_owned(),
            witness: false,
            client_address: client,
            peer_address: peer,
            metrics_address: metrics,
            https_address: https,
            dns_address: dns,
        })
    }

    /// Adds a node that has joined.
    pub(crate) fn add(&mut self, node: DevNode) -> anyhow::Result<()> {
        self.nodes.push(node);
        self.save()
    }

    /// Records that a node was permanently removed. Its directory is kept.
    pub(crate) fn retire(&mut self, name: &str) -> anyhow::Result<()> {
        let gone = self.nodes.extract_if(.., |node| node.name == name);
        self.removed.extend(gone);
        self.save()
    }

    fn save(&self) -> anyhow::Result<()> {
        let Self { settings, nodes, removed, .. } = self.clone();
        let targets = serde_json::to_string_pretty(&self.targets())?;
        std::fs::write(self.path(TARGETS), targets).context("cannot write Prometheus' targets")?;
        let text = toml::to_string(&LayoutFile { settings, node: nodes, removed })?;
        std::fs::write(self.path("layout.toml"), text).context("cannot write layout.toml")
    }

    /// Returns the nodes as Prometheus targets; see `file_sd_config` in its manual.
    fn targets(&self) -> Vec<serde_json::Value> {
        let target = |node: &DevNode| {
            let labels = serde_json::json!({ "node": node.name, "zone": node.zone });
            serde_json::json!({ "targets": [node.metrics_address.to_string()], "labels": labels })
        };
        self.nodes.iter().map(target).collect()
    }

    /// Returns a path in the cluster's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.home.join(name)
    }

    /// Returns all nodes.
    pub fn nodes(&self) -> &[DevNode] {
        &self.nodes
    }

    /// Returns the nodes of a zone.
    pub(crate) fn zone(&self, zone: &str) -> anyhow::Result<Vec<&DevNode>> {
        let nodes: Vec<_> = self.nodes.iter().filter(|node| node.zone == zone).collect();
        if nodes.is_empty() {
            let zones = match self.settings.topology().is_single_zone() {
                true => "the only zone is a",
                false => "the zones are a, b and w",
            };
            bail!("there is no zone `{zone}`; {zones}");
        }
        Ok(nodes)
    }

    /// Returns a range with all nodes and the machine's own address.
    pub(crate) fn vpc_cidr(&self) -> String {
        format!("{}/16", std::net::Ipv4Addr::from(self.settings.address(0, 0)))
    }

    /// Returns the zone that may hold a majority of the voters.
    pub(crate) fn preferred_zone(&self) -> Option<&'static str> {
        self.settings.topology().preferred_zone()
    }

    /// Returns the length of the cluster's freshness leases, in milliseconds.
    pub(crate) fn freshness_lease_ms(&self) -> u32 {
        self.settings.freshness_lease_ms
    }

    /// Returns the AWS region of the instances that `dev up` creates.
    pub(crate) fn aws_region(&self) -> String {
        self.settings.aws_region.as_deref().unwrap_or(DEFAULT_REGION).to_owned()
    }

    /// Refuses a flag that asks for another region than an existing cluster has.
    pub(crate) fn check_aws_region(&self, asked: &Settings) -> anyhow::Result<()> {
        let has = self.aws_region();
        anyhow::ensure!(
            asked.aws_region.as_ref().is_none_or(|asked| *asked == has),
            "--aws-region: this cluster's first instance is in {has}; omit the flag, or create a \
             cluster in another directory (--home)"
        );
        Ok(())
    }

    /// Returns the names in the nodes' certificates besides `localhost`.
    pub(crate) fn dns_names(&self) -> &[String] {
        &self.settings.dns_names
    }

    /// Refuses a flag that asks for a name that an existing cluster's certificates lack.
    pub(crate) fn check_dns_names(&self, asked: &Settings) -> anyhow::Result<()> {
        match asked.dns_names.iter().find(|name| !self.dns_names().contains(name)) {
            Some(name) => bail!(
                "--dns-name: this cluster was created without the name {name}; omit the flag, or \
                 create a cluster in another directory (--home)"
            ),
            None => Ok(()),
        }
    }

    /// Returns the lifetime of the first CAs; 0 for the default.
    pub(crate) fn ca_lifetime_days(&self) -> u32 {
        self.settings.ca_lifetime_days.unwrap_or(0)
    }

    /// Returns the initial timing profile; empty for the default.
    pub(crate) fn timing_profile(&self) -> String {
        self.settings.timing_profile.clone().unwrap_or_default()
    }

    /// Returns the initial cluster version; 0 for the newest.
    pub(crate) fn cluster_version(&self) -> u32 {
        self.settings.cluster_version
    }

    /// Returns the command that runs the node binary where a node belongs.
    pub(crate) fn program(&self, node: &DevNode, twinkeepd: &Path) -> Command {
        // Each wrapper becomes the node's process, under the same id.
        let mut words: Vec<OsString> = Vec::new();
        if let Some(beginning) = &self.settings.namespaces {
            let net = format!("--net=/run/netns/{beginning}-{}", node.zone);
            words.extend(["nsenter".into(), net.into(), "--".into()]);
        }
        if self.settings.sync_delay {
            words.push(twinkeepd.with_file_name(SYNC_DELAY_PROGRAM).into());
            words.push(self.folder(node).join(SYNC_DELAY_FILE).into());
        }
        words.push(twinkeepd.into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command
    }

    /// Chooses whether nodes start under `twinkeep-sync-delay` from now on, without saving that.
    pub(crate) fn set_sync_delay(&mut self, is_on: bool) {
        self.settings.sync_delay = is_on;
    }

    /// Returns the folder of a node: its configuration, its messages and its data.
    pub(crate) fn folder(&self, node: &DevNode) -> PathBuf {
        self.path(&node.name)
    }

    /// Tells whether the first instance and the first key are in SoftHSM.
    pub(crate) fn has_hsm(&self) -> bool {
        self.path("hsm/ready").exists()
    }

    /// Returns the id of the hardware instance. Release 0.1.0 stored it only as the first instance.
    pub(crate) fn hardware_instance(&self) -> std::io::Result<String> {
        let id = std::fs::read_to_string(self.path("hsm/ready"))?;
        if id.is_empty() { std::fs::read_to_string(self.path("first-instance")) } else { Ok(id) }
    }

    /// Tells whether the cluster has its external instance.
    pub(crate) fn has_external(&self) -> bool {
        self.path(EXTERNAL_KEY_FILE).exists()
    }

    /// Makes a cluster that was loaded ready for another backend.
    pub(crate) fn add_backend(&mut self, backend: Backend) {
        self.settings.backend = backend;
    }
}

fn node(name: &str, zone: &str, ip: [u8; 4], ports: [u16; 5]) -> DevNode {
    DevNode {
        name: name.to_owned(),
        zone: zone.to_owned(),
        witness: zone == "w",
        client_address: SocketAddr::from((ip, ports[0])),
        peer_address: SocketAddr::from((ip, ports[1])),
        metrics_address: SocketAddr::from((ip, ports[2])),
        https_address: Some(SocketAddr::from((ip, ports[3]))),
        dns_address: Some(SocketAddr::from((ip, ports[4]))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    /// Regression test: two concurrently created clusters chose the same ports, and one failed to
    /// start.
    #[test]
    fn concurrently_created_clusters_get_distinct_ports() {
        let folder = tempfile::tempdir().unwrap();
        let make = |number: usize| {
            let home = folder.path().join(number.to_string());
            std::thread::spawn(move || Layout::create(&home, Settings::default()).unwrap())
        };
        let making: Vec<_> = (0..8).map(make).collect();
        let made: Vec<_> = making.into_iter().map(|thread| thread.join().unwrap()).collect();
        let addresses = made
            .iter()
            .flat_map(|(layout, _)| layout.nodes())
            .flat_map(|node| [node.client_address, node.peer_address, node.metrics_address]);
        let addresses: Vec<_> = addresses.collect();
        let distinct: HashSet<_> = addresses.iter().collect();
        assert_eq!(distinct.len(), addresses.len());
    }

    #[test]
    fn new_cluster_does_not_take_over_a_folder() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("hsm")).unwrap();
        let refused = Layout::create(folder.path(), Settings::default()).err().unwrap().to_string();
        assert!(refused.contains("/hsm exists"), "{refused}");
        assert!(Layout::load(folder.path()).unwrap().is_none());
    }

    #[test]
    fn only_edited_configurations_are_copied_before_they_are_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let (layout, _) = Layout::create(folder.path(), Settings::default()).unwrap();
        let node = &layout.nodes()[0];
        layout.write_config(node).unwrap();
        std::fs::write(layout.path("cluster-id"), "clu-1").unwrap();
        layout.write_config(node).unwrap();
        for number in 1..=2 {
            let edited = format!("{}# edit {number}\n", layout.config(node));
            std::fs::write(layout.folder(node).join("twinkeepd.toml"), &edited).unwrap();
            layout.write_config(node).unwrap();
            let copy = layout.folder(node).join(format!("twinkeepd.toml.~{number}~"));
            assert_eq!(std::fs::read_to_string(copy).unwrap(), edited);
        }
    }

    #[test]
    fn node_that_has_opened_its_configuration_reads_one_whole_version() {
        let folder = tempfile::tempdir().unwrap();
        let (layout, _) = Layout::create(folder.path(), Settings::default()).unwrap();
        let node = &layout.nodes()[0];
        let before = layout.config(node);
        layout.write_config(node).unwrap();
        let opened = std::fs::File::open(layout.folder(node).join("twinkeepd.toml")).unwrap();
        std::fs::write(layout.path("cluster-id"), "clu-1").unwrap();
        assert_ne!(layout.config(node), before);
        layout.write_config(node).unwrap();
        assert_eq!(std::io::read_to_string(opened).unwrap(), before);
    }

    #[test]
    fn existing_cluster_refuses_another_topology() {
        let folder = tempfile::tempdir().unwrap();
        let asked = |text: &str| {
            let topology = Some(text.parse().unwrap());
            Settings { topology, ..Settings::default() }
        };
        let (made, _) = Layout::create(folder.path(), asked("1+1+1")).unwrap();
        made.check_topology(&asked("1+1+1")).unwrap();
        made.check_topology(&Settings::default()).unwrap();
        let refused = made.check_topology(&asked("2+2+1")).unwrap_err().to_string();
        assert!(refused.contains("is 1+1+1 and cannot be changed"), "{refused}");
    }

    #[test]
    fn node_in_a_namespace_runs_there_on_an_address_of_its_zone() {
        let folder = tempfile::tempdir().unwrap();
        let settings = Settings { namespaces: Some("test-1".to_owned()), ..Settings::default() };
        let (layout, _) = Layout::create(folder.path(), settings).unwrap();
        let layout = Layout::load(folder.path()).unwrap().unwrap_or(layout);
        let node = layout.nodes().iter().find(|node| node.name == "b2").unwrap();
        assert_eq!(node.client_address.ip().to_string(), "10.66.2.2");
        assert!(layout.config(node).contains("cidr = \"10.66.2.0/24\""));
        let command = layout.program(node, Path::new("/bin/twinkeepd"));
        let words: Vec<_> = command.get_args().collect();
        assert_eq!(words, ["--net=/run/netns/test-1-b", "--", "/bin/twinkeepd"]);
    }

    #[test]
    fn name_and_address_of_a_removed_node_are_not_reused() {
        let folder = tempfile::tempdir().unwrap();
        let (mut layout, _) = Layout::create(folder.path(), Settings::default()).unwrap();
        layout.retire("b2").unwrap();
        let layout = Layout::load(folder.path()).unwrap().unwrap();
        assert_eq!(layout.nodes().len(), 4);
        assert!(layout.beside("b2", "b").unwrap_err().to_string().contains("was removed"));
        let new = layout.beside("b3", "b").unwrap();
        assert_eq!(new.client_address.ip().to_string(), "127.0.2.3");
    }
}
