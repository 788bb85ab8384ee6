//! An acknowledged write is never lost, and a response that says *every zone* means the disks of
//! every zone (docs/internals/protocol.md, "Durability guarantees").

use std::collections::BTreeSet;

use twinkeep_core::id::KeyVersionNumber;
use twinkeep_core::record::{KeyVersionRecord, Record};
use twinkeep_core::replication::Durability;

use super::Violation;
use super::applied::Applied;
use crate::load::{Load, key};
use crate::world::World;

/// Returns the log entry that created a key, as the nodes that run know it.
pub(crate) fn created_index(world: &World, number: u8) -> Option<u64> {
    world.running.values().find_map(|running| {
        let id = (key(number), KeyVersionNumber::FIRST);
        let version = KeyVersionRecord::load(&running.state.latest(), &id);
        Some(version.expect("the state can be read")?.created_index)
    })
}

/// Returns whether a node has the entry that created a key on its disk.
pub(super) fn is_on_disk(world: &World, node: u64, number: u8, index: u64) -> bool {
    let entry = world.entry_on_disk(node, index);
    entry.is_some_and(|entry| entry.windows(16).any(|bytes| bytes == [number; 16]))
}

/// The disks that have the entry that created a key, and the voters at that entry.
pub(super) struct Copies<'a> {
    pub(super) holders: BTreeSet<u64>,
    voters: &'a [BTreeSet<u64>],
}

impl<'a> Copies<'a> {
    pub(super) fn of(world: &World, applied: &'a Applied, number: u8, index: u64) -> Self {
        let nodes = world.machines.keys().copied();
        let holders = nodes.filter(|node| is_on_disk(world, *node, number, index)).collect();
        Self { holders, voters: applied.voters_at(index) }
    }

    pub(super) fn are_majority(&self) -> bool {
        self.voters.iter().any(|set| set.intersection(&self.holders).count() > set.len() / 2)
    }

    /// Returns a zone that has data voters, but no copy.
    pub(super) fn zone_without(&self, world: &World) -> Option<&'static str> {
        ["a", "b"].into_iter().find(|zone| {
            let is_in_zone = |node: &u64| world.machines[node].zone == *zone;
            self.voters.iter().flatten().any(is_in_zone) && !self.holders.iter().any(is_in_zone)
        })
    }
}

/// Checks the replicas of a key that was just acknowledged.
pub(super) fn check(
    world: &World,
    applied: &Applied,
    load: &Load,
    number: u8,
) -> Result<(), Violation> {
    // The nodes that have applied it may be down by now.
    let Some(index) = created_index(world, number) else { return Ok(()) };
    let durability = load.keys[&number].acknowledged.expect("it was just acknowledged");
    let copies = Copies::of(world, applied, number, index);
    if !copies.are_majority() {
        return Err(format!("key {number} is acknowledged and on {} disks", copies.holders.len()));
    }
    match copies.zone_without(world) {
        Some(zone) if durability != Some(Durability::SingleZone) => {
            Err(format!("key {number} is acknowledged as {durability:?} and not in zone {zone}"))
        }
        _ => Ok(()),
    }
}

/// Looks for every key that was ever acknowledged, on every node.
pub(super) fn check_at_end(world: &World, load: &Load) -> Result<(), Violation> {
    let mut acknowledged = load.keys.iter().filter(|(_, known)| known.acknowledged.is_some());
    acknowledged.try_for_each(|(number, _)| check_on_every_node(world, *number))
}

/// Checks that every node of a healthy cluster has an acknowledged key.
pub(crate) fn check_on_every_node(world: &World, number: u8) -> Result<(), Violation> {
    for (node, running) in &world.running {
        let id = (key(number), KeyVersionNumber::FIRST);
        let version = KeyVersionRecord::load(&running.state.latest(), &id);
        if version.expect("the state can be read").is_none() {
            return Err(format!("key {number} was acknowledged, and node {node} lacks it"));
        }
    }
    Ok(())
}
