//! The loss of a zone, measured: how long control writes stop, and what callers of crypto notice.
//!
//! Five real nodes stand in a network of namespaces ([`Network`]), where a zone can be killed or
//! made silent by packet filters. Applications in both zones call at a steady pace through the
//! client library ([`load`]) while a zone is lost ([`loss`]) or nodes are restarted ([`rolling`]).
//! Keys are disabled while a zone is cut off ([`disable`]), and, for comparison, etcd loses its
//! leader ([`mod@etcd`]). Both systems also get the partial failures of [`faults`]. Each finished
//! run is written down at once ([`crate::ledger`]); the same command goes on where it was
//! interrupted.

mod deployment;
mod disable;
mod etcd;
mod faults;
mod load;
mod loss;
mod partial;
mod plan;
mod records;
mod rolling;
mod summary;

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use tokio::runtime;
use twinkeep_tests::network::Network;
use twinkeep_tests::unix_ms;

pub use twinkeep_tests::network::NoNamespaces;

use crate::ledger::{Basis, Ledger, format_remaining};
use crate::run::stop_signal;
use deployment::Deployment;
use etcd::Etcd;
use plan::Step;
use records::{Kind, Outcome, Record};

/// Name of the report and of the runs' file.
const NAME: &str = "bench-failover";
/// What was chosen; runs with other choices are not put together.
const PARAMETERS: &str = "1000 calls/s in two zones, each kind of write, event of 2 s; form 4";
/// Consecutive failed runs of one kind after which its remaining runs are skipped.
const BROKEN_MAX: usize = 3;

/// What is measured, and how often.
#[derive(Debug, clap::Args)]
pub struct FailoverOptions {
    /// How often each zone is lost in each way; finished runs count. Each partial failure gets as
    /// many runs, but at most 10.
    #[arg(long, default_value_t = 100, value_name = "NUMBER")]
    runs: u32,
    /// Makes the runs with one of these words, set apart by commas, in their names alone:
    /// leader-killed, leader-silent, other-killed, other-silent, witness-newest, rolling, disable,
    /// etcd-default, etcd-tuned, partial-twinkeep-FAULT, partial-etcd-FAULT. FAULT is
    /// leader-sync-hang, leader-sync-slow, other-sync-hang, witness-sync-hang, black-hole,
    /// one-way-cut, packet-loss or throttle.
    #[arg(long, value_name = "WORDS")]
    only: Option<String>,
    /// What the nodes say in their messages: a filter as in `log.filter`. To find out where the
    /// time goes.
    #[arg(long, value_name = "FILTER", default_value = "info,openraft=error")]
    log_filter: String,
    /// Folder for bench-failover.json and for the runs' file, in which a later call finds what is
    /// finished.
    #[arg(long, value_name = "FOLDER", default_value = "reports")]
    reports: PathBuf,
}

/// Measures what is not finished yet, prints and writes all there is.
///
/// # Errors
/// [`NoNamespaces`] where this machine or user cannot make them; otherwise when something cannot be
/// started or does not come back. A missed target is none: it is printed.
pub fn run_failover(options: &FailoverOptions) -> anyhow::Result<()> {
    let only = options.only.as_deref();
    let is_known = |only| Kind::all().any(|kind| plan::is_chosen(kind, only));
    ensure!(only.is_none_or(is_known), "--only: no run has that in its name; see --help");
    let mut ledger = Ledger::open(&options.reports, NAME, basis(options)?)?;
    let steps = plan::left(options.runs, only, &ledger);
    let measured = match steps.is_empty() {
        true => Ok(()),
        false => in_network(&steps, &mut ledger, options),
    };
    if ledger.records().is_empty() {
        return measured;
    }
    let report = summary::report(&ledger);
    println!("\n{} at {}\n{report}", report.machine(), report.commit());
    let missed = report.figures().iter().filter(|figure| !figure.holds()).count();
    if missed > 0 {
        println!("{missed} of {} figures miss their targets", report.figures().len());
    }
    let written = report.write(&options.reports, NAME);
    println!("written to {}", written.context("cannot write the report")?.display());
    measured
}

fn basis(options: &FailoverOptions) -> anyhow::Result<Basis> {
    Basis::now(format!("{PARAMETERS}; messages {}", options.log_filter))
}

fn in_network(
    steps: &[Step],
    ledger: &mut Ledger<Record>,
    options: &FailoverOptions,
) -> anyhow::Result<()> {
    let network = Network::make()?;
    // This thread alone so far: all that it starts from here on stands among the clients.
    network.place("clients")?.enter()?;
    let runtime = runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        // Being told to stop ends what was started, as the end does.
        tokio::select! {
            measured = measure(&network, steps, ledger, options) => measured,
            () = stop_signal() => bail!("told to stop; the same command goes on from here"),
        }
    })
}

