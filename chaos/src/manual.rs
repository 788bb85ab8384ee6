//! Manual fault injection: `twinkeep testbed cut a b`, `kill zone a`, `heal`. The host forwards
//! these commands to the clients' container.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::value_parser;

use crate::machine::{MachineFault, Part, Request};
use crate::plan::{Node, Place};
use crate::router::{Effect, Link, Shape};
use crate::testbed::{self, FaultId, FaultSpec};

/// Time for a replacement node to catch up.
const HEAL_MAX: Duration = Duration::from_secs(60);

/// Time for a node to check its files at startup.
const START_MAX: Duration = Duration::from_secs(1);

/// What an operator does to a testbed.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Manual {
    /// Drop the packets between two targets.
    Cut {
        #[command(flatten)]
        ends: LinkEnds,
        /// Reset their connections instead.
        #[arg(long)]
        refuse: bool,
        /// Drop only IP packets larger than this, without an ICMP error: an MTU black hole.
        #[arg(
            long,
            value_name = "BYTES",
            conflicts_with = "refuse",
            value_parser = value_parser!(u16).range(68..1500)
        )]
        mtu: Option<u16>,
    },
    /// Delay, drop, reorder, duplicate or throttle the packets between two targets.
    Delay {
        #[command(flatten)]
        ends: LinkEnds,
        /// The delay of each packet, such as 20ms.
        #[arg(value_parser = humantime::parse_duration)]
        delay: Duration,
        /// The maximum additional random delay.
        #[arg(long, value_parser = humantime::parse_duration, default_value = "0ms")]
        jitter: Duration,
        /// Share of packets that are lost.
        #[arg(
            long,
            value_name = "PERCENT",
            default_value_t = 0,
            value_parser = value_parser!(u32).range(..=100)
        )]
        loss: u32,
        /// Share of packets that are reordered.
        #[arg(
            long,
            value_name = "PERCENT",
            default_value_t = 0,
            value_parser = value_parser!(u32).range(..=100)
        )]
        reorder: u32,
        /// Share of packets that arrive twice.
        #[arg(
            long,
            value_name = "PERCENT",
            default_value_t = 0,
            value_parser = value_parser!(u32).range(..=100)
        )]
        duplicate: u32,
        /// Kilobits a second in each direction; 0 for no limit.
        #[arg(long, value_name = "KBIT", default_value_t = 0)]
        rate: u32,
    },
    /// Kill nodes (SIGKILL).
    Kill {
        #[command(flatten)]
        targets: Targets,
        /// Also discard the unsynced writes on their disks.
        #[arg(long)]
        power_cut: bool,
    },
    /// Pause nodes (SIGSTOP).
    Stop(Targets),
    /// Shut nodes down gracefully (SIGTERM).
    Drain(Targets),
    /// Make a node's disk slow, hung, full or failing.
    Disk {
        node: Node,
        /// `hung`, `full`, `failing`, or how long each sync takes, such as 200ms.
        #[arg(value_parser = disk_fault)]
        fault: MachineFault,
    },
    /// Skew a node's wall clock.
    Clock {
        node: Node,
        /// Seconds ahead; behind if negative.
        #[arg(allow_negative_numbers = true)]
        seconds: i32,
    },
    /// Kill a node, flip bits on its disk, and restart it.
    Flip { node: Node, part: Part },
    /// Release every fault and start every node. With a node: run `twinkeep heal` on its machine
    /// and approve the order.
    Heal { node: Option<Node> },
    /// Start a node that has exited by itself.
    Start { node: Node },
    /// Print a node's logs.
    Logs { node: Node },
    /// Run `twinkeep` in the clients' container, as a caller who may create and use keys and
    /// operate the cluster.
    #[command(disable_help_flag = true)]
    Cli {
        /// Its arguments, such as `cluster status`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

/// The two ends of a link.
#[derive(Debug, clap::Args)]
pub(crate) struct LinkEnds {
    /// A zone, a node or `clients`.
    from: Place,
    /// A second target.
    to: Place,
    /// Leave the reverse direction unaffected.
    #[arg(long)]
    one_way: bool,
}

/// Some nodes.
#[derive(Debug, clap::Args)]
pub(crate) struct Targets {
    /// `zone a`, or nodes, such as `a1 w`.
    #[arg(required = true)]
    names: Vec<String>,
}

impl Manual {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Cut { ends, mtu: Some(mtu), .. } => ends.hold(Effect::DropOver(mtu))?,
            Self::Cut { ends, refuse, mtu: None } => {
                ends.hold(if refuse { Effect::Refuse } else { Effect::Drop })?
            }
            Self::Delay { ends, delay, jitter, loss, reorder, duplicate, rate } => {
                ends.hold(Effect::Shape(Shape {
                    delay,
                    jitter,
                    loss_percent: loss,
                    reorder_percent: reorder,
                    duplicate_percent: duplicate,
                    kbit_s: rate,
                }))?
            }
            Self::Kill { targets, power_cut: true } => {
                hold(&targets.nodes()?, MachineFault::PowerCut)?
            }
            Self::Kill { targets, power_cut: false } => {
                hold(&targets.nodes()?, MachineFault::Killed)?
            }
            Self::Stop(targets) => hold(&targets.nodes()?, MachineFault::Stopped)?,
            Self::Drain(targets) => hold(&targets.nodes()?, MachineFault::Drained)?,
            Self::Disk { node, fault } => hold(&[node], fault)?,
            Self::Clock { node, seconds } => {
                hold(&[node], MachineFault::ClockAhead(i64::from(seconds) * 1000))?
            }
            Self::Flip { node, part } => flip(node, part)?,
            Self::Heal { node: Some(node) } => println!("{}", testbed::heal(node, HEAL_MAX)?),
            Self::Heal { node: None } => heal_all()?,
            Self::Start { node } => testbed::ask(node, &Request::Start)?,
            Self::Logs { node } => {
                return Err(Command::new("cat").arg(testbed::log_of(node)).exec().into());
            }
            Self::Cli { arguments } => {
                return Err(Command::new("twinkeep").args(arguments).exec().into());
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl LinkEnds {
    fn hold(self, effect: Effect) -> anyhow::Result<()> {
        let Self { from, to, one_way } = self;
        ensure!(from != to, "both ends are {from}: name two different targets");
        FaultSpec::Link(Link { is_one_way: one_way, ..Link::between(from, vec![to], effect) })
            .hold(own_id())?;
        let way = if one_way { "from" } else { "between" };
        println!(
            "in force {way} {from} {} {to}, until `twinkeep testbed heal`",
            if one_way { "to" } else { "and" }
        );
        Ok(())
    }
}

impl Targets {
    fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        let mut nodes = Vec::new();
        for name in self.names.iter().filter(|name| *name != "zone") {
            match name.parse() {
                Ok(Place::Zone(zone)) => nodes.extend(zone.nodes()),
                Ok(Place::Node(node)) => nodes.push(node),
                _ => bail!("`{name}` is not a zone or node; use a, b, w, a1, a2, b1 or b2"),
            }
        }
        ensure!(!nodes.is_empty(), "which zone? a, b or w");
        Ok(nodes)
    }
}

fn hold(nodes: &[Node], fault_kind: MachineFault) -> anyhow::Result<()> {
    for node in nodes {
        FaultSpec::Machine(*node, fault_kind).hold(own_id())?;
        println!("{fault_kind:?} is in force on {node}, until `twinkeep testbed heal`");
    }
    Ok(())
}

fn heal_all() -> anyhow::Result<()> {
    testbed::release_all()?;
    std::thread::sleep(START_MAX);
    println!(
        "every fault is released; `twinkeep testbed cli cluster status` should show a healthy \
         cluster within seconds\nif a zone stays degraded after repeated faults, run `twinkeep \
         testbed cli zone undrain ZONE`"
    );
    for node in Node::ALL {
        if !testbed::look(node)?.runs {
            println!(
                "but {node} does not run: see `twinkeep testbed logs {node}`, and perhaps \
                 `twinkeep testbed heal {node}`"
            );
        }
    }
    Ok(())
}

fn flip(node: Node, part: Part) -> anyhow::Result<()> {
    let killed = FaultSpec::Machine(node, MachineFault::Killed);
    killed.hold(own_id())?;
    let flipped: anyhow::Result<Vec<String>> = testbed::ask(node, &Request::Flip(part, own_id()));
    killed.release(own_id())?;
    let flipped = flipped?;
    flipped.first().with_context(|| {
        format!(
            "{node} was restarted, and has no such file yet: a snapshot takes about 200 changes"
        )
    })?;
    println!(
        "flipped: {}\nread its log with `twinkeep testbed logs {node}`",
        flipped.join("\nflipped: ")
    );
    Ok(())
}

fn disk_fault(text: &str) -> Result<MachineFault, &'static str> {
    match text {
        "hung" => Ok(MachineFault::HungDisk),
        "full" => Ok(MachineFault::FullDisk),
        "failing" => Ok(MachineFault::FailingSyncs),
        time => humantime::parse_duration(time)
            .map(MachineFault::SlowDisk)
            .map_err(|_| "write hung, full, failing or a time such as 200ms"),
    }
}

/// Each command is a separate process in the same container.
fn own_id() -> FaultId {
    std::process::id().into()
}
