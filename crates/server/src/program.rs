//! The command line of `twinkeepd`, and what a process does once: it protects itself, tests its primitives, starts its runtime.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};
use twinkeep_pki::text::plain;
use twinkeep_sysmem::turns;

use crate::config::{self, Config};
use crate::host::{Host, System};
use crate::telemetry::Telemetry;
use crate::{metrics, node, offline, resource_limits};

/// A node of a Twinkeep cluster.
#[derive(Debug, Parser)]
#[command(name = "twinkeepd", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs the node until it is told to stop.
    Run {
        /// The node's configuration.
        #[arg(long, default_value = "/etc/twinkeep/twinkeepd.toml")]
        config: PathBuf,
    },
    /// Prints the node's certificate signing request, for `twinkeep cluster order`, and its key's digest, for
    /// the operators; makes the key if need be.
    Identity {
        /// The node's configuration.
        #[arg(long, default_value = "/etc/twinkeep/twinkeepd.toml")]
        config: PathBuf,
    },
    /// Prints an example of a configuration with every field explained.
    ConfigExample,
    /// Prints the table of all metrics, for docs/observability.md.
    MetricsTable,
    /// Makes an operator's key, for the recovery bundle and for approvals, and prints its public half.
    OperatorKey(offline::operator::OperatorKey),
    /// Signs an order with an operator's key.
    OperatorApprove(offline::operator::OperatorApprove),
    /// Opens a recovery bundle with operators' keys and compares the root key's check value.
    RecoveryVerify(offline::recovery::RecoveryVerify),
    /// Ends the present life of the cluster on this node, which is stopped, and begins the next one here or makes
    /// room for it.
    RecoverApply(offline::recover::RecoverApply),
    /// Gives a node that joins empty its former life back, where the next one never begins.
    RecoverUndo(offline::undo::RecoverUndo),
    /// Lists the changes in the log of a lost node that the recovered cluster does not have.
    RecoverExport(offline::export::RecoverExport),
    /// Says where this node stands, and makes the key of the one that is to take its place. For `twinkeep heal`.
    HealPrepare(offline::heal::Damaged),
    /// Sets this node's files aside, and leaves that key and the pass on standard input in their place. For `twinkeep heal`.
    HealSwitch(offline::heal::Damaged),
    /// Begins the next life of the cluster on this fresh node with a saved snapshot and the recovery bundle.
    SnapshotRestore(offline::snapshot::SnapshotRestore),
    /// Opens a saved snapshot with the recovery bundle, to its end, and writes nothing.
    SnapshotVerify(offline::snapshot::SnapshotVerify),
    /// Checks the audit log in a node's folder.
    AuditVerify(offline::audit::AuditVerify),
    /// Checks every cryptographic primitive against published answers.
    SelfTest,
}

/// Does what the arguments of this process say, and ends it.
#[must_use]
pub fn main() -> ExitCode {
    // First of all: from here on no core is dumped and no process of the same user reads this memory.
    if let Err(error) = twinkeep_sysmem::process::harden() {
        eprintln!("twinkeepd: cannot protect the process: {error}");
        return ExitCode::FAILURE;
    }
    let done = act(Arguments::parse().command).and_then(|()| unless_closed(io::stdout().flush()));
    if let Err(error) = &done {
        // Further lines are indented, so that a file name with a line break cannot pass for a message of its own.
        let lines: Vec<_> = format!("{error:#}").split('\n').map(plain).collect();
        // With standard error closed, the exit code is all that is left to tell.
        let _ = writeln!(io::stderr(), "twinkeepd: {}", lines.join("\n  "));
    }
    // A node that must not go on has waited for none of its threads, and one that was told to stop only for a second.
    twinkeep_sysmem::process::end(done.is_err().into())
}

/// Ignores that the reader of standard output has gone, so that the result decides the exit code.
pub(crate) fn unless_closed(printed: io::Result<()>) -> anyhow::Result<()> {
    match printed {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => Ok(printed?),
    }
}

fn act(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Run { config } => run(&config),
        Command::Identity { config } => offline::identity::print(&Config::load(&config)?),
        Command::ConfigExample => {
            print!("{}", config::example());
            Ok(())
        }
        Command::MetricsTable => {
            print!("{}", metrics::table());
            Ok(())
        }
        Command::OperatorKey(command) => command.run(),
        Command::OperatorApprove(command) => command.run(),
        Command::RecoveryVerify(command) => command.run(),
        Command::RecoverApply(command) => command.run(),
        Command::RecoverUndo(command) => command.run(),
        Command::RecoverExport(command) => command.run(),
        Command::HealPrepare(node) => node.prepare(),
        Command::HealSwitch(node) => node.switch(),
        Command::SnapshotRestore(command) => command.run(),
        Command::SnapshotVerify(command) => command.run(),
        Command::AuditVerify(command) => command.run(),
        Command::SelfTest => {
            self_test()?;
            println!("every primitive gives its published answers");
            Ok(())
        }
    }
}

fn run(config: &std::path::Path) -> anyhow::Result<()> {
    let config = Config::load(config)?;
    let telemetry = Telemetry::start(&config)?;
    if cfg!(twinkeep_controls) {
        tracing::warn!("this build is for tests: TWINKEEP_WITHOUT switches guarantees off");
    }
    resource_limits::prepare(&config)?;
    self_test()?;
    // Heartbeats, control work and logs are done in a moment, and a flood of calls must not keep them waiting. All threads
    // have this from here, but those that choose other turns: callers' and workers'. Failing costs fairness, not
    // correctness.
    if let Err(error) = turns::shorten(turns::MOMENT) {
        tracing::warn!(%error, "heartbeats wait for other threads to end their turns");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("twinkeepd")
        .build()
        .context("cannot start the runtime")?;
    let host: Arc<dyn Host> = Arc::new(System);
    let ended = runtime.block_on(async {
        // From here on SIGHUP does not end the process, whatever the node's role and state.
        let _hangup = signal(SignalKind::hangup()).context("cannot handle SIGHUP")?;
        node::run(config, &host, &telemetry.scrape).await
    });
    // Blocking work that hangs on a dead disk must not keep the process.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    telemetry.end();
    ended
}

/// A node whose primitives give wrong answers takes no key in.
fn self_test() -> anyhow::Result<()> {
    twinkeep_crypto::self_test().context("the self-test failed")?;
    twinkeep_keyring::self_test().context("the self-test failed")
}
