//! The cluster in its network namespaces: finds the leader, waits for health, and fails a zone.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::stream::{self, StreamExt as _};
use rustix::process::{Pid, Signal, kill_process};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};
use twinkeep_client::Client;
use twinkeep_client::v1;
use twinkeep_tests::network::{Fault, Network};
use twinkeep_tests::writes::Writer;
use twinkeep_tests::{Cluster, Node};

use super::faults::Targets;
use super::load::encrypt;
use super::load::writer::Write;
use crate::servers::health::HealthMonitor;

/// The caller with every role.
const APP: &str = "app";
/// The freshness lease that `dev up` sets by default.
pub(crate) const LEASE_MS: u32 = 5000;
/// Longest wait for a node to end by itself.
const EXIT_MAX: Duration = Duration::from_secs(30);
/// Keys that are looked at together.
const CHECKS: usize = 32;

/// When a fault was injected.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Injected {
    /// Before anything was done; all times count from here.
    pub(crate) began: Instant,
    /// When it was in force.
    pub(crate) ended: Instant,
}

/// How a zone is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LossMode {
    /// Its processes are killed; their connections break at once.
    Killed,
    /// No packet comes to it or from it; nobody is told.
    Silent,
}

/// A cluster of five nodes in a network; it ends when this is dropped.
pub(crate) struct Deployment<'n> {
    network: &'n Network,
    cluster: Cluster,
    views: HealthMonitor,
}

impl<'n> Deployment<'n> {
    /// Makes a fresh cluster. With `sync_delay`, its nodes run under `twinkeep-sync-delay`.
    pub(crate) async fn start(
        network: &'n Network,
        log_filter: &str,
        sync_delay: bool,
    ) -> anyhow::Result<Self> {
        let mut arguments = vec!["--namespaces", network.beginning(), "--log-filter", log_filter];
        arguments.extend(sync_delay.then_some("--sync-delay"));
        let cluster = Cluster::start_with(&arguments).await?.without_rate_limits()?;
        // Only an admin creates tokens.
        cluster.twinkeep(&[
            "--as",
            "admin",
            "access",
            "grant",
            APP,
            "--role",
            "ADMIN",
            "--cluster-wide",
        ])?;
        let views = HealthMonitor::of(&cluster)?;
        Ok(Self { network, cluster, views })
    }

    /// Returns a client of an application in a zone, as anybody would make it.
    pub(crate) fn client_in(&self, zone: &str) -> anyhow::Result<Client> {
        self.cluster.client_in(APP, zone)
    }

    /// Returns a writer of each kind, which share a client in a zone.
    pub(crate) async fn writers_in(&self, zone: &str) -> anyhow::Result<Vec<Writer>> {
        Writer::of_each_kind(&self.client_in(zone)?, &self.cluster.first_instance()?).await
    }

    /// Returns a client that knows one node and stays with it, whatever state that has.
    pub(crate) fn client_at(&self, node: &Node) -> anyhow::Result<Client> {
        self.cluster.client_at(APP, node)
    }

    /// Returns a runtime whose threads stand in the network of a zone.
    pub(crate) fn runtime_in(&self, zone: &str) -> anyhow::Result<Runtime> {
        self.network.place(zone)?.runtime()
    }

    /// Sends a signal to a node's process.
    pub(crate) fn signal(&self, node: &Node, signal: Signal) -> anyhow::Result<()> {
        let process = self.cluster.pid(node);
        let process = process.with_context(|| format!("node {} does not run", node.name))?;
        Ok(kill_process(process, signal)?)
    }

    /// Returns the key that everybody encrypts with.
    pub(crate) fn first_key(&self) -> anyhow::Result<String> {
        self.cluster.first_key()
    }

    /// Returns a request for a new key.
    pub(crate) fn new_key(&self) -> anyhow::Result<v1::CreateKeyRequest> {
        self.cluster.new_key()
    }

    /// Returns the nodes in the order of a rolling restart.
    pub(crate) fn nodes(&self) -> &[Node] {
        self.cluster.nodes()
    }

    /// Returns the folder that all nodes have theirs in.
    pub(crate) fn folder(&self) -> PathBuf {
        self.cluster.path("")
    }

    /// Returns what every node has said.
    pub(crate) fn logs(&self) -> Vec<(String, String)> {
        let said = |node: &Node| (node.name.clone(), self.cluster.messages(node));
        self.cluster.nodes().iter().map(said).collect()
    }

