//! The command line of `twinkeepd`, and process startup: hardening, self-tests and the runtime.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};
use twinkeep_files::text::plain;
use twinkeep_sysmem::time_slice;

use crate::config::{self, Config};
use crate::host::{Host, System};
use crate::telemetry::{Telemetry, log_filter};
use crate::{metrics, node, offline, output, resource_limits};

/// The Twinkeep cluster node.
#[derive(Debug, Parser)]
#[command(name = "twinkeepd", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the node until it is stopped.
    Run {
        /// The node's configuration file.
        #[arg(long, default_value = "/etc/twinkeep/twinkeepd.toml")]
        config: PathBuf,
    },
    /// Print the node's certificate signing request, for `twinkeep cluster order`, and its key
    /// digest, role and zone, for operators. Generates the key if necessary.
    Identity {
        /// The node's configuration file.
        #[arg(long, default_value = "/etc/twinkeep/twinkeepd.toml")]
        config: PathBuf,
    },
    /// Check the keys and values of configuration files. Opens no other file and resolves no name.
    CheckConfig {
        /// A configuration file; may be repeated.
        #[arg(long, default_value = "/etc/twinkeep/twinkeepd.toml")]
        config: Vec<PathBuf>,
    },
    /// Print an example configuration with every field documented.
    ConfigExample,
    /// Print the table of all metrics, for docs/reference/telemetry.md.
    MetricsTable,
    /// Generate an operator key for the recovery bundle and approvals, and print its public key.
    OperatorKey(offline::operator::OperatorKey),
    /// Sign an order with an operator key.
    OperatorApprove(offline::operator::OperatorApprove),
    /// Store a share of a new root key from a handout, and sign a confirmation.
    OperatorConfirm(offline::ceremony::OperatorConfirm),
    /// Decrypt a recovery bundle with operator keys and verify the root key's check value.
    RecoveryVerify(offline::recovery::RecoveryVerify),
    /// End the current incarnation on this stopped node, then start the next one or prepare to join
    /// it.
    RecoverApply(offline::recover::RecoverApply),
    /// Restore the previous incarnation on a node that was to rejoin empty, if the recovery is
    /// abandoned.
    RecoverUndo(offline::undo::RecoverUndo),
    /// List the changes in a lost node's log that the recovered cluster lacks.
    RecoverExport(offline::export::RecoverExport),
    /// Print this node's placement and generate the key of its replacement. Used by `twinkeep
    /// heal`.
    HealPrepare(offline::heal::HealArgs),
    /// Move this node's files aside, and install the new key and the pass from standard input. Used
    /// by `twinkeep heal`.
    HealSwitch(offline::heal::HealArgs),
    /// Restore the cluster as a new incarnation on this fresh node, from a snapshot and the
    /// recovery bundle.
    SnapshotRestore(offline::snapshot::SnapshotRestore),
    /// Decrypt and verify a whole snapshot with the recovery bundle, without writing anything.
    SnapshotVerify(offline::snapshot::SnapshotVerify),
    /// Verify a node's audit log directory.
    AuditVerify(offline::audit::AuditVerify),
    /// Run known-answer tests on every cryptographic primitive.
    SelfTest,
}

/// Runs the command that the process's arguments name, and exits.
pub fn main() -> ExitCode {
    // This comes first: it disables core dumps and keeps other processes of the same user from
    // reading this memory.
    if let Err(error) = twinkeep_sysmem::process::harden() {
        eprintln!("twinkeepd: cannot protect the process: {error}");
        return ExitCode::FAILURE;
    }
    let done = dispatch(Arguments::parse().command).and_then(|()| output::check());
    if let Err(error) = &done {
        // Further lines are indented, so that a file name with a line break cannot pass for a
        // message of its own.
        let lines: Vec<_> = format!("{error:#}").split('\n').map(plain).collect();
        // If standard error is closed, only the exit code reports the failure.
        report(&lines.join("\n  "));
    }
    twinkeep_log::flush();
    // Threads may still be running: after a fatal error the node has not waited for them, and after
    // a shutdown signal only for a second.
    twinkeep_sysmem::process::end(done.is_err().into())
}

/// Writes a message to standard error, in one piece.
fn report(message: &str) {
    let _ = twinkeep_log::Output.write_all(format!("twinkeepd: {message}\n").as_bytes());
}

fn dispatch(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Run { config } => run(&config),
        Command::Identity { config } => offline::identity::print(&Config::load(&config)?),
        Command::CheckConfig { config } => {
            config.iter().try_for_each(|path| log_filter(&Config::load(path)?.log).map(drop))?;
            println!("the configuration is valid");
            Ok(())
        }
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
        Command::OperatorConfirm(command) => command.run(),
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
            println!("all known-answer tests passed");
            Ok(())
        }
    }
}

fn run(config: &std::path::Path) -> anyhow::Result<()> {
    // Other threads wait a moment for their lines, so the relay gets a short time slice as well.
    twinkeep_log::start(|| drop(time_slice::shorten(time_slice::SHORTEST)))
        .context("cannot start the log relay thread")?;
    let config = Config::load(config)?;
    until_resolved(&config)?;
    let telemetry = Telemetry::start(&config)?;
    if cfg!(twinkeep_controls) {
        tracing::warn!("this is a test build: TWINKEEP_WITHOUT can disable guarantees");
    }
    resource_limits::prepare(&config)?;
    self_test()?;
    // Heartbeats, control work and logs need little CPU time, and a flood of calls must not delay
    // them, so request a short time slice. All later threads inherit it, except request and worker
    // threads, which set their own. A failure affects fairness, not correctness.
    if let Err(error) = time_slice::shorten(time_slice::SHORTEST) {
        tracing::warn!(
            %error,
            "cannot shorten the scheduler time slice; heartbeats may be delayed under load"
        );
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("twinkeepd")
        .build()
        .context("cannot start the runtime")?;
    let host: Arc<dyn Host> = Arc::new(System);
    let ended = runtime.block_on(async {
        // From here on, SIGHUP does not terminate the process, whatever the node's role and state.
        let _hangup = signal(SignalKind::hangup()).context("cannot handle SIGHUP")?;
        node::run(config, &host, &telemetry.scrape).await
    });
    // Blocking work that hangs on a dead disk must not keep the process alive.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    telemetry.end();
    ended
}

/// Waits until the node's host names resolve and the machine has its addresses. An interface may
/// get its address late at boot, and DNS may take a while to follow a new one.
fn until_resolved(config: &Config) -> anyhow::Result<()> {
    let mut reported = String::new();
    while let Err(error) = config.resolve().and_then(|()| config.check_assigned()) {
        let problem = plain(&format!("{error:#}")).to_string();
        if problem != reported {
            // Keeps SIGHUP from terminating the process. The handler outlives this runtime.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
            runtime.block_on(async { signal(SignalKind::hangup()).map(drop) })?;
            report(&format!("waiting for a usable address: {problem}"));
            reported = problem;
        }
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
    Ok(())
}

/// Runs the known-answer tests, so that a node with faulty primitives never loads a key.
fn self_test() -> anyhow::Result<()> {
    twinkeep_crypto::self_test().context("the self-test failed")?;
    twinkeep_keyring::self_test().context("the self-test failed")
}
