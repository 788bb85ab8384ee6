//! Whole nodes in one thread, from one seed: the wiring of `twinkeepd`, its keyring, gRPC services and audit log, and the client
//! library, with TLS and HTTP/2 between them, on [turmoil](https://docs.rs/turmoil)'s network.
//!
//! A cluster is begun as operators do it ([`ceremony`]). Then the callers of `make chaos` work on it while things go wrong
//! ([`faults`]), and its judge looks at their history. One seed gives one history, to the letter.
//!
//! Not simulated: RocksDB, threads, snapshots, stopped processes. Certificates and audit logs are real files, which lose nothing.

mod c_library;
mod ceremony;
mod faults;
mod machine;
mod net;
mod world;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, panic, thread};

use anyhow::{Context, ensure};
use rand::RngExt;
use twinkeep_chaos::{Begun, Node, Trial, judge};
use twinkeep_sim::diary::Diary;
use twinkeep_sim::seeds::{Asked, Simulation, Told};
use twinkeep_sim::system;

use crate::faults::Faults;
use crate::world::World;

/// How long callers work before anything goes wrong.
const CALM: Duration = Duration::from_millis(1_500);
/// How long several things go wrong at once.
const TROUBLE: Duration = Duration::from_secs(5);
/// Generous: the large futures of a whole node are made on this stack before they are boxed.
const STACK_BYTES: usize = 16 << 20;

const SIMULATION: Simulation = Simulation {
    name: "sim-nodes",
    seeds: 4,
    seeds_full: 40,
    together: 10,
    // Turmoil's span says on which machine a message was written.
    log: "info,openraft=error,turmoil=warn,turmoil::sim=info",
};

fn main() -> ExitCode {
    match SIMULATION.asked() {
        Asked::One(seed, log) => {
            let kept = std::env::var_os("REPORTS");
            let kept = kept.map(|reports| Path::new(&reports).join(format!("sim-nodes-{seed}")));
            tell(seed, &log, kept.as_deref()).show()
        }
        Asked::Some(mut seeds) => {
            seeds.all(|seed| SIMULATION.look(seed, || tell(seed, SIMULATION.log, None)));
            ExitCode::SUCCESS
        }
        Asked::Many(seeds) => SIMULATION.run(seeds),
    }
}

/// Runs a seed, once in a process, and keeps its history in a folder if one is named.
fn tell(seed: u64, log: &str, kept: Option<&Path>) -> Told {
    let folder = c_library::with_own_chance(system::folder);
    let history = folder.path().join("history.jsonl");
    let diary = Diary::open(log, |to| write!(to, "{:>6} ms", c_library::now().as_millis()));
    // A new thread has drawn nothing yet, whatever this one did before.
    let lived = thread::scope(|threads| {
        let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(threads, || {
            c_library::simulate(seed);
            let mut world = World::new(seed, folder.path(), diary.clone());
            let lived =
                panic::catch_unwind(panic::AssertUnwindSafe(|| live(&mut world, seed, &history)));
            // Nothing may end outside of its machine's turn, and the process is about to.
            std::mem::forget(world);
            lived
        });
        thread?.join().and_then(|lived| lived).unwrap_or_else(|_| anyhow::bail!("a panic"))
    });
    let mut told = Told { diary: String::new(), broken: None, faults: 0, calls: 0 };
    let judged = lived.and_then(|()| judge(&history)).and_then(|judgement| {
        (told.faults, told.calls) = (judgement.faults as u64, judgement.calls as u64);
        ensure!(judgement.violations.is_empty(), judgement.violations.join("\n"));
        Ok(())
    });
    told.broken = diary.panicked().or(judged.err().map(|error| format!("{error:#}")));
    let lines = fs::read(&history).unwrap_or_default();
    let (calls, digest) = (told.calls, crc32c::crc32c(&lines));
    diary.note(c_library::now(), format_args!("{calls} calls, in a history of CRC {digest:08x}"));
    told.diary = diary.take().replace(&*folder.path().to_string_lossy(), "");
    if let Some(kept) = kept {
        let copy = kept.join("history.jsonl");
        fs::create_dir_all(kept).and_then(|()| fs::write(&copy, lines)).expect("it can be kept");
        eprintln!("`twinkeep testbed judge {}` draws it", copy.display());
    }
    told
}

/// Begins a cluster and lets it live through trouble. Errors are what no history can tell.
fn live(world: &mut World, seed: u64, history: &Path) -> anyhow::Result<()> {
    ceremony::begin(world).context("the cluster has not begun")?;
    let (plan, callers, history) = (world.plan, world.callers(), history.to_owned());
    let begun = Begun { seed, time_s: TROUBLE.as_secs(), only: None };
    let trial = async move { Trial::begin(plan, &callers, &history, begun).await };
    let trial = Arc::new(world.among_clients(trial)??);
    world.note("the cluster has begun");
    world.pass(CALM)?;
    if world.random.random() {
        round(world, &trial, true, |faults, world| faults.lose_zone_alone(world))?;
    }
    round(world, &trial, false, |faults, world| faults.overlap(world, TROUBLE))?;
    let closing = Arc::clone(&trial);
    world.among_clients(async move {
        closing.stop().await;
        closing.close().await;
    })?;
    for node in Node::DATA {
        let what = format!("the chain of {node}'s audit log is unbroken");
        trial.note_promise(what, &world.machine(node).verify_audit());
    }
    Ok(())
}

/// Lets things go wrong, and waits until the cluster is whole again.
fn round(
    world: &mut World,
    trial: &Arc<Trial>,
    is_zone_loss_alone: bool,
    play: impl FnOnce(Faults<'_>, &mut World) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let began = trial.now();
    play(Faults::new(trial), world)?;
    let trial = Arc::clone(trial);
    let whole =
        world.among_clients(async move { trial.end_round(began, is_zone_loss_alone).await });
    let took = whole?.map_err(anyhow::Error::msg).context("the cluster is not whole again")?;
    world.note(format_args!("whole again after {} ms", took / 1000));
    Ok(())
}
