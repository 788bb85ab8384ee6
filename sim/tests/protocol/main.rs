//! Runs whole Raft clusters in one thread, from one seed: real `twinkeep-raft` nodes on simulated
//! machines, disks, clocks and links, with callers and overlapping faults.
//!
//! A seed determines its history exactly. Each seed runs in its own process, which
//! [`twinkeep_sim::seeds`] starts. A seed that violates one of the [`invariants`] is printed with
//! the command that reproduces it.
//!
//! Not simulated: RocksDB, TLS, HTTP/2, threads, snapshots. `../nodes` and the tests with real
//! processes cover those.

mod clock;
mod faults;
mod hostile_witness;
mod hung_disks;
mod invariants;
mod liveness;
mod load;
mod lost_side;
mod net;
mod partial;
mod partitions;
mod pauses;
mod predictions;
mod profile;
mod resizing;
mod slow_disks;
mod world;
mod zone_loss;

use std::panic;
use std::process::ExitCode;
use std::time::Duration;

use rand::RngExt;
use twinkeep_core::leadership::Leadership;
use twinkeep_core::record::ClusterVersion;
use twinkeep_core::replication::Mode;
use twinkeep_raft::RaftRole;
use twinkeep_sim::event_log::EventLog;
use twinkeep_sim::seeds::{Invocation, SeedResult, Simulation};
use twinkeep_sim::system;
use twinkeep_state::command::Command;
use twinkeep_testkit::records::{INSTANCE, LEASE_MS, create_instance};
use twinkeep_testkit::tier;

use crate::faults::Faults;
use crate::invariants::{Invariants, Violation};
use crate::load::Load;
use crate::partitions::Case;
use crate::profile::Profiles;
use crate::world::{NODES, WITNESS, World};

/// How long faults are injected.
const FAULT_PHASE: Duration = Duration::from_secs(5);
/// How long a cluster may take to become healthy after the last fault.
const HEALING_MAX: Duration = Duration::from_secs(30);
/// How long nodes wait for a peer confirmation that cannot come, before a manual override.
const OVERRIDE_AFTER: Duration = Duration::from_secs(8);
/// How long a cluster has to recover by itself, before an operator ends the probation of a zone
/// that failed repeatedly.
const UNDRAIN_AFTER: Duration = Duration::from_secs(20);
/// One in this many clusters then loses a zone for longer, once it is healthy again.
const ZONE_LOST_ONE_IN: u32 = 4;
/// One in this many loses a zone together with the witness.
const SIDE_LOST_ONE_IN: u32 = 10;

const SIMULATION: Simulation = Simulation {
    name: "sim",
    seeds: 20,
    seeds_full: 300,
    seeds_per_process: 8,
    log: "info,openraft=warn",
};

fn main() -> ExitCode {
    match SIMULATION.invocation() {
        Invocation::One(seed, log) => {
            let mut begun = prepare(seed, &log);
            let result = begun.run_seed(seed);
            begun.end();
            result.show()
        }
        Invocation::Some(mut seeds) => {
            let mut begun = prepare(seeds.start, SIMULATION.log);
            seeds.all(|seed| SIMULATION.check_seed(seed, || begun.run_seed(seed)));
            begun.end();
            ExitCode::SUCCESS
        }
        Invocation::Many(seeds) => {
            let first = |start: u64, quick, full| start..start + tier::sized(quick, full);
            let scenarios = [
                partitions::seeds(),
                first(resizing::SEEDS.start, 5, 144),
                // Begins two seeds before a cluster of the previous version.
                first(hostile_witness::SEEDS.start + 6, 4, 48),
                first(liveness::SEEDS.start, 8, 480),
                first(liveness::LONG_SEEDS.start, 0, 24),
                first(liveness::OVERLAP_SEEDS.start, 2, 96),
                first(hung_disks::SEEDS.start, 4, 96),
                first(predictions::SEEDS.start, 4, 240),
                first(slow_disks::SEEDS.start, 6, 240),
                first(pauses::SEEDS.start, 22, 220),
            ];
            if SIMULATION.has_default_seeds()
                && scenarios.into_iter().any(|seeds| SIMULATION.run(seeds) != ExitCode::SUCCESS)
            {
                return ExitCode::FAILURE;
            }
            SIMULATION.run(seeds)
        }
    }
}

/// An initialized cluster before any fault. Consecutive seeds share one.
struct Prepared {
    world: World,
    event_log: EventLog,
}

