//! Clusters of real processes, started as a user starts them: `twinkeep dev up` in a temporary
//! directory, on free ports. Several test runs can share a machine.

pub mod agent;
pub mod backup;
pub mod ceremony;
pub mod clocks;
mod isolation;
pub mod kmip;
pub mod network;
mod process;
mod programs;
pub mod prometheus;
pub mod rotating;
pub mod shamir;
mod shell;
pub mod writes;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use tempfile::TempDir;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::transport::{Channel, Endpoint};
use twinkeep_client::{Builder, Client, v1};
use twinkeep_files::text::from_toml;
use twinkeep_net::Connector;
use twinkeep_pki::{pem, tls};

pub use isolation::{in_private_network, is_in_private_network, restart_in_private_network};
pub use process::Process;
pub use programs::{pkcs11_module, program, tools};
pub use shell::{Ran, eventually, faketime, until};

/// A running cluster. Dropping it kills its processes.
#[derive(Debug)]
pub struct Cluster {
    home: TempDir,
    nodes: Vec<Node>,
    /// The directory of another build, whose `twinkeep` is run instead of this one's.
    programs: Option<PathBuf>,
    /// Reserves the cluster's ports while its nodes are down; see
    /// `crates/apps/dev/src/layout/mod.rs`.
    held: Vec<TcpListener>,
    _permit: Option<OwnedSemaphorePermit>,
}

/// One node of a cluster.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Node {
    /// `a1`, `a2`, `b1`, `b2` or `w`.
    pub name: String,
    /// Its zone.
    pub zone: String,
    /// Whether it is the witness.
    pub witness: bool,
    /// The address for clients.
    pub client_address: SocketAddr,
    /// The address for other nodes.
    pub peer_address: SocketAddr,
    /// The address of the metrics endpoint.
    pub metrics_address: SocketAddr,
    /// The address of the JSON API. The witness has none.
    #[serde(default)]
    pub https_address: Option<SocketAddr>,
    /// The address of the DNS server.
    #[serde(default)]
    pub dns_address: Option<SocketAddr>,
}

#[derive(Deserialize)]
struct LayoutFile {
    node: Vec<Node>,
}

/// The address on which a new cluster checks whether ports are taken. No node uses it.
const HOLD: Ipv4Addr = Ipv4Addr::new(127, 0, 4, 1);
/// Longest wait for all nodes to catch up with the leader.
const CAUGHT_UP_MAX: Duration = Duration::from_secs(60);
/// Longest wait for a replication mode.
const MODE_MAX: Duration = Duration::from_secs(60);

/// Returns the number of rounds of a repeated test: `TWINKEEP_TEST_ROUNDS`, or the test's default.
#[must_use]
pub fn rounds(default_rounds: usize) -> usize {
    let asked = std::env::var("TWINKEEP_TEST_ROUNDS").ok().and_then(|rounds| rounds.parse().ok());
    asked.unwrap_or(default_rounds)
}

/// Returns the seed of a randomized test: `TWINKEEP_TEST_SEED`, or a random one. The test should
/// print it.
#[must_use]
pub fn seed() -> u64 {
    let asked = std::env::var("TWINKEEP_TEST_SEED").ok().and_then(|seed| seed.parse().ok());
    asked.unwrap_or_else(|| std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 0))
}

/// Returns the time of this machine's clock, in milliseconds since 1970.
#[must_use]
#[expect(
    clippy::disallowed_methods,
    reason = "node timestamps are compared with this machine's clock"
)]
pub fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Creates a fail-closed key, which no node uses without a freshness lease, and returns its id.
pub async fn create_fail_closed(
    client: &Client,
    request: v1::CreateKeyRequest,
) -> anyhow::Result<String> {
    let choice = v1::when_stale::Choice::FailClosed(v1::FailClosed {});
    let when_stale = Some(v1::WhenStale { choice: Some(choice) });
    let created = client.create_key(v1::CreateKeyRequest { when_stale, ..request }).await?;
    Ok(created.key.context("the response has no key")?.key_id)
}

/// Under `cargo test`, the tests of one binary run one cluster at a time. Nextest uses the groups
/// in `.config/nextest.toml`.
static ONE_CLUSTER: std::sync::LazyLock<Arc<Semaphore>> =
    std::sync::LazyLock::new(|| Arc::new(Semaphore::new(1)));

impl Cluster {
    /// Starts one data node in each zone and a witness, with a freshness lease of 1 s. Use this
    /// unless the test needs more nodes: it starts sooner and leaves more CPU to other tests.
    pub async fn small() -> anyhow::Result<Self> {
        Self::small_with(&[]).await
    }

