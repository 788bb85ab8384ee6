//! Faults generated from the seed: several at once, each for a while.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::Instant;

use crate::partial::PartialFault;
use crate::world::{SyncTime, World};

/// Longest time between two faults.
const PAUSE_MAX_MS: u64 = 700;
/// Longest time that a fault lasts.
const LASTS_MAX_MS: u64 = 2_000;
/// Minimum age of a restored disk copy. A newer copy may hold everything that peers remember of it.
const OLD_MS: u64 = 300;
/// How often a disk is copied, to be put back later.
const COPY_INTERVAL_MS: u128 = 500;
/// Longest sync of a disk that is slow.
const SLOW_SYNC_MS: u64 = 150;
/// Longest leadership transfer of a node that stops cleanly.
const DRAIN_MAX: Duration = Duration::from_millis(500);

/// How a fault ends.
#[derive(Debug)]
enum End {
    Start(Vec<u64>),
    Restart(Vec<u64>),
    Heal,
    Resume(Vec<u64>),
    SpeedUp(u64),
    SetClock(u64),
    Renew(u64),
}

pub(crate) struct Faults {
    next: Duration,
    /// By when, then by number.
    ends: BTreeMap<(Duration, u64), End>,
    pub(crate) count: u64,
    pub(crate) restores_old_disks: bool,
}

impl Faults {
    pub(crate) fn new(now: Duration) -> Self {
        Self { next: now, ends: BTreeMap::new(), count: 0, restores_old_disks: true }
    }

    /// Ends the faults that are over, and starts the next one when it is due.
    pub(crate) fn step(&mut self, world: &mut World) {
        while let Some(first) = self.ends.first_entry()
            && first.key().0 <= world.now
        {
            let ((_, fault), end) = first.remove_entry();
            finish(world, fault, end);
        }
        if self.restores_old_disks && world.now.as_millis().is_multiple_of(COPY_INTERVAL_MS) {
            let node = *world.nodes().choose(&mut world.random).expect("there are nodes");
            world.copy_disk(node);
        }
        if self.next <= world.now {
            self.count += 1;
            let (fault, now, scale) = (self.count, world.now, world.profiles.fault_scale());
            let end = begin(world, fault);
            let lasts = Duration::from_millis(world.random.random_range(20..LASTS_MAX_MS));
            self.ends.insert((now + scale * lasts, fault), end);
            self.next =
                now + scale * Duration::from_millis(world.random.random_range(0..PAUSE_MAX_MS));
        }
    }

    /// Ends everything.
    pub(crate) fn heal(&mut self, world: &mut World) {
        for ((_, fault), end) in std::mem::take(&mut self.ends) {
            finish(world, fault, end);
        }
        start(world, world.nodes());
    }
}

/// Kills nodes: either by a power cut, which leaves them silent, or as processes, whose machines
/// then refuse connections.
pub(crate) fn kill(world: &mut World, fault: u64, victims: &[u64]) {
    let is_silent = world.random.random();
    world.note(format_args!("fault {fault}: kill {victims:?}, silent: {is_silent}"));
    if is_silent {
        world.net.partition(fault, victims, &world.all_but(victims));
    }
    victims.iter().for_each(|node| world.kill(*node));
}

/// Begins a clean stop: the nodes transfer leadership and return their freshness leases. They exit
/// when the fault ends.
fn stop_cleanly(world: &World, fault: u64, victims: &[u64]) {
    world.note(format_args!("fault {fault}: {victims:?} stop cleanly"));
    for node in victims.iter().copied().filter(|node| world.running.contains_key(node)) {
        drop(world.ask(node, |node| async move {
            // The node stops even if it still leads.
            let _ = node.drain(Instant::now() + DRAIN_MAX).await;
            node.return_lease().await
        }));
    }
}

/// Cuts the zones from each other, and neither from the witness.
pub(crate) fn partition_zones(world: &World, fault: u64) {
    world.note(format_args!("fault {fault}: zones a and b apart, both see the witness"));
    world.net.partition(fault, &world.data_of("a"), &world.data_of("b"));
}

/// Chooses one node, or all data nodes of a zone.
fn victims(world: &mut World) -> Vec<u64> {
    match world.random.random_range(0..8) {
        0 => world.data_of("a"),
        1 if !world.data_of("b").is_empty() => world.data_of("b"),
        _ => vec![*world.nodes().choose(&mut world.random).expect("there are nodes")],
    }
}

fn begin(world: &mut World, fault: u64) -> End {
    let victims = victims(world);
    let others = world.all_but(&victims);
    let one = victims[0];
    match world.random.random_range(0..15) {
        0..3 => {
            kill(world, fault, &victims);
            End::Start(victims)
        }
        3..5 => {
            world.note(format_args!("fault {fault}: cut {victims:?} off"));
            world.net.partition(fault, &victims, &others);
            End::Heal
        }
        5 => {
            partition_zones(world, fault);
            End::Heal
        }
        6 => {
            world.note(format_args!("fault {fault}: nobody hears {victims:?}"));
            world.net.cut(fault, &victims, &others);
            End::Heal
        }
        7 => {
            world.note(format_args!("fault {fault}: stop {victims:?}"));
            victims.iter().for_each(|node| world.stop(*node));
            // A paused process does not respond to pings.
            world.net.partition(fault, &victims, &others);
            End::Resume(victims)
        }
        8 => {
            world.note(format_args!("fault {fault}: the disk of {one} is slow"));
            world.set_sync_time(one, SyncTime::UpTo(SLOW_SYNC_MS));
            End::SpeedUp(one)
        }
        9 => match world.put_old_disk_back(fault, Duration::from_millis(OLD_MS)) {
            Some(node) => End::Renew(node),
            None => End::Heal,
        },
        10 => {
            world.forge(fault);
            End::Heal
        }
        11 => {
            stop_cleanly(world, fault, &victims);
            End::Restart(victims)
        }
        12..14 => {
            PartialFault::sample(world, one).inject(world, fault);
            End::SpeedUp(one)
        }
        _ => {
            let ahead_ms = world.random.random_range(-3_000..3_000);
            world.note(format_args!("fault {fault}: set the clock of {one} by {ahead_ms} ms"));
            world.machines[&one].clocks.set_ahead_ms(ahead_ms);
            End::SetClock(one)
        }
    }
}

fn finish(world: &mut World, fault: u64, end: End) {
    world.note(format_args!("fault {fault} is over: {end:?}"));
    world.net.heal(fault);
    match end {
        End::Start(nodes) => start(world, nodes),
        End::Restart(nodes) => {
            nodes.iter().for_each(|node| world.kill(*node));
            start(world, nodes);
        }
        End::Heal => {}
        End::Renew(node) => world.put_newest_disk_back(node),
        End::Resume(nodes) => nodes.into_iter().for_each(|node| world.resume(node)),
        End::SpeedUp(node) => world.set_sync_time(node, SyncTime::Fast),
        End::SetClock(node) => world.machines[&node].clocks.set_ahead_ms(0),
    }
}

/// Starts those of `nodes` that are off and may start.
pub(crate) fn start(world: &mut World, nodes: Vec<u64>) {
    for node in nodes {
        // Another fault may have started it, or not have ended yet: then it starts all the same.
        if !world.running.contains_key(&node) && !world.is_refused(node) {
            world.start(node);
        }
    }
}
