//! No two nodes apply different entries at the same index: state machine safety, Ongaro and
//! Ousterhout, "In Search of an Understandable Consensus Algorithm", 5.4.3.
//!
//! Two leaders in one term are not a violation: leaders are ordered by term and node here, and the
//! greater one wins.

use std::collections::{BTreeMap, BTreeSet};

use twinkeep_raft::types::Membership;

use super::Violation;
use crate::world::World;

/// The applied entries, and up to which index each node was checked.
#[derive(Default)]
pub(super) struct Applied {
    entries: BTreeMap<u64, Vec<u8>>,
    memberships: BTreeMap<u64, Membership>,
    seen: BTreeMap<u64, u64>,
}

impl Applied {
    /// Returns the voter sets at an applied entry. If there are two, the leader may have dropped
    /// one before it committed the entry.
    pub(super) fn voters_at(&self, index: u64) -> &[BTreeSet<u64>] {
        let last = self.memberships.range(..index).next_back();
        last.expect("the first entry is a membership").1.get_joint_config()
    }

    pub(super) fn check(&mut self, world: &World) -> Result<(), Violation> {
        for (node, running) in &world.running {
            let applied = running.node.applied_index().map_or(0, |index| index + 1);
            let seen = self.seen.entry(*node).or_default();
            for index in *seen..applied {
                // A node applies what is on its own disk.
                let Some(entry) = world.machines[node].disk.synced_entry(index) else {
                    return Err(format!(
                        "node {node} has applied entry {index}, which a power cut would take from \
                         its log"
                    ));
                };
                let first = self.entries.entry(index).or_insert_with(|| {
                    let membership = world.machines[node].disk.synced_membership(index);
                    self.memberships.extend(membership.map(|membership| (index, membership)));
                    entry.clone()
                });
                if *first != entry {
                    return Err(format!(
                        "node {node} has applied another entry {index} than others"
                    ));
                }
            }
            // A start may find a state that lost its newest entries, and applies them again.
            *seen = applied;
        }
        Ok(())
    }
}
