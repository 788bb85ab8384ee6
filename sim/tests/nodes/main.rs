//! Runs whole nodes in one thread, from one seed: the wiring of `twinkeepd`, its keyring, gRPC
//! services and audit log, and the client library, with TLS and HTTP/2 between them, on
//! [turmoil](https://docs.rs/turmoil)'s network.
//!
//! The cluster is created as operators would create it ([`bootstrap`]). The callers of `make chaos`
//! then use it during [`faults`], and the chaos checker verifies their history. Half of the seeds
//! also rotate the root key ([`rotation`]), and a quarter check that a [`revocation`] is in force.
//! A seed determines its history exactly.
//!
//! Not simulated: RocksDB, threads, snapshots, paused processes. Certificates and audit logs are
//! real files, which lose nothing.

mod bootstrap;
mod c_library;
mod faults;
mod machine;
mod net;
mod revocation;
mod rotation;
mod world;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, panic, thread};

use anyhow::{Context, ensure};
use rand::RngExt;
use twinkeep_chaos::{Begun, Experiment, Node, check_history};
use twinkeep_sim::event_log::EventLog;
use twinkeep_sim::seeds::{Invocation, SeedResult, Simulation};
use twinkeep_sim::system;

use crate::faults::Faults;
use crate::world::World;

/// How long callers work before the first fault.
const WARM_UP: Duration = Duration::from_millis(1_500);
/// How long faults overlap.
const FAULT_PHASE: Duration = Duration::from_secs(5);
/// Generous: the large futures of a whole node are made on this stack before they are boxed.
const STACK_BYTES: usize = 16 << 20;

const SIMULATION: Simulation = Simulation {
    name: "sim-nodes",
    seeds: 4,
    seeds_full: 40,
    seeds_per_process: 10,
    // Turmoil's span says on which machine a message was written.
    log: "info,openraft=error,turmoil=warn,turmoil::sim=info",
};

fn main() -> ExitCode {
    match SIMULATION.invocation() {
        Invocation::One(seed, log) => {
            let kept = std::env::var_os("REPORTS");
            let kept = kept.map(|reports| Path::new(&reports).join(format!("sim-nodes-{seed}")));
            run_seed(seed, &log, kept.as_deref()).show()
        }
        Invocation::Some(mut seeds) => {
            seeds.all(|seed| SIMULATION.check_seed(seed, || run_seed(seed, SIMULATION.log, None)));
            ExitCode::SUCCESS
        }
        Invocation::Many(seeds) => SIMULATION.run(seeds),
    }
}

/// Runs a seed, once in a process, and keeps its history in a folder if one is named.
fn run_seed(seed: u64, log: &str, kept: Option<&Path>) -> SeedResult {
    let folder = c_library::with_unique_seed(system::folder);
    let history = folder.path().join("history.jsonl");
    let event_log = EventLog::open(log, |to| write!(to, "{:>6} ms", c_library::now().as_millis()));
    // A new thread has unused random generators, whatever this one did before.
    let outcome = thread::scope(|threads| {
        let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(threads, || {
            c_library::simulate(seed);
            let mut world = World::new(seed, folder.path(), event_log.clone());
            let outcome = panic::catch_unwind(panic::AssertUnwindSafe(|| {
                run_scenario(&mut world, seed, &history)
            }));
            // Nothing may be dropped outside its machine's time slice, and the process is about to
            // exit.
            std::mem::forget(world);
            outcome
        });
        thread?.join().and_then(|outcome| outcome).unwrap_or_else(|_| anyhow::bail!("a panic"))
    });
    let mut result = SeedResult { event_log: String::new(), violation: None, faults: 0, calls: 0 };
    let checked = outcome.and_then(|()| check_history(&history)).and_then(|summary| {
        (result.faults, result.calls) = (summary.faults as u64, summary.calls as u64);
        ensure!(summary.violations.is_empty(), summary.violations.join("\n"));
        Ok(())
    });
    result.violation = event_log.panicked().or(checked.err().map(|error| format!("{error:#}")));
    let lines = fs::read(&history).unwrap_or_default();
    let (calls, digest) = (result.calls, crc32c::crc32c(&lines));
    event_log
        .note(c_library::now(), format_args!("{calls} calls, in a history of CRC {digest:08x}"));
    result.event_log = event_log.take().replace(&*folder.path().to_string_lossy(), "");
    if let Some(kept) = kept {
        let copy = kept.join("history.jsonl");
        fs::create_dir_all(kept).and_then(|()| fs::write(&copy, lines)).expect("it can be kept");
        eprintln!("`twinkeep testbed judge {}` draws it", copy.display());
    }
    result
}

/// Creates a cluster and runs it through faults. Returns the errors that a history cannot show.
fn run_scenario(world: &mut World, seed: u64, history: &Path) -> anyhow::Result<()> {
    let operators = bootstrap::begin(world).context("the cluster was not initialized")?;
    let (plan, callers, history) = (world.plan, world.callers(), history.to_owned());
    let begun = Begun { seed, time_s: FAULT_PHASE.as_secs(), only: None };
    let experiment = async move { Experiment::begin(plan, &callers, &history, begun).await };
    let experiment = Arc::new(world.on_client_machine(experiment)??);
    world.note("the cluster is initialized");
    world.pass(WARM_UP)?;
    if world.random.random() {
        round(world, &experiment, true, |faults, world| faults.lose_zone_alone(world))?;
    }
    // Even and odd seeds differ in their timing profile.
    if seed % 4 >= 2 {
        round(world, &experiment, false, |faults, world| {
            rotation::rotate(world, faults, operators)
        })?;
    }
    round(world, &experiment, false, |faults, world| faults.overlap(world, FAULT_PHASE))?;
    let closing = Arc::clone(&experiment);
    world.on_client_machine(async move {
        closing.stop().await;
        closing.close().await;
    })?;
    for node in Node::DATA {
        let what = format!("the chain of {node}'s audit log is unbroken");
        experiment.note_promise(what, &world.machine(node).verify_audit());
    }
    // Without callers, the wait for a grace period costs little. Both timing profiles get a turn.
    if matches!(seed % 8, 0 | 5) {
        revocation::check(world).context("revocations")?;
    }
    Ok(())
}

/// Injects faults, and waits until the cluster is healthy again.
fn round(
    world: &mut World,
    experiment: &Arc<Experiment>,
    is_zone_loss_alone: bool,
    play: impl FnOnce(Faults<'_>, &mut World) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let began = experiment.now();
    play(Faults::new(experiment), world)?;
    let experiment = Arc::clone(experiment);
    let whole = world
        .on_client_machine(async move { experiment.end_round(began, is_zone_loss_alone).await });
    let took = whole?.map_err(anyhow::Error::msg).context("the cluster is not healthy again")?;
    world.note(format_args!("healthy again after {} ms", took / 1000));
    Ok(())
}