/// What runs at present; only one of them at a time, since each wants the machine.
enum Running<'n> {
    Empty,
    Cluster { deployment: Deployment<'n>, sync_delay: bool },
    Etcd(Kind, Etcd<'n>),
}

async fn measure(
    network: &Network,
    steps: &[Step],
    ledger: &mut Ledger<Record>,
    options: &FailoverOptions,
) -> anyhow::Result<()> {
    let FailoverOptions { reports, log_filter, .. } = options;
    let mut stage = Running::Empty;
    let logs = reports.join("bench-failover.messages");
    let (mut broken, mut skipped) = (Vec::new(), Vec::new());
    for (place, step) in steps.iter().enumerate() {
        if skipped.contains(&step.kind.name()) {
            continue;
        }
        let began = Instant::now();
        let result = match execute(&mut stage, network, *step, log_filter).await {
            Ok(outcome) => outcome,
            Err(error) => {
                save_logs(&stage, &logs.join(format!("broken-{}", unix_ms())))?;
                // The next run gets a fresh cluster.
                stage = Running::Empty;
                Outcome::Broken(format!("{error:#}"))
            }
        };
        match result {
            Outcome::Broken(_) => broken.push(step.kind),
            _ => broken.retain(|kind| *kind != step.kind),
        }
        let summary_line = summary::summary_line(&result);
        let (Step { kind, number }, took_s) = (*step, began.elapsed().as_secs_f64());
        ledger.add(Record { kind, number, ended_unix_ms: unix_ms(), took_s, result })?;
        let left = format_remaining(plan::time_for(&steps[place + 1..], ledger));
        // The cluster's directory is deleted when a run needs another cluster.
        let is_partial = |kind| matches!(kind, Kind::Partial(_));
        let keeps_cluster = steps.get(place + 1).is_some_and(|next| {
            !matches!(next.kind, Kind::EtcdDefault | Kind::EtcdTuned | Kind::EtcdPartial(_))
                && is_partial(next.kind) == is_partial(kind)
        });
        if !keeps_cluster {
            let partial_logs = logs.join(format!("partial-{number}"));
            save_logs(&stage, if is_partial(kind) { &partial_logs } else { &logs })?;
        }
        println!("{:>4}/{} {kind} #{number}: {summary_line}; {left} left", place + 1, steps.len());
        if broken.iter().filter(|other| **other == kind).count() == BROKEN_MAX {
            skipped.push(kind.name());
        }
    }
    ensure!(skipped.is_empty(), "{BROKEN_MAX} runs in a row failed: {}", skipped.join(", "));
    Ok(())
}

async fn execute<'n>(
    stage: &mut Running<'n>,
    network: &'n Network,
    step: Step,
    log_filter: &str,
) -> anyhow::Result<Outcome> {
    let Step { kind, number } = step;
    match kind {
        Kind::LeaderKilled
        | Kind::LeaderSilent
        | Kind::OtherKilled
        | Kind::OtherSilent
        | Kind::WitnessNewest => {
            let deployment = cluster(stage, network, log_filter, false).await?;
            Ok(Outcome::Loss(loss::run(deployment, kind, number).await?))
        }
        Kind::Rolling => {
            let deployment = cluster(stage, network, log_filter, false).await?;
            Ok(Outcome::Rolling(rolling::run(deployment, number).await?))
        }
        Kind::Disable => {
            let deployment = cluster(stage, network, log_filter, false).await?;
            Ok(Outcome::Disable(disable::run(deployment, number).await?))
        }
        Kind::EtcdDefault | Kind::EtcdTuned => {
            Ok(Outcome::Etcd(etcd(stage, network, kind)?.run().await?))
        }
        Kind::Partial(fault) => {
            let deployment = cluster(stage, network, log_filter, true).await?;
            Ok(Outcome::Partial(partial::run(deployment, fault, number).await?))
        }
        Kind::EtcdPartial(fault) => {
            // Fresh members for each run, so that none is still catching up.
            *stage = Running::Empty;
            Ok(Outcome::Partial(Etcd::start(network, kind)?.run_partial(fault).await?))
        }
    }
}

/// Sets the stage for our cluster. Intercepting syncs makes them slightly slower, so only the
/// partial failures use a cluster with `sync_delay`.
async fn cluster<'s, 'n>(
    stage: &'s mut Running<'n>,
    network: &'n Network,
    log_filter: &str,
    sync_delay: bool,
) -> anyhow::Result<&'s Deployment<'n>> {
    if !matches!(stage, Running::Cluster { sync_delay: has, .. } if *has == sync_delay) {
        // The one before ends first.
        *stage = Running::Empty;
        println!("starting a cluster of five nodes in network namespaces");
        let deployment = Deployment::start(network, log_filter, sync_delay).await?;
        *stage = Running::Cluster { deployment, sync_delay };
    }
    match stage {
        Running::Cluster { deployment, .. } => Ok(deployment),
        Running::Empty | Running::Etcd(..) => bail!("the stage was not set"),
    }
}

/// Sets the stage for etcd.
fn etcd<'s, 'n>(
    stage: &'s mut Running<'n>,
    network: &'n Network,
    kind: Kind,
) -> anyhow::Result<&'s mut Etcd<'n>> {
    if !matches!(stage, Running::Etcd(of, _) if *of == kind) {
        *stage = Running::Empty;
        println!("starting three members of etcd");
        *stage = Running::Etcd(kind, Etcd::start(network, kind)?);
    }
    match stage {
        Running::Etcd(_, etcd) => Ok(etcd),
        Running::Empty | Running::Cluster { .. } => bail!("the stage was not set"),
    }
}

/// Keeps what the nodes said before their folder goes.
fn save_logs(stage: &Running<'_>, folder: &Path) -> anyhow::Result<()> {
    let Running::Cluster { deployment, .. } = stage else { return Ok(()) };
    std::fs::create_dir_all(folder)?;
    for (node, said) in deployment.logs() {
        std::fs::write(folder.join(node).with_extension("log"), said)?;
    }
    println!("what the nodes said is in {}", folder.display());
    Ok(())
}
