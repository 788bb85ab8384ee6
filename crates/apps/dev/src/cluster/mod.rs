//! `twinkeep dev`: a whole cluster as five processes on this machine.

mod alibaba;
mod aws;
mod console;
mod demo;
mod env_file;
mod external;
mod foreground;
mod hsm;
mod hung_disk;
pub(crate) mod load;
pub(crate) mod loss;
pub(crate) mod process;
mod quick_start;
mod removed;
pub(crate) mod sync_fault;
pub(crate) mod up;
mod vault;
pub(crate) mod verify;
mod view;
mod witness;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::Signal;
use twinkeep_cli_base::ui::output::{Format, said, show};

use crate::layout::{DevNode, Layout, Settings};
use view::{Processes, Ready};

/// A cluster of five processes on this machine, for trying things out.
#[derive(Debug, clap::Args)]
pub struct Dev {
    /// The cluster's directory.
    #[arg(long, env = "TWINKEEP_HOME", default_value = ".dev", global = true)]
    home: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Start the cluster, creating it if necessary.
    Up(Box<Up>),
    /// Start the web console in the background, and print a sign-in link.
    Console,
    /// Stop the cluster and its console. Keys are kept.
    Down,
    /// Show which processes are running.
    Status,
    /// Kill all nodes in a zone, simulating a power failure.
    KillZone {
        /// `a`, `b` or `w`.
        zone: String,
    },
    /// Restart the nodes in a zone.
    StartZone {
        /// `a`, `b` or `w`.
        zone: String,
    },
    /// Kill one node.
    KillNode {
        /// `a1`, `a2`, `b1`, `b2` or `w`.
        node: String,
    },
    /// Restart one node.
    StartNode {
        /// `a1`, `a2`, `b1`, `b2` or `w`.
        node: String,
    },
    /// Add a data node to a zone as a learner.
    AddNode {
        /// The node's name, for example `a3`.
        node: String,
        /// The node's zone: `a` or `b`.
        #[arg(long)]
        zone: String,
    },
    /// Kill a zone under load, or inject another fault, and measure the impact on callers.
    Demo {
        /// The fault to inject. `hung-disk` blocks the leader's disk syncs for ten seconds, and
        /// needs a build from source.
        #[arg(long, value_enum, default_value_t = DemoFault::ZoneLoss)]
        fault: DemoFault,
    },
}

#[derive(Debug, clap::Args)]
struct Up {
    #[command(flatten)]
    settings: Settings,
    /// Also write credentials for Alibaba Cloud, AWS and Vault clients to `alibaba/`, `aws/`
    /// and `vault/` in the cluster's directory.
    #[arg(long)]
    sdk_credentials: bool,
    /// Prepare the cluster for a first try, as `make run` does: enable a new first instance in the
    /// nodes' VPC, name a new cluster's nodes, start the console, and print commands to paste.
    #[arg(long, conflicts_with = "foreground")]
    quick_start: bool,
    /// Keep running, and stop the cluster on Ctrl-C or SIGTERM.
    #[arg(long)]
    foreground: bool,
    /// With --foreground: also serve gRPC on this address, such as 0.0.0.0:7100 in a container,
    /// and write the context file `callers/listen.toml` for it.
    #[arg(long, value_name = "IP:PORT", requires = "foreground")]
    listen: Option<SocketAddr>,
    /// With --foreground: also serve HTTPS on this address.
    #[arg(long, value_name = "IP:PORT", requires = "foreground")]
    listen_https: Option<SocketAddr>,
}

