//! `twinkeep-bench`: measures a cluster against its baselines.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use twinkeep_benches::{EchoArguments, HsmOptions, Options, ScaleOptions, SofthsmArguments};

/// Measures a cluster against its baselines; writes reports/bench.json and reports/bench.svg.
#[derive(Debug, Parser)]
#[command(name = "twinkeep-bench", version, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(flatten)]
    options: Options,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measures keys in SoftHSM beside the token's own rate; writes reports/bench-hsm.json.
    Hsm(HsmOptions),
    /// Measures write rates, costs in a large cluster and a busy neighbor; writes
    /// reports/bench-scale.json.
    Scale(ScaleOptions),
    /// Runs the empty service that unary calls are compared with; ends with its standard input.
    #[command(hide = true)]
    Echo(EchoArguments),
    /// Times SoftHSM; the environment names its configuration.
    #[command(hide = true)]
    Softhsm(SofthsmArguments),
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let done = match arguments.command {
        Some(Command::Echo(echo)) => twinkeep_benches::run_echo(&echo),
        Some(Command::Softhsm(softhsm)) => twinkeep_benches::run_softhsm(&softhsm),
        Some(Command::Hsm(hsm)) => twinkeep_benches::run_hsm(&hsm),
        Some(Command::Scale(scale)) => twinkeep_benches::run_scale(&scale),
        None => twinkeep_benches::run(&arguments.options),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("twinkeep-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}
