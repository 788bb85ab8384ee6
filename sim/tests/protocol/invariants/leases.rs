//! A zone with a valid sync lease holds every acknowledged write (docs/internals/protocol.md,
//! "Sync leases").

use twinkeep_core::clock::Clock as _;

use super::Violation;
use super::durable::{created_index, is_on_disk};
use crate::world::World;

/// Checks that a zone which lacks a just-acknowledged key has no valid lease.
pub(super) fn check(world: &World, number: u8) -> Result<(), Violation> {
    let Some(index) = created_index(world, number) else { return Ok(()) };
    for zone in ["a", "b"] {
        if world.data_of(zone).into_iter().any(|node| is_on_disk(world, node, number, index)) {
            continue;
        }
        for node in world.data_of(zone) {
            let Some(running) = world.running.get(&node) else { continue };
            let now = world.machines[&node].clocks.elapsed().as_millis();
            let until = running.node.sync_lease().map_or(0, |lease| lease.until_ms);
            if u128::from(until) > now {
                return Err(format!(
                    "key {number} is acknowledged and not in zone {zone}, whose node {node} is \
                     sure to have all for {} ms more",
                    u128::from(until) - now
                ));
            }
        }
    }
    Ok(())
}
