//! No ciphertext without a key: a version is used only once it may be acknowledged. It is then on a
//! majority, and in every zone that has a sync lease (docs/internals/protocol.md, "Durability
//! guarantees").

use std::collections::BTreeSet;

use twinkeep_core::replication::Mode;
use twinkeep_raft::Node;

use super::Violation;
use super::applied::Applied;
use super::durable::{Copies, created_index};
use crate::load::Load;
use crate::world::World;

/// The keys that were seen to be usable already.
#[derive(Default)]
pub(super) struct Usable {
    seen: BTreeSet<u8>,
    /// The highest watermark that was checked.
    up_to: u64,
}

impl Usable {
    pub(super) fn check(
        &mut self,
        world: &World,
        log: &Applied,
        load: &Load,
    ) -> Result<(), Violation> {
        // A node cannot use a key that it has not applied, whatever its watermark says.
        let usable_up_to =
            |node: &Node| node.applied_index().unwrap_or(0).min(node.replication().usable_up_to());
        let nodes = world.running.values().map(|running| &running.node);
        let Some(furthest) = nodes.max_by_key(|node| usable_up_to(node)) else {
            return Ok(());
        };
        let up_to = usable_up_to(furthest);
        if up_to <= self.up_to {
            return Ok(());
        }
        self.up_to = up_to;
        let applied = furthest.replication().applied().borrow().clone();
        // Only a watermark can precede a zone in sync mode. Writes acknowledged in another mode
        // precede the entry that ends it.
        let is_in_sync = |index| {
            !applied.has_watermark && applied.mode == Mode::Sync && index > applied.mode_index
        };
        for number in load.keys.keys() {
            let index = created_index(world, *number).filter(|index| *index <= up_to);
            let Some(index) = index.filter(|_| self.seen.insert(*number)) else { continue };
            let copies = Copies::of(world, log, *number, index);
            if !copies.are_majority() {
                return Err(format!(
                    "key {number} may be used and is on {} disks",
                    copies.holders.len()
                ));
            }
            if let Some(zone) = copies.zone_without(world).filter(|_| is_in_sync(index)) {
                return Err(format!("key {number} may be used and is not in zone {zone}"));
            }
            // A marker becomes known long after it was judged.
            if applied.has_watermark {
                super::leases::check(world, *number)?;
            }
        }
        Ok(())
    }
}