    /// Starts a small cluster with further arguments for `twinkeep dev up`.
    pub async fn small_with(arguments: &[&str]) -> anyhow::Result<Self> {
        let small = ["--topology", "1+1+1", "--freshness-lease", "1000ms"];
        Self::start_with(&[&small, arguments].concat()).await
    }

    /// Starts the five nodes of `make run`, with default settings.
    pub async fn start() -> anyhow::Result<Self> {
        Self::start_with(&[]).await
    }

    /// Starts a fresh cluster with further arguments for `twinkeep dev up`.
    pub async fn start_with(arguments: &[&str]) -> anyhow::Result<Self> {
        Self::start_from(None, arguments).await
    }

    /// Starts a fresh cluster with the programs in a directory, or with those of this build.
    pub async fn start_from(programs: Option<&Path>, arguments: &[&str]) -> anyhow::Result<Self> {
        let permit = Arc::clone(&ONE_CLUSTER).acquire_owned().await?;
        Self::launch(programs.map(Path::to_owned), arguments, Some(permit))
    }

    /// Starts a second cluster while this one runs. [`Cluster::start`] would wait for this one to
    /// stop.
    pub fn start_beside(&self) -> anyhow::Result<Self> {
        Self::launch(self.programs.clone(), &[], None)
    }

    /// As [`Cluster::start_beside`], with the programs in a directory.
    pub fn start_beside_from(programs: &Path) -> anyhow::Result<Self> {
        Self::launch(Some(programs.to_owned()), &[], None)
    }

    /// Returns the path of a program of the build that this cluster runs.
    pub fn program(&self, name: &str) -> anyhow::Result<PathBuf> {
        self.programs.as_ref().map_or_else(|| program(name), |folder| Ok(folder.join(name)))
    }

    fn launch(
        programs: Option<PathBuf>,
        arguments: &[&str],
        permit: Option<OwnedSemaphorePermit>,
    ) -> anyhow::Result<Self> {
        let home = tempfile::Builder::new().prefix("twinkeep-test-").tempdir()?;
        let mut cluster =
            Self { home, nodes: Vec::new(), programs, held: Vec::new(), _permit: permit };
        cluster.twinkeep(&[&["dev", "up"], arguments].concat())?;
        cluster.read_layout()?;
        cluster.hold_ports();
        Ok(cluster)
    }

    /// Turns the rate limits off, for a load that writes as fast as the cluster allows.
    pub fn without_rate_limits(self) -> anyhow::Result<Self> {
        self.twinkeep(&["--as", "admin", "cluster", "rate-limits", "--off"])?;
        Ok(self)
    }

    /// Runs `twinkeep`, and the nodes that it starts, from this directory from now on.
    pub fn use_programs(&mut self, programs: &Path) {
        self.programs = Some(programs.to_owned());
    }

    fn read_layout(&mut self) -> anyhow::Result<()> {
        let text = std::fs::read_to_string(self.path("layout.toml"))?;
        self.nodes = from_toml::<LayoutFile>(&text)?.node;
        Ok(())
    }

    fn hold_ports(&mut self) {
        let Some(node) = self.nodes.first() else { return };
        let addresses = [node.client_address, node.peer_address, node.metrics_address];
        let addresses = addresses.into_iter().chain(node.https_address).chain(node.dns_address);
        // In a private network namespace this address may not exist, and no other cluster competes
        // for the ports.
        let hold = |address: SocketAddr| TcpListener::bind((HOLD, address.port())).ok();
        self.held = addresses.filter_map(hold).collect();
    }

