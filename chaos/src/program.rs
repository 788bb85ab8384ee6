//! The command line of `twinkeep-testbed`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::hand::Hand;
use crate::host::Compose;
use crate::plan::{Node, Plan};
use crate::{host, machine, report, router, run, testbed};

/// A cluster of two zones and a witness in containers, and what breaks it.
///
/// Places are the zones `a`, `b` and `w`, the nodes `a1`, `a2`, `b1` and `b2`, and `clients`. A fault lasts until `heal`.
#[derive(Debug, Parser)]
#[command(name = "twinkeep testbed", bin_name = "twinkeep testbed", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Starts the containers and begins a cluster in them; `make testbed-up` builds their image first.
    Up,
    /// Removes the containers, with all keys in them.
    Down,
    #[command(flatten)]
    Hand(Hand),
    /// Lets faults loose on a testbed of its own, judges what callers saw, and writes a report.
    Chaos(host::Chaos),
    /// Judges the history of a run again, and writes its report anew beside it.
    Judge {
        /// The run's `history.jsonl`.
        history: PathBuf,
    },
    /// What the containers run.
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
    /// Waits until the cluster has begun.
    Ready,
    Run(run::Asked),
}

/// Does what the arguments of this process say.
#[must_use]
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
        Command::Hand(hand) if testbed::is_inside() => return hand.run(),
        Command::Hand(_) => return Compose::by_hand().pass_on(std::env::args().skip(1)),
        Command::Chaos(chaos) => return chaos.run(),
        Command::Judge { history } => return report::judge(&history),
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
    fn commands_of_the_documentation_are_understood() {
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
