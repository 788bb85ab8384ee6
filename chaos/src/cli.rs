//! The command line of `twinkeep-testbed`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::host::Compose;
use crate::manual::Manual;
use crate::plan::{Node, Plan};
use crate::{host, machine, report, router, run, testbed};

/// Run a cluster of two zones and a witness in containers, and inject faults into it.
///
/// Targets are the zones `a`, `b` and `w`, the nodes `a1`, `a2`, `b1` and `b2`, and `clients`. A
/// fault lasts until `heal`.
#[derive(Debug, Parser)]
#[command(name = "twinkeep testbed", bin_name = "twinkeep testbed", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start the containers and initialize a cluster; `make testbed-up` builds the image first.
    Up,
    /// Remove the containers and all their keys.
    Down,
    #[command(flatten)]
    Manual(Manual),
    /// Inject random faults into a new testbed, check the callers' history, and write a report.
    Chaos(host::Chaos),
    /// Check the history of a run again, and rewrite its report in the same directory.
    Judge {
        /// The run's `history.jsonl`.
        history: PathBuf,
    },
    /// The containers' entry points.
    #[command(subcommand, hide = true)]
    Inside(Inside),
}

#[derive(Debug, Subcommand)]
enum Inside {
    Machine {
        node: Node,
    },
    Router,
    Clients,
    /// Wait until the cluster is initialized.
    Ready,
    Run(run::RunOptions),
}

/// Runs the command that this process's arguments name.
pub fn main() -> ExitCode {
    act(Arguments::parse().command).unwrap_or_else(|error| {
        eprintln!("twinkeep testbed: {error:#}");
        ExitCode::FAILURE
    })
}

fn act(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Up => host::up()?,
        Command::Down => host::down()?,
        Command::Manual(manual) if testbed::is_inside() => return manual.run(),
        Command::Manual(_) => return Compose::manual_testbed().forward(std::env::args().skip(1)),
        Command::Chaos(chaos) => return chaos.run(),
        Command::Judge { history } => return report::check_history(&history),
        Command::Inside(inside) => inside.run(Plan::of_container()?)?,
    }
    Ok(ExitCode::SUCCESS)
}

impl Inside {
    fn run(self, plan: Plan) -> anyhow::Result<()> {
        match self {
            Self::Machine { node } => machine::serve(plan, node),
            Self::Router => router::serve(plan),
            Self::Clients => testbed::serve_clients(plan),
            Self::Ready => testbed::until_ready(),
            Self::Run(asked) => run::run(plan, &asked),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documented_commands_parse() {
        let book = include_str!("../../deploy/testbed/README.md");
        let commands = book.lines().filter_map(|line| line.strip_prefix("twinkeep testbed "));
        let commands: Vec<_> = commands.filter_map(|line| line.split('#').next()).collect();
        assert!(commands.len() > 10);
        for command in commands {
            let words = ["testbed"].into_iter().chain(command.split_whitespace());
            Arguments::try_parse_from(words).unwrap_or_else(|error| panic!("{command}: {error}"));
        }
    }
}