    /// Returns a path in the cluster's folder.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Returns all nodes.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the nodes that serve callers.
    pub fn data_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !node.witness)
    }

    /// Returns a node by its name.
    pub fn node(&self, name: &str) -> anyhow::Result<&Node> {
        self.nodes.iter().find(|node| node.name == name).with_context(|| format!("no node {name}"))
    }

    /// Returns the folder with a node's databases.
    #[must_use]
    pub fn data(&self, node: &Node) -> PathBuf {
        self.path(&node.name).join("data")
    }

    /// Runs `twinkeep` on this cluster and returns what it printed.
    pub fn twinkeep(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self.try_twinkeep(arguments)?;
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        ensure!(output.status.success(), "twinkeep {}: {err}\n{out}", arguments.join(" "));
        Ok(out)
    }

    /// Runs `twinkeep` on this cluster and returns its exit status and output.
    pub fn try_twinkeep(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        let mut command = Command::new(self.program("twinkeep")?);
        command
            .args(arguments)
            .env("TWINKEEP_HOME", self.home.path())
            .current_dir(self.home.path());
        Ok(command.output()?)
    }

    /// Adds a data node to a zone; it joins as a learner. Returns its node id.
    pub fn add_node(&mut self, name: &str, zone: &str) -> anyhow::Result<u64> {
        let printed = self.twinkeep(&["dev", "add-node", name, "--zone", zone])?;
        self.read_layout()?;
        let id = printed.split("as node ").nth(1).and_then(|rest| rest.split(',').next());
        id.and_then(|id| id.parse().ok()).with_context(|| format!("no node id in `{printed}`"))
    }

    /// Kills nodes at once and waits until they are gone.
    pub fn kill<'a>(&self, nodes: impl IntoIterator<Item = &'a Node>) -> anyhow::Result<()> {
        let killed: Vec<_> = nodes.into_iter().filter_map(|node| self.pid(node)).collect();
        for pid in &killed {
            kill_process(*pid, Signal::KILL)?;
        }
        for pid in killed {
            while is_alive(pid) {
                std::thread::sleep(Duration::from_millis(5));
            }
        }
        Ok(())
    }

    /// Starts the stopped nodes, and waits until all data nodes serve.
    pub fn start_all(&self) -> anyhow::Result<()> {
        self.twinkeep(&["dev", "up"]).map(|_| ())
    }

    /// Returns the id of a node's process while it runs.
    #[must_use]
    pub fn pid(&self, node: &Node) -> Option<Pid> {
        let text = std::fs::read_to_string(self.path(&node.name).join("pid")).ok()?;
        Pid::from_raw(text.trim().parse().ok()?).filter(|pid| is_alive(*pid))
    }

    /// Sends a signal to the data nodes of a zone.
    pub fn signal(&self, zone: &str, signal: Signal) -> anyhow::Result<()> {
        for node in self.zone(zone) {
            let pid = self.pid(node).with_context(|| format!("{} does not run", node.name))?;
            kill_process(pid, signal)?;
        }
        Ok(())
    }

    /// Returns the data nodes of a zone.
    pub fn zone<'a>(&'a self, zone: &'a str) -> impl Iterator<Item = &'a Node> {
        self.data_nodes().filter(move |node| node.zone == zone)
    }

    /// Returns the cluster's status from the leader, or from any node while there is no leader.
    pub async fn status(&self) -> anyhow::Result<v1::GetStatusResponse> {
        let client = self.client("admin")?;
        let status = client.get_status(v1::GetStatusRequest::default()).await?;
        if status.leader_node_id == status.node_id || status.leader_address.is_empty() {
            return Ok(status);
        }
        let leader = client.at(&status.leader_address).context("the leader has no client")?;
        Ok(leader.get_status(v1::GetStatusRequest::default()).await?)
    }

    /// Waits until a data node leads and the replication mode is the wanted one; returns the
    /// leader.
    pub async fn until_mode(&self, wanted: v1::ReplicationMode) -> anyhow::Result<&Node> {
        let began = Instant::now();
        loop {
            let status = self.status().await;
            if let Ok(status) = &status
                && status.replication.as_ref().is_some_and(|r| r.mode() == wanted)
                && let Ok(address) = status.leader_address.parse::<SocketAddr>()
                && let Some(leader) = self.nodes.iter().find(|n| n.client_address == address)
            {
                return Ok(leader);
            }
            ensure!(began.elapsed() < MODE_MAX, "the mode is not {wanted:?}: {status:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until every node, including the witness, has the leader's log, and every data node has
    /// applied it.
    pub async fn until_caught_up(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            // A node may fail to respond, or lose leadership, while the cluster settles.
            match self.check_caught_up().await {
                Err(_) if began.elapsed() < CAUGHT_UP_MAX => {}
                result => return result,
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn check_caught_up(&self) -> anyhow::Result<()> {
        let status = self.status().await?;
        let lags = |member: &&v1::Member| {
            member.standing() != v1::Standing::Removed
                && member.node_id != status.node_id
                && member.matched_index < status.last_log_index
        };
        if let Some(behind) = status.members.iter().find(lags) {
            bail!("node {} does not catch up", behind.node_id);
        }
        for node in self.data_nodes() {
            let client = self.client_at("admin", node)?;
            client.require_state_index(status.last_log_index);
            let shown = client.get_status(v1::GetStatusRequest::default()).await;
            shown.with_context(|| format!("{} has not applied the leader's log", node.name))?;
        }
        Ok(())
    }

    /// Returns a client that knows all data nodes.
    pub fn client(&self, caller: &str) -> anyhow::Result<Client> {
        Ok(self.builder_of(caller, self.data_nodes()).build()?)
    }

    /// Returns a client that prefers a zone and knows all data nodes.
    pub fn client_in(&self, caller: &str, zone: &str) -> anyhow::Result<Client> {
        Ok(self.builder_of(caller, self.data_nodes()).zone(zone).build()?)
    }

    /// Returns a client that knows one node and stays with it.
    pub fn client_at(&self, caller: &str, node: &Node) -> anyhow::Result<Client> {
        Ok(self.builder_of(caller, [node]).follow_topology(false).build()?)
    }

    /// Connects to a node as a load balancer does: without a certificate.
    pub async fn channel(&self, node: &Node) -> anyhow::Result<Channel> {
        let root = std::fs::read(self.path("callers").join("endpoint-root.pem"))?;
        let tls = tls::caller(None, &pem::read_certificates(&root)?)?;
        let endpoint = Endpoint::from_shared(format!("http://{}", node.client_address))?;
        Ok(endpoint.connect_with_connector(Connector::new(tls, Duration::from_secs(30))).await?)
    }

    /// Returns a builder for a caller's client of some nodes.
    #[must_use]
    pub fn builder_of<'a>(
        &self,
        caller: &str,
        nodes: impl IntoIterator<Item = &'a Node>,
    ) -> Builder {
        let file = |ending: &str| self.path("callers").join(format!("{caller}.{ending}"));
        let mut builder = Client::builder()
            .root_file(self.path("callers").join("endpoint-root.pem"))
            .identity_files(file("pem"), file("key"));
        for node in nodes {
            builder = builder.endpoint_in(&node.zone, node.client_address.to_string());
        }
        builder
    }

    /// Returns the id of the first key.
    pub fn first_key(&self) -> anyhow::Result<String> {
        Ok(std::fs::read_to_string(self.path("first-key"))?)
    }

    /// Returns the id of the first instance.
    pub fn first_instance(&self) -> anyhow::Result<String> {
        Ok(std::fs::read_to_string(self.path("first-instance"))?)
    }

    /// Returns a node's log.
    #[must_use]
    pub fn messages(&self, node: &Node) -> String {
        std::fs::read_to_string(self.path(&node.name).join("messages.log")).unwrap_or_default()
    }

    /// Returns the end of every node's log, for the report of a failure.
    #[must_use]
    pub fn last_messages(&self) -> String {
        let of = |node: &Node| {
            let messages = self.messages(node);
            let last: Vec<_> = messages.lines().rev().take(15).collect();
            format!("--- {} said last (newest first):\n{}", node.name, last.join("\n"))
        };
        self.nodes.iter().map(of).collect::<Vec<_>>().join("\n")
    }

    /// Returns a request for a new AES-256 key of the first instance.
    pub fn new_key(&self) -> anyhow::Result<v1::CreateKeyRequest> {
        Ok(v1::CreateKeyRequest {
            instance_id: self.first_instance()?,
            spec: v1::KeySpec::Aes256.into(),
            usage: v1::KeyUsage::EncryptDecrypt.into(),
            ..v1::CreateKeyRequest::default()
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.last_messages());
        }
        // If startup failed halfway, the layout with the running nodes has not been read yet.
        let _ = self.read_layout();
        let _ = self.kill(&self.nodes.clone());
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Tells whether a process is running; a zombie is not. The main thread of a killed process may
/// exit while other threads still hold its files.
fn is_alive(pid: Pid) -> bool {
    let process = format!("/proc/{}", pid.as_raw_nonzero());
    let stat = std::fs::read_to_string(format!("{process}/stat"));
    let threads = || std::fs::read_dir(format!("{process}/task")).map_or(0, Iterator::count);
    stat.is_ok_and(|stat| !stat.contains(") Z ") || threads() > 1)
}

/// Starts a node that must exit with an error in time, and returns its standard error.
pub fn refused_start(config: &Path, within: Duration) -> anyhow::Result<String> {
    let mut child = Command::new(program("twinkeepd")?)
        .args(["run", "--config"])
        .arg(config)
        .stdout(std::process::Stdio::null())
        .stderr(std::process::Stdio::piped())
        .spawn()?;
    let started = Instant::now();
    while child.try_wait()?.is_none() {
        if started.elapsed() > within {
            child.kill()?;
            child.wait()?;
            bail!("the node started, or hangs");
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    let output = child.wait_with_output()?;
    ensure!(!output.status.success(), "the node exited without an error");
    Ok(text(&output.stderr))
}