impl Up {
    /// Starts the cluster, and returns how long that took.
    async fn start(self, home: &Path) -> anyhow::Result<(Layout, Duration)> {
        let started = Instant::now();
        let layout = up::up(home, self.settings).await?;
        if self.sdk_credentials {
            alibaba::write_credentials(&layout).await?;
            aws::write_credentials(&layout).await?;
            vault::write_credentials(&layout).await?;
        }
        Ok((layout, started.elapsed()))
    }
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum DemoFault {
    ZoneLoss,
    HungDisk,
}

impl Dev {
    /// Runs the command.
    pub async fn run(self, format: Format) -> anyhow::Result<()> {
        // Processes are identified by the paths on their command lines, which must not depend on
        // the working directory.
        let home = &std::path::absolute(&self.home)?;
        let done = match self.command {
            Command::Up(up) if up.foreground => return foreground::run(home, *up, format).await,
            Command::Up(up) if up.quick_start => {
                return Box::pin(quick_start::run(home, *up, format)).await;
            }
            Command::Up(up) => {
                let (layout, took) = (*up).start(home).await?;
                return show(format, &Ready::of(&layout, took));
            }
            Command::Status => return show(format, &Processes::of(&Layout::open(home)?)),
            Command::Demo { fault: DemoFault::ZoneLoss } => return demo::demo(home, format).await,
            Command::Demo { fault: DemoFault::HungDisk } => {
                return Box::pin(hung_disk::demo(home, format)).await;
            }
            Command::Console => return show(format, &console::start(&Layout::open(home)?).await?),
            Command::Down => {
                let layout = Layout::open(home)?;
                console::stop(&layout).await;
                stop_all(&layout)?
            }
            Command::KillZone { zone } => kill(&Layout::open(home)?, &zone)?,
            Command::StartZone { zone } => start(home, &zone).await?,
            Command::KillNode { node } => {
                let layout = Layout::open(home)?;
                process::stop(&layout, named(&layout, &node)?, Signal::KILL)?;
                format!("node {node} was killed; restart it with `twinkeep dev start-node {node}`")
            }
            Command::StartNode { node } => {
                let layout = Layout::open(home)?;
                start_node(&layout, named(&layout, &node)?).await?;
                format!("node {node} is running again")
            }
            Command::AddNode { node, zone } => add(home, &node, &zone).await?,
        };
        said(format, done)
    }
}

fn named<'a>(layout: &'a Layout, name: &str) -> anyhow::Result<&'a DevNode> {
    let names =
        || layout.nodes().iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
    layout
        .nodes()
        .iter()
        .find(|node| node.name == name)
        .with_context(|| format!("there is no node `{name}`; the nodes are {}", names()))
}

fn stop_all(layout: &Layout) -> anyhow::Result<String> {
    // Signal all nodes before waiting for any. Otherwise the last nodes would hold useless
    // elections.
    for node in layout.nodes() {
        process::signal_only(layout, node, Signal::TERM)?;
    }
    for node in layout.nodes() {
        process::stop(layout, node, Signal::TERM)?;
    }
    Ok("stopped; `twinkeep dev up` restarts the cluster with its keys".to_owned())
}

fn kill(layout: &Layout, zone: &str) -> anyhow::Result<String> {
    for node in layout.zone(zone)? {
        process::signal_only(layout, node, Signal::KILL)?;
    }
    // An immediate restart must not find the processes still exiting.
    for node in layout.zone(zone)? {
        process::stop(layout, node, Signal::KILL)?;
    }
    Ok(format!("zone {zone} was killed; restart it with `twinkeep dev start-zone {zone}`"))
}

async fn start(home: &Path, zone: &str) -> anyhow::Result<String> {
    let layout = Layout::open(home)?;
    let nodes: Vec<_> = layout.zone(zone)?.into_iter().cloned().collect();
    for node in &nodes {
        process::start(&layout, node)?;
    }
    let unlisted = removed::wait(&layout, &nodes).await?;
    if !unlisted.is_empty() {
        // Held during the wait above, it would keep out the `dev up` that brings a majority back.
        let _lock = process::lock(home)?;
        removed::retire(&mut Layout::open(home)?, unlisted).await?;
    }
    Ok(format!("zone {zone} is serving again"))
}

async fn start_node(layout: &Layout, node: &DevNode) -> anyhow::Result<()> {
    process::start(layout, node)?;
    if node.witness {
        return witness::wait_until_started(layout, node).await;
    }
    up::wait_until_serving(layout, node).await
}

async fn add(home: &Path, name: &str, zone: &str) -> anyhow::Result<String> {
    let _lock = process::lock(home)?;
    let mut layout = Layout::open(home)?;
    let node = layout.beside(name, zone)?;
    let admin = up::client(&layout, up::ADMIN)?;
    let id = up::join(&layout, &admin, &node).await?;
    layout.add(node.clone())?;
    up::wait_until_serving(&layout, &node).await?;
    Ok(format!(
        "node {name} has joined as node {id}, a serving learner; use `twinkeep cluster promote` \
         to add voters, keeping the same number in both zones"
    ))
}
