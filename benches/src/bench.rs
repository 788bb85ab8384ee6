//! What cells work with: the servers, how long to measure, and the report.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Pid;
use tempfile::TempDir;
use twinkeep_report::{Report, Target, Value};
use twinkeep_tests::Node;

use crate::cells::{Cell, wide};
use crate::load::window::Timing;
use crate::run::Options;
use crate::series::ROUNDS_MAX;
use crate::servers::certificates;
use crate::servers::cluster::Nodes;
use crate::servers::echo::Echo;

/// What cells work with.
pub(crate) struct Bench {
    /// The cluster.
    pub(crate) nodes: Nodes,
    /// The node that leads, and one that follows.
    pub(crate) leader: Node,
    /// A node of the other zone.
    pub(crate) follower: Node,
    /// The empty service.
    pub(crate) echo: Echo,
    /// Room for files on the cluster's disk.
    pub(crate) folder: TempDir,
    /// What was found.
    pub(crate) report: Report,
    /// The chosen part of the wide table.
    pub(crate) wide: wide::Selection,
    /// The nodes of the current cell's second cluster.
    second_cluster: Vec<Pid>,
    quick: bool,
    profiles: Option<PathBuf>,
    /// The directory of the build that `--against` names.
    other_build: Option<PathBuf>,
}

/// How thorough a comparison is.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Effort {
    /// For figures without a target.
    Glance,
    /// For figures with one.
    Gate,
}

impl Bench {
    /// Starts the cluster and the echo servers.
    pub(crate) async fn start(options: &Options) -> anyhow::Result<Self> {
        println!("starting a cluster of five nodes, and the echo servers");
        let nodes = Nodes::start().await?;
        let folder = tempfile::Builder::new().prefix("twinkeep-bench-").tempdir()?;
        certificates::make(folder.path())?;
        let echo = Echo::start(folder.path())?;
        let (leader, follower) = nodes.leader_and_follower().await?;
        let report = Report::new();
        println!("{} at {}", report.machine(), report.commit());
        let (quick, profiles) = (options.quick, options.profiles.clone());
        Ok(Self {
            nodes,
            leader,
            follower,
            echo,
            folder,
            report,
            wide: options.wide.clone(),
            second_cluster: Vec::new(),
            quick,
            profiles,
            other_build: options.other_build()?,
        })
    }

    /// Runs one cell.
    pub(crate) async fn run_cell(&mut self, cell: &Cell) -> anyhow::Result<()> {
        println!("\n== {}: {}", cell.name, cell.what);
        self.second_cluster.clear();
        // The cell before may have moved the lead.
        (self.leader, self.follower) = self.nodes.leader_and_follower().await?;
        (cell.run)(self).await
    }

    /// Starts a cluster for the current cell. Like those of the first cluster, its nodes do not
    /// count as other processes.
    pub(crate) fn start_second_cluster(&mut self) -> anyhow::Result<Nodes> {
        let nodes = self.nodes.start_second()?;
        self.second_cluster.extend(nodes.processes()?);
        Ok(nodes)
    }

    /// As [`Self::start_second_cluster`], for the build that `--against` names.
    pub(crate) fn start_other_build(&mut self) -> anyhow::Result<Option<Nodes>> {
        let Some(programs) = &self.other_build else { return Ok(None) };
        let nodes = Nodes::start_build(programs)?;
        self.second_cluster.extend(nodes.processes()?);
        Ok(Some(nodes))
    }

    /// Tells whether only the way through the code counts.
    pub(crate) fn is_quick(&self) -> bool {
        self.quick
    }

    /// How long to measure once.
    pub(crate) fn timing(&self, effort: Effort) -> Timing {
        let ms = Duration::from_millis;
        let (warm_up, measure) = match (self.quick, effort) {
            (true, _) => (ms(30), ms(120)),
            (false, Effort::Glance) => (ms(200), ms(600)),
            (false, Effort::Gate) => (ms(300), ms(1700)),
        };
        Timing { warm_up, measure }
    }

    /// How often to measure.
    pub(crate) fn rounds(&self, effort: Effort) -> usize {
        match (self.quick, effort) {
            (true, _) => 1,
            (false, Effort::Glance) => 3,
            (false, Effort::Gate) => ROUNDS_MAX,
        }
    }

    /// Returns how many slices each subject gets in a round of a comparison, and their length.
    pub(crate) fn slices(&self, effort: Effort) -> (usize, Timing) {
        let ms = Duration::from_millis;
        match (self.quick, effort) {
            (true, _) => (1, self.timing(effort)),
            (false, Effort::Glance) => (1, Timing { warm_up: ms(60), measure: ms(300) }),
            (false, Effort::Gate) => (4, Timing { warm_up: ms(60), measure: ms(300) }),
        }
    }

    /// Where profiles go, if they are wanted.
    pub(crate) fn profiles(&self) -> Option<&Path> {
        self.profiles.as_deref()
    }

    /// Everything that runs for the benchmarks, beside this process and the subject of the moment.
    pub(crate) fn processes(&self) -> anyhow::Result<Vec<Pid>> {
        let mut processes = self.nodes.processes()?;
        processes.push(self.echo.server().process);
        processes.extend(&self.second_cluster);
        Ok(processes)
    }

    /// Adds a figure that is shown for its own sake.
    pub(crate) fn show(
        &mut self,
        name: impl Into<String>,
        value: impl Into<Value>,
        unit: &'static str,
    ) {
        self.report.add(name, value, unit, Target::None);
    }
}
