//! Controls a testbed from the clients' container: the shared volume, the machines and the router.

mod ceremony;
mod root;

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use serde::de::DeserializeOwned;
use twinkeep_client::Builder;

pub(crate) use self::ceremony::{FRESHNESS_LEASE_MS, heal, main_instance};
pub(crate) use self::root::{BUNDLE, Progress, RootCeremony, share_files};
use crate::load::caller_in;
use crate::machine::{self, MachineFault, NodeStatus};
use crate::plan::{Node, Plan};
use crate::router::{self, Link};
use crate::wire::{self, shell};

/// Where the volume is mounted.
const VOLUME: &str = "/testbed";
/// The folder in it with the callers' certificates.
pub(crate) const CALLERS: &str = "callers";
/// The file with the result of the initialization: empty on success, otherwise the error.
const OUTCOME: &str = "outcome";
/// Longest wait for the containers to start and the cluster to be initialized.
const READY_MAX: Duration = Duration::from_secs(180);
/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(100);
/// Time between two reads of [`poll`].
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Identifies a held fault, and seeds its random choices.
pub(crate) type FaultId = u64;

/// A fault of a link or a machine.
#[derive(Clone, Debug)]
pub(crate) enum FaultSpec {
    Machine(Node, MachineFault),
    Link(Link),
}

impl FaultSpec {
    /// Injects the fault, or replaces the machine's fault with this id.
    pub(crate) fn hold(&self, fault: FaultId) -> anyhow::Result<()> {
        match self {
            Self::Machine(node, fault_kind) => {
                ask(*node, &machine::Request::Hold(fault, *fault_kind))
            }
            Self::Link(link) => {
                wire::ask(&socket("router"), &router::Request::Hold(fault, link.clone()))
            }
        }
    }

    /// Releases the fault, and returns how many packets it affected.
    pub(crate) fn release(&self, fault: FaultId) -> anyhow::Result<u64> {
        match self {
            Self::Machine(node, _) => {
                ask(*node, &machine::Request::Release(Some(fault))).map(|()| 0)
            }
            Self::Link(_) => wire::ask(&socket("router"), &router::Request::Release(Some(fault))),
        }
    }
}

/// Releases every fault, and starts every stopped node.
pub(crate) fn release_all() -> anyhow::Result<()> {
    wire::ask::<u64>(&socket("router"), &router::Request::Release(None))?;
    Node::ALL.into_iter().try_for_each(|node| ask(node, &machine::Request::Release(None)))
}

/// Sends a request to a node's machine.
pub(crate) fn ask<A: DeserializeOwned>(
    node: Node,
    request: &machine::Request,
) -> anyhow::Result<A> {
    wire::ask(&socket(node), request).with_context(|| format!("on {node}"))
}

pub(crate) fn look(node: Node) -> anyhow::Result<NodeStatus> {
    ask(node, &machine::Request::Look)
}

/// Runs a shell script on a node's machine, in the volume, and returns its output.
pub(crate) fn shell_on(node: Node, script: &str) -> anyhow::Result<String> {
    ask(node, &machine::Request::Shell(script.to_owned()))
}

/// Returns a builder for a caller's client, without endpoints.
pub(crate) fn caller(name: &str) -> Builder {
    caller_in(&path(CALLERS), name)
}

/// Returns a builder with a bearer token, without endpoints.
pub(crate) fn bearer(token: &str) -> Builder {
    twinkeep_client::Client::builder()
        .root_file(path(CALLERS).join("endpoint-root.pem"))
        .token(token)
}

/// The entry point of the clients' container: initializes the cluster, and keeps the container
/// running for later commands.
pub(crate) fn serve_clients(plan: Plan) -> anyhow::Result<()> {
    route_through(plan, None)?;
    if !path(OUTCOME).exists() {
        let outcome =
            ceremony::begin(plan).map_or_else(|error| with_exit_logs(&error), |()| String::new());
        fs::write(path("outcome.new"), outcome)?;
        fs::rename(path("outcome.new"), path(OUTCOME))?;
    }
    loop {
        std::thread::park();
    }
}

/// Adds the last log lines of exited nodes to an error, because they usually show its cause.
fn with_exit_logs(error: &anyhow::Error) -> String {
    let last = |node| Some(format!("\n{node} exited: {}", look(node).ok()?.ends.pop()?.said));
    format!("{error:#}{}", Node::ALL.into_iter().filter_map(last).collect::<String>())
}

/// Waits until the cluster is initialized.
pub(crate) fn until_ready() -> anyhow::Result<()> {
    let outcome = until(READY_MAX, || fs::read_to_string(path(OUTCOME)).context("timed out"));
    match outcome.unwrap_or_else(|error| error.to_string()) {
        why if why.is_empty() => Ok(()),
        why => bail!("the cluster was not initialized: {why}"),
    }
}

/// Retries until success. Returns the last error at the deadline.
pub(crate) fn until<T>(
    limit: Duration,
    mut try_it: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match try_it() {
            Err(_) if began.elapsed() < limit => std::thread::sleep(PAUSE),
            outcome => return outcome,
        }
    }
}

/// Reads until the value is the expected one or the time is over, and returns the last result.
pub(crate) fn poll<T>(
    limit: Duration,
    mut read: impl FnMut() -> anyhow::Result<T>,
    is_expected: impl Fn(&T) -> bool,
) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        let result = read();
        if result.as_ref().is_ok_and(&is_expected) || began.elapsed() >= limit {
            return result;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Routes all traffic of a node's or the clients' container through the router, and none through
/// the host.
pub(crate) fn route_through(plan: Plan, node: Option<Node>) -> anyhow::Result<()> {
    let router = plan.router(node.map(Node::zone));
    // With segmentation offload, the router would see many segments as one large packet.
    shell(&format!("ip link set eth0 gso_max_segs 1 && ip route replace default via {router}"))?;
    if let Some(neighbour) = node.and_then(Node::neighbour) {
        shell(&format!("ip route replace {} via {router}", plan.address(neighbour)))?;
    }
    Ok(())
}

/// Tells whether this process runs in a container of a testbed.
pub(crate) fn is_inside() -> bool {
    socket("router").exists()
}

pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(VOLUME).join(name)
}

pub(crate) fn socket(container: impl Display) -> PathBuf {
    path(&format!("{container}.sock"))
}

/// Returns the path of a node's log, which covers all its restarts.
pub(crate) fn log_of(node: Node) -> PathBuf {
    path(&format!("logs/{node}.log"))
}