    /// Returns the processes of all nodes outside a zone.
    pub(crate) fn processes_outside(&self, zone: Option<&str>) -> Vec<Pid> {
        let nodes = self.cluster.nodes().iter().filter(|node| Some(&*node.zone) != zone);
        nodes.filter_map(|node| self.cluster.pid(node)).collect()
    }

    /// Waits until a data node leads, all nodes have caught up, and every zone is counted on.
    /// Returns the leader.
    pub(crate) async fn until_healthy(&self) -> anyhow::Result<Node> {
        Ok(self.views.until_healthy().await?.leader)
    }

    /// Ends the backoff that repeated faults cause, and then waits as [`Self::until_healthy`] does.
    pub(crate) async fn until_recovered(&self) -> anyhow::Result<Node> {
        twinkeep_dev::end_backoff(&self.cluster.client("admin")?).await?;
        self.until_healthy().await
    }

    /// Returns the targets of a partial failure.
    pub(crate) fn targets<'a>(&'a self, leader: &'a Node) -> Targets<'a> {
        let other_zone = other_than(&leader.zone);
        let folder = |node: &Node| self.cluster.path(&node.name);
        Targets {
            network: self.network,
            leader_zone: &leader.zone,
            other_zone,
            leader: folder(leader),
            others: self.cluster.zone(other_zone).map(folder).collect(),
            witness: self.cluster.path("w"),
        }
    }

    /// Cuts the zones with data from each other.
    pub(crate) fn cut_zones(&self) -> anyhow::Result<()> {
        self.network.inject(Fault::Cut("a", "b"))
    }

    /// Loses a zone.
    pub(crate) fn lose(&self, zone: &str, way: LossMode) -> anyhow::Result<Injected> {
        let nodes: Vec<_> = self.cluster.nodes().iter().filter(|node| node.zone == zone).collect();
        let processes = nodes.iter().map(|node| {
            self.cluster.pid(node).with_context(|| format!("node {} does not run", node.name))
        });
        let processes = processes.collect::<anyhow::Result<Vec<_>>>()?;
        let began = Instant::now();
        match way {
            LossMode::Silent => self.network.inject(Fault::Silent(zone))?,
            LossMode::Killed => {
                for process in processes {
                    kill_process(process, Signal::KILL)?;
                }
            }
        }
        Ok(Injected { began, ended: Instant::now() })
    }

    /// Undoes whatever was done; returns how many packets were dropped.
    pub(crate) fn restore(&self, zone: &str, way: LossMode) -> anyhow::Result<u64> {
        let dropped = self.network.heal()?;
        if way == LossMode::Killed {
            self.cluster.kill(self.cluster.nodes().iter().filter(|node| node.zone == zone))?;
            self.cluster.twinkeep(&["dev", "start-zone", zone])?;
        }
        Ok(dropped)
    }

    /// Tells a node to stop and waits for its end.
    pub(crate) async fn stop(&self, node: &Node) -> anyhow::Result<()> {
        self.signal(node, Signal::TERM)?;
        let began = Instant::now();
        while self.cluster.pid(node).is_some() {
            ensure!(began.elapsed() < EXIT_MAX, "node {} does not end", node.name);
            sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    /// Starts a node that was stopped.
    pub(crate) fn start_node(&self, node: &Node) -> anyhow::Result<()> {
        self.cluster.twinkeep(&["dev", "start-node", &node.name]).map(drop)
    }

    /// Uses every key that was acknowledged, on a node of each zone; returns those that cannot be
    /// used.
    pub(crate) async fn lost(&self, writes: &[Write]) -> anyhow::Result<Vec<String>> {
        let keys: Vec<&str> =
            writes.iter().filter_map(|write| write.key_id.as_deref().ok()).collect();
        let mut lost = Vec::new();
        for zone in ["a", "b"] {
            let node = self.cluster.data_nodes().find(|node| node.zone == zone);
            let client = self.cluster.client_at(APP, node.context("a zone without nodes")?)?;
            // A node that has not applied all of it yet waits until it has.
            client.require_state_index(writes.iter().map(|w| w.state_index).max().unwrap_or(0));
            let checks = stream::iter(keys.iter().copied()).map(|key_id| {
                let client = &client;
                async move { (key_id, encrypt(client, key_id).await.err()) }
            });
            let mut checks = checks.buffer_unordered(CHECKS);
            while let Some((key_id, error)) = checks.next().await {
                lost.extend(error.map(|error| format!("{key_id} in zone {zone}: {error:#}")));
            }
        }
        Ok(lost)
    }
}

/// Returns the other zone with data.
pub(crate) fn other_than(zone: &str) -> &'static str {
    if zone == "a" { "b" } else { "a" }
}
