//! A testbed as its operators see it, from the clients' container: the volume that all containers share, the machines, the router.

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
use crate::plan::{Node, Plan, Zone};
use crate::router::{self, Link};
use crate::wire::{self, shell};

/// Where the volume is mounted.
const VOLUME: &str = "/testbed";
/// The folder in it with the callers' certificates.
pub(crate) const CALLERS: &str = "callers";
/// The file that says how the ceremony went: it is empty, or holds the error.
const OUTCOME: &str = "outcome";
/// Longest wait for containers to start and the cluster to begin.
const READY_MAX: Duration = Duration::from_secs(180);
/// Time between two tries.
const PAUSE: Duration = Duration::from_millis(100);
/// Time between two reads of [`poll`].
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Names a fault for as long as it is held. What it draws, it draws from this number.
pub(crate) type FaultId = u64;

/// Something that can be held wrong.
#[derive(Clone, Debug)]
pub(crate) enum FaultSpec {
    Machine(Node, MachineFault),
    Link(Link),
}

impl FaultSpec {
    /// Begins it, or changes what is held on a machine under this id.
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

    /// Ends it. Returns how many packets have met it.
    pub(crate) fn release(&self, fault: FaultId) -> anyhow::Result<u64> {
        match self {
            Self::Machine(node, _) => {
                ask(*node, &machine::Request::Release(Some(fault))).map(|()| 0)
            }
            Self::Link(_) => wire::ask(&socket("router"), &router::Request::Release(Some(fault))),
        }
    }
}

/// Ends every fault, and starts every node that does not run.
pub(crate) fn release_all() -> anyhow::Result<()> {
    wire::ask::<u64>(&socket("router"), &router::Request::Release(None))?;
    Node::ALL.into_iter().try_for_each(|node| ask(node, &machine::Request::Release(None)))
}

/// Asks a node's machine.
pub(crate) fn ask<A: DeserializeOwned>(
    node: Node,
    request: &machine::Request,
) -> anyhow::Result<A> {
    wire::ask(&socket(node), request).with_context(|| format!("on {node}"))
}

pub(crate) fn look(node: Node) -> anyhow::Result<NodeStatus> {
    ask(node, &machine::Request::Look)
}

/// Runs a line of shell on a node's machine, in the volume, and returns what it printed.
pub(crate) fn shell_on(node: Node, script: &str) -> anyhow::Result<String> {
    ask(node, &machine::Request::Shell(script.to_owned()))
}

/// Begins a client of a caller, without endpoints.
pub(crate) fn caller(name: &str) -> Builder {
    caller_in(&path(CALLERS), name)
}

/// Is the clients' container: begins the cluster, and stays for whoever wants to run something here.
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

/// Adds to an error why nodes have ended, which is most often its cause.
fn with_exit_logs(error: &anyhow::Error) -> String {
    let last = |node| Some(format!("\n{node} has ended: {}", look(node).ok()?.ends.pop()?.said));
    format!("{error:#}{}", Node::ALL.into_iter().filter_map(last).collect::<String>())
}

/// Waits until the cluster has begun.
pub(crate) fn until_ready() -> anyhow::Result<()> {
    let outcome =
        until(READY_MAX, || fs::read_to_string(path(OUTCOME)).context("it takes too long"));
    match outcome.unwrap_or_else(|error| error.to_string()) {
        why if why.is_empty() => Ok(()),
        why => bail!("the cluster has not begun: {why}"),
    }
}

/// Tries until it works; once the time is over, the last failure is the error.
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

/// Sends all that leaves this container's network to the router, and none of it to the host.
pub(crate) fn route_through(plan: Plan, zone: Option<Zone>) -> anyhow::Result<()> {
    shell(&format!("ip route replace default via {}", plan.router(zone))).map(drop)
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

/// Returns the file with all that a node has said, in all its lives.
pub(crate) fn log_of(node: Node) -> PathBuf {
    path(&format!("logs/{node}.log"))
}