/// Initializes the cluster for a seed.
fn prepare(seed: u64, log: &str) -> Prepared {
    let first = seed - seed % SIMULATION.seeds_per_process;
    system::seed(first);
    let event_log = EventLog::open(log, |to| {
        write!(to, "{:>6} ms  node {}:", clock::now().as_millis(), clock::whose_turn())
    });
    // The pauses are those of the default profile, which the first group has.
    let group = if pauses::SEEDS.contains(&seed) { 0 } else { seed / SIMULATION.seeds_per_process };
    let profiles = Profiles::of_group(group);
    let mut world = World::new(first, profiles, event_log.clone());
    world.note(format_args!("timing profiles: {profiles:?}"));
    let nodes = if resizing::SEEDS.contains(&seed) { &resizing::NODES[..1] } else { &NODES[..] };
    // A short lease expires within short faults. Slow disks need the default one.
    let lease_ms = (!slow_disks::SEEDS.contains(&seed)).then(|| LEASE_MS * profiles.fault_scale());
    world.begin(nodes, initial_version(seed), lease_ms);
    let is_in_sync =
        |world: &World| world.running.keys().all(|node| mode(world, *node) == Mode::Sync);
    assert!(world.until(HEALING_MAX, is_in_sync), "a cluster in which nothing goes wrong begins");
    world.apply(vec![create_instance("main", INSTANCE)]);
    world.note("the cluster is initialized");
    Prepared { world, event_log }
}

/// Returns the version at which a seed's cluster begins. In the membership scenarios, every other
/// cluster begins without membership approvals. One in four clusters with random faults is at the
/// version that a rolling upgrade passes through.
fn initial_version(seed: u64) -> ClusterVersion {
    let group = seed / SIMULATION.seeds_per_process;
    if (resizing::SEEDS.start..hostile_witness::SEEDS.end).contains(&seed) && group % 2 == 1 {
        ClusterVersion(23)
    } else if Case::of(seed).is_none() && group % 4 == 2 {
        ClusterVersion::OLDEST_SERVED
    } else {
        ClusterVersion::NEWEST
    }
}

impl Prepared {
    /// Runs the cluster through the faults of a seed.
    fn run_seed(&mut self, seed: u64) -> SeedResult {
        system::seed(seed);
        self.world.seed(seed);
        let Self { world, event_log } = self;
        let mut faults = Faults::new(world.now);
        let (load, invariants) = (Load::new(world.now), Invariants::default());
        let mut scenario = Scenario { world, load, invariants, event_log };
        let run = || run_scenario(&mut scenario, &mut faults, seed);
        let ended = panic::catch_unwind(panic::AssertUnwindSafe(run));
        let (faults, calls) = (faults.count, scenario.load.answered);
        let violation = match ended {
            Ok(ended) => ended.err(),
            Err(_) => event_log.panicked(),
        };
        SeedResult { event_log: event_log.take(), violation, faults, calls }
    }

    /// Removes the folder without the cost of shutting down every node.
    fn end(self) {
        self.world.remove_folder();
    }
}

/// Runs the scenario that a seed belongs to.
fn run_scenario(
    scenario: &mut Scenario<'_>,
    faults: &mut Faults,
    seed: u64,
) -> Result<(), Violation> {
    if hostile_witness::SEEDS.contains(&seed) {
        return hostile_witness::run(scenario, initial_version(seed), seed);
    } else if resizing::SEEDS.contains(&seed) {
        resizing::run(scenario, faults, seed)?;
    } else if hung_disks::SEEDS.contains(&seed) {
        hung_disks::run(scenario, seed)?;
    } else if predictions::SEEDS.contains(&seed) {
        predictions::run(scenario, faults, seed)?;
    } else if slow_disks::SEEDS.contains(&seed) {
        slow_disks::run(scenario, seed)?;
    } else if pauses::SEEDS.contains(&seed) {
        pauses::run(scenario, seed)?;
    } else if seed >= liveness::SEEDS.start {
        liveness::run(scenario, faults, seed)?;
    } else if let Some(case) = Case::of(seed) {
        case.run(scenario)?;
    } else {
        return run_faults(scenario, faults);
    }
    scenario.invariants.check_at_end(scenario.world, &scenario.load)
}

