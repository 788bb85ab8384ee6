//! A surprise costs a fraction of a second, and a steady state keeps its durability
//! (docs/internals/protocol.md, "Durability guarantees" and "Partial failures").

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use tokio::sync::oneshot::error::TryRecvError;
use twinkeep_core::leadership::Leadership;
use twinkeep_core::replication::Durability;
use twinkeep_state::command::Command;
use twinkeep_testkit::records::create_key;

use crate::invariants::Violation;
use crate::liveness::{LARGE_WRITE_COMMANDS, remove_second_nodes};
use crate::net::Defect;
use crate::world::{SyncTime, WITNESS, World};
use crate::zone_loss::{AFTER_LOSS, FAULT};
use crate::{Scenario, faults};

/// The seeds of these scenarios.
pub(crate) const SEEDS: Range<u64> = 8_000_000_000_000..9_000_000_000_000;

const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a steadily slow zone may be left out.
const ADAPTED_AFTER: Duration = Duration::from_secs(5);

/// Runs a seed on a 2+2+1 cluster that node 1 leads, which half of the seeds reduce to 1+1+1 first.
pub(crate) fn run(scenario: &mut Scenario<'_>, seed: u64) -> Result<(), Violation> {
    if seed.is_multiple_of(2) {
        remove_second_nodes(scenario)?;
    }
    let before = Duration::from_millis(scenario.world.random.random_range(500..1_500));
    write_for(scenario, before)?;
    match (seed - SEEDS.start) / 2 % 11 {
        0 => check_steady(scenario, 400)?,
        1 => check_steady(scenario, 700)?,
        10 => check_drain(scenario)?,
        kind => check_pause(scenario, kind)?,
    }
    let world = &mut *scenario.world;
    world.net.heal(FAULT);
    world.nodes().into_iter().for_each(|node| world.set_sync_time(node, SyncTime::Fast));
    faults::start(world, world.nodes());
    scenario.until_healthy()
}

fn check_steady(scenario: &mut Scenario<'_>, sync_ms: u64) -> Result<(), Violation> {
    let world = &*scenario.world;
    world.data_of("b").iter().for_each(|node| world.set_sync_time(*node, SyncTime::Fixed(sync_ms)));
    write_for(scenario, ADAPTED_AFTER)?;
    let writes = write_for(scenario, ADAPTED_AFTER)?;
    let weaker = writes.iter().filter(|(_, label)| *label != Some(Durability::EveryZone)).count();
    match (weaker, writes.len()) {
        (0, 1..) => Ok(()),
        (_, all) => {
            Err(format!("with syncs of {sync_ms} ms, {weaker} of {all} writes lack a copy"))
        }
    }
}

/// With equally slow disks, leadership leaves a drained zone in one election.
fn check_drain(scenario: &mut Scenario<'_>) -> Result<(), Violation> {
    let world = &mut *scenario.world;
    let sync_ms = world.random.random_range(300..1_000);
    world.nodes().into_iter().for_each(|node| world.set_sync_time(node, SyncTime::Fixed(sync_ms)));
    write_for(scenario, ADAPTED_AFTER)?;
    let world = &*scenario.world;
    let before = world.status(1);
    let (to, expected) = Leadership::read(&world.running[&1].state.latest()).expect("it is stored");
    let to = Leadership { drained: Some("zone-a".parse().expect("it is a name")), ..to };
    drop(world.propose(1, vec![Command::SetLeadership { to, expected }], WRITE_TIMEOUT));
    write_for(scenario, 3 * ADAPTED_AFTER)?;
    let after = scenario.world.status(1);
    let has_moved = after.leader.is_some_and(|node| scenario.world.data_of("b").contains(&node));
    match (before.leader, after.term - before.term) {
        (Some(1), 1) if has_moved => Ok(()),
        _ => Err(format!("with syncs of {sync_ms} ms, a drain led from {before:?} to {after:?}")),
    }
}

fn check_pause(scenario: &mut Scenario<'_>, kind: u64) -> Result<(), Violation> {
    let (name, pause_ms_max) = inject(scenario.world, kind);
    let (began, lasts) = (scenario.world.now, Duration::from_secs(3));
    let acknowledged = write_for(scenario, lasts)?.into_iter().map(|(at, _)| at);
    let times: Vec<_> = [began].into_iter().chain(acknowledged).chain([began + lasts]).collect();
    let pause = times.windows(2).map(|two| two[1].saturating_sub(two[0])).max().unwrap_or(lasts);
    scenario.world.note(format_args!("{name}: writes paused for {pause:?}"));
    match pause <= Duration::from_millis(pause_ms_max) {
        true => Ok(()),
        false => Err(format!("{name}: writes paused for {pause:?}, not {pause_ms_max} ms")),
    }
}

/// Starts a fault, and returns its name and the longest pause that it may cause, in milliseconds.
fn inject(world: &mut World, kind: u64) -> (&'static str, u64) {
    let (a, b) = (world.data_of("a"), world.data_of("b"));
    let hang = |nodes: &[u64]| nodes.iter().for_each(|n| world.set_sync_time(*n, SyncTime::Hung));
    match kind {
        2 => {
            hang(&b);
            ("the other zone's disks hang", 350)
        }
        3 => {
            hang(&[b[0], WITNESS][2 - b.len()..]);
            ("the witness's disk hangs, while its copy is needed", 350)
        }
        4 => {
            world.net.cut(FAULT, &b, &a);
            ("the other zone's messages are lost", 350)
        }
        5 => {
            world.net.cut(FAULT, &a, &b);
            ("messages to the other zone are lost", 350)
        }
        6 => {
            faults::kill(world, FAULT, &b);
            ("the other zone is lost", 350)
        }
        7 => {
            faults::kill(world, FAULT, &a);
            ("the leader's zone is lost", 600)
        }
        8 => {
            hang(&[1]);
            ("the leader's disk hangs", 1_000)
        }
        _ => {
            for peer in world.all_but(&[1]) {
                world.net.damage(FAULT, (1, peer), Defect::SizeLimit(1_000));
                world.net.damage(FAULT, (peer, 1), Defect::SizeLimit(1_000));
            }
            ("the leader's links drop large packets", 1_000)
        }
    }
}

/// Sends large writes through every data node for a while, and returns the acknowledgements.
fn write_for(
    scenario: &mut Scenario<'_>,
    time: Duration,
) -> Result<Vec<(Duration, Option<Durability>)>, Violation> {
    let (end, mut next) = (scenario.world.now + time, scenario.world.now);
    let (mut pending, mut acknowledged, mut turn) = (Vec::new(), Vec::new(), 0);
    while scenario.world.now < end {
        let world = &*scenario.world;
        if world.now >= next {
            let data: Vec<_> = world.running.keys().filter(|node| **node != WITNESS).collect();
            let commands = (0..LARGE_WRITE_COMMANDS).map(|_| create_key(AFTER_LOSS)).collect();
            pending.push(world.propose(*data[turn % data.len()], commands, WRITE_TIMEOUT));
            (next, turn) = (next + WRITE_INTERVAL, turn + 1);
        }
        pending.retain_mut(|reply| match reply.try_recv() {
            Ok(Ok(done)) => {
                acknowledged.push((world.now, done.durability));
                false
            }
            result => matches!(result, Err(TryRecvError::Empty)),
        });
        scenario.step(true)?;
    }
    Ok(acknowledged)
}
