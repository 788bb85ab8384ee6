//! Hung disks that need more than another leader (docs/internals/protocol.md, "Partial failures").

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use twinkeep_raft::{Freshness, RaftRole};

use crate::invariants::Violation;
use crate::liveness::{Writers, mode_revision, remove_second_nodes};
use crate::world::{SyncTime, World};
use crate::zone_loss::FAULT;
use crate::{Scenario, describe_nodes, faults};

/// The seeds of these scenarios.
pub(crate) const SEEDS: Range<u64> = 5_000_000_000_000..6_000_000_000_000;

/// Runs a seed on a 2+2+1 cluster that node 1 leads.
pub(crate) fn run(scenario: &mut Scenario<'_>, seed: u64) -> Result<(), Violation> {
    match seed % 4 {
        0 => stall_all_disks(scenario)?,
        1 => remove_second_nodes(scenario).and_then(|()| stall_all_disks(scenario))?,
        2 => hang_the_leader_without_a_zone(scenario)?,
        _ => block_the_leader_in_a_vote(scenario)?,
    }
    scenario.world.net.heal(FAULT);
    scenario.world.set_sync_time(1, SyncTime::Fast);
    scenario.until_healthy()
}

/// Hangs every disk under load, as when shared storage stalls. That is no node's fault.
fn stall_all_disks(scenario: &mut Scenario<'_>) -> Result<(), Violation> {
    let before = mode_revision(scenario.world, 1);
    let mut writers = Writers::new(scenario.world.now);
    for time in [SyncTime::Fast, SyncTime::Hung, SyncTime::Fast] {
        let world = &mut *scenario.world;
        world.note(format_args!("all syncs are {time:?}"));
        // One disk may store an entry that then cannot commit.
        let last = *world.nodes().choose(&mut world.random).expect("there are nodes");
        world.all_but(&[last]).into_iter().for_each(|node| world.set_sync_time(node, time));
        let lasts = Duration::from_millis(world.random.random_range(1_000..8_000));
        if time == SyncTime::Hung {
            writers.run(scenario, Duration::from_millis(100))?;
        }
        scenario.world.set_sync_time(last, time);
        writers.run(scenario, lasts)?;
    }
    scenario.until_healthy()?;
    let world = &*scenario.world;
    let has_resigned = world.nodes().into_iter().any(|node| world.status(node).is_on_probation);
    match has_resigned || mode_revision(world, 1) != before {
        true => Err("a stall of all disks has evicted a zone or the leader".to_owned()),
        false => Ok(()),
    }
}

/// No write is possible, and no other node can be elected. The leader must resume after each
/// resignation, and try ever less often, so that the zone's other node keeps serving keys.
fn hang_the_leader_without_a_zone(scenario: &mut Scenario<'_>) -> Result<(), Violation> {
    const LASTS: Duration = Duration::from_secs(200);
    faults::kill(scenario.world, FAULT, &[3, 4]);
    scenario.world.set_sync_time(1, SyncTime::Hung);
    let (end, mut stale_for) = (scenario.world.now + LASTS, Duration::ZERO);
    while scenario.world.now < end {
        let before = scenario.world.now;
        scenario.step(false)?;
        if scenario.world.running[&2].node.freshness() != Freshness::Fresh {
            stale_for += scenario.world.now - before;
        }
    }
    faults::start(scenario.world, vec![3, 4]);
    match stale_for < LASTS / 3 {
        true => Ok(()),
        false => Err(format!("node 2 had no freshness lease for {stale_for:?} of {LASTS:?}")),
    }
}

/// An idle leader does not notice that its disk hangs, until it must save its successor's vote.
fn block_the_leader_in_a_vote(scenario: &mut Scenario<'_>) -> Result<(), Violation> {
    let leaders = |world: &World| {
        let nodes = world.nodes().into_iter();
        nodes.filter(|node| world.status(*node).role == RaftRole::Leader).collect::<Vec<_>>()
    };
    let world = &mut *scenario.world;
    world.set_sync_time(1, SyncTime::Hung);
    world.net.partition(FAULT, &[1], &world.all_but(&[1]));
    assert!(world.until(Duration::from_secs(10), |world| leaders(world).len() > 1));
    world.net.heal(FAULT);
    match world.until(Duration::from_secs(10), |world| !leaders(world).contains(&1)) {
        true => Ok(()),
        false => Err(format!("a blocked node still claims to lead: {}", describe_nodes(world))),
    }
}