/// Runs a cluster through random faults, and checks every invariant.
fn run_faults(scenario: &mut Scenario<'_>, faults: &mut Faults) -> Result<(), Violation> {
    let trouble_ends = scenario.world.now + FAULT_PHASE * scenario.world.profiles.fault_scale();
    while scenario.world.now < trouble_ends {
        faults.step(scenario.world);
        scenario.step(true)?;
    }
    scenario.world.note("nothing goes wrong any more");
    faults.heal(scenario.world);
    scenario.until_healthy()?;
    // A cluster that has permanently lost a node has no zone to spare.
    if scenario.world.lost.is_none() && scenario.world.random.random_ratio(1, ZONE_LOST_ONE_IN) {
        faults.count += 1;
        zone_loss::survive(scenario)?;
    }
    if scenario.world.lost.is_none() && scenario.world.random.random_ratio(1, SIDE_LOST_ONE_IN) {
        faults.count += 1;
        lost_side::come_back(scenario)?;
    }
    let Scenario { world, load, invariants, .. } = scenario;
    invariants.check_at_end(world, load)?;
    let (keys, calls, count) = (load.keys.len(), load.answered, faults.count);
    world.note(format_args!("{count} faults, {calls} calls, {keys} keys"));
    Ok(())
}

/// A cluster with its callers, and the invariants that are checked after each step.
struct Scenario<'w> {
    world: &'w mut World,
    load: Load,
    invariants: Invariants,
    event_log: &'w EventLog,
}

impl Scenario<'_> {
    /// Lets a tick pass, in which callers begin new calls only if it `is_open`.
    fn step(&mut self, is_open: bool) -> Result<(), Violation> {
        self.world.step();
        let events = self.load.step(self.world, is_open);
        if let Some(why) = self.event_log.panicked() {
            return Err(why);
        }
        if let Some((node, fatal)) = self.world.unexpected_exit() {
            return Err(format!("node {node} has ended by itself: {fatal}"));
        }
        self.invariants.check(self.world, &self.load, &events)
    }

    /// Advances time until every call has completed and the cluster is healthy.
    fn until_healthy(&mut self) -> Result<(), Violation> {
        let healed = self.world.now;
        while !(self.load.is_idle() && is_healthy(self.world)) {
            if self.world.now == healed + OVERRIDE_AFTER {
                let nodes = self.world.running.values().map(|running| &running.node);
                nodes
                    .filter(|node| !node.is_participating())
                    .for_each(|node| node.manual_override());
            }
            if self.world.now == healed + UNDRAIN_AFTER {
                undrain(self.world);
            }
            if self.world.now > healed + HEALING_MAX {
                return Err(format!(
                    "the cluster is not healthy again: {}",
                    describe_nodes(self.world)
                ));
            }
            self.step(false)?;
        }
        self.world.note(format_args!("healthy again after {:?}", self.world.now - healed));
        Ok(())
    }
}

/// Sends what `twinkeep zone undrain` does, through each data node.
fn undrain(world: &World) {
    world.note("the operator undrains the zones");
    for (node, running) in world.running.iter().filter(|(node, _)| **node != WITNESS) {
        let (to, expected) = Leadership::read(&running.state.latest()).expect("it can be read");
        drop(world.propose(*node, vec![Command::SetLeadership { to, expected }], HEALING_MAX));
    }
}

fn mode(world: &World, node: u64) -> Mode {
    world.running[&node].node.replication().applied().borrow().mode.clone()
}

/// Returns whether all nodes participate, follow one leader, have applied the same entries, and are
/// in sync mode.
fn is_healthy(world: &World) -> bool {
    let all: Vec<_> = world.running.keys().map(|node| world.status(*node)).collect();
    let leaders = all.iter().filter(|status| status.role == RaftRole::Leader).count();
    let first = &all[0];
    let is_same = |status: &twinkeep_raft::Status| {
        status.leader.is_some()
            && status.leader == first.leader
            && status.applied_index == first.last_index
            && status.last_index == first.last_index
    };
    leaders == 1
        && all.len() + usize::from(world.lost.is_some()) == world.nodes().len()
        && all.iter().all(is_same)
        && world.running.values().all(|running| running.node.is_participating())
        && world.running.keys().all(|node| mode(world, *node) == Mode::Sync)
}

/// Describes the status of every running node.
fn describe_nodes(world: &World) -> String {
    let of = |(number, running): (&u64, &world::Running)| {
        let status = world.status(*number);
        let (is_participating, mode) = (running.node.is_participating(), mode(world, *number));
        format!(
            "node {number}: {:?} in term {}, follows {:?}, last {:?}, applied {:?}, takes part: \
             {is_participating}, {mode}",
            status.role, status.term, status.leader, status.last_index, status.applied_index
        )
    };
    world.running.iter().map(of).collect::<Vec<_>>().join("; ")
}
