//! A leader's votes are on a majority of the disks, because a vote is synced before the response:
//! Ongaro and Ousterhout, figure 2 ("persistent state"). Voters that forgot theirs in a power cut
//! would let an older leader overwrite what the newer one has committed.

use std::collections::BTreeSet;

use twinkeep_raft::types::LeaderId;

use super::Violation;
use crate::world::World;

/// The leaders whose votes were counted already.
#[derive(Default)]
pub(super) struct Votes {
    counted: BTreeSet<LeaderId>,
}

impl Votes {
    /// Counts the votes of a leader whose first entry has just reached a disk.
    pub(super) fn check(&mut self, world: &World) -> Result<(), Violation> {
        let disks = world.machines.values().map(|machine| &machine.disk);
        let leaders = disks.filter_map(|disk| Some((disk.last_leader()?, disk)));
        for (leader, disk) in leaders.filter(|(leader, _)| self.counted.insert(*leader)) {
            // A greater vote keeps older leaders out as well.
            let is_bound = |node: u64| {
                world.machines[&node].disk.synced_vote() >= Some(leader) || world.has_old_disk(node)
            };
            let electors = disk.membership(|entry| entry.leader_id < leader);
            for voters in electors.get_joint_config() {
                let bound = voters.iter().filter(|node| is_bound(**node)).count();
                if bound > voters.len() / 2 {
                    continue;
                }
                let LeaderId { term, node_id } = leader;
                return Err(format!(
                    "node {node_id} leads in term {term}, and a power cut would leave its votes \
                     on {bound} disks"
                ));
            }
        }
        Ok(())
    }
}
