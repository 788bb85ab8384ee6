//! Faults that leave a node running and partly connected.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::net::Defect;
use crate::world::{SyncTime, World};

/// A fault of one node's disk, or of some of its links.
#[derive(Clone, Debug)]
pub(crate) enum PartialFault {
    Disk(u64, SyncTime),
    /// These directions, as `(from, to)`, are cut.
    Cut(Vec<(u64, u64)>),
    Damage(Vec<(u64, u64)>, Defect),
}

impl PartialFault {
    /// Returns a random fault of a node.
    pub(crate) fn sample(world: &mut World, node: u64) -> Self {
        let ways = ways(world, node);
        let random = &mut world.random;
        let defect = match random.random_range(0..12) {
            0..2 => return Self::Disk(node, SyncTime::Hung),
            2 => return Self::Disk(node, SyncTime::Fixed(random.random_range(200..5_000))),
            3 => return Self::Disk(node, SyncTime::UpTo(random.random_range(200..5_000))),
            4..6 => return Self::Cut(ways),
            6..9 => Defect::SizeLimit(random.random_range(600..3_000)),
            9 => Defect::Loss(random.random_range(2..60)),
            10 => Defect::Delay(Duration::from_millis(random.random_range(10..700))),
            _ => Defect::Throttle(random.random_range(4_000..64_000)),
        };
        Self::Damage(ways, defect)
    }

    /// Starts the fault. Healing the network ends a link's fault, but not a disk's.
    pub(crate) fn inject(&self, world: &World, fault: u64) {
        world.note(format_args!("fault {fault}: {self:?}"));
        match self {
            Self::Disk(node, time) => world.set_sync_time(*node, *time),
            Self::Cut(ways) => {
                ways.iter().for_each(|(from, to)| world.net.cut(fault, &[*from], &[*to]));
            }
            Self::Damage(ways, defect) => {
                ways.iter().for_each(|way| world.net.damage(fault, *way, *defect));
            }
        }
    }
}

/// Chooses a node's links to one peer, one zone or all peers, in one direction or both.
fn ways(world: &mut World, node: u64) -> Vec<(u64, u64)> {
    let mut peers = world.all_but(&[node]);
    let Some(&chosen) = peers.choose(&mut world.random) else { return Vec::new() };
    match world.random.random_range(0..4) {
        0 => peers = vec![chosen],
        1 => peers.retain(|peer| world.machines[peer].zone == world.machines[&chosen].zone),
        _ => {}
    }
    let outward = peers.iter().map(|peer| (node, *peer));
    let inward = peers.iter().map(|peer| (*peer, node));
    match world.random.random_range(0..4) {
        0 => outward.collect(),
        1 => inward.collect(),
        _ => outward.chain(inward).collect(),
    }
}
