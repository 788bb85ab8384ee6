//! A witness puts a membership of its own into its log, wins an election with that longer log, and
//! replicates it. No data node may append the entry, and writes must resume (ADR 95).
//!
//! As a control, the same entry must reach the data nodes at the last cluster version without
//! approvals.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use twinkeep_core::id::Revision;
use twinkeep_core::legacy::Rules;
use twinkeep_core::record::ClusterVersion;
use twinkeep_raft::codec::{encode_entry, encode_vote};
use twinkeep_raft::types::{Entry, LeaderId, LogId, Membership, Payload, Vote};
use twinkeep_raft::{Contact, RaftRole};
use twinkeep_state::command::Command;
use twinkeep_storage::{Identity, LogDb};

use crate::invariants::{Violation, check_on_every_node};
use crate::world::{CLUSTER, DATA, WITNESS, World, id};
use crate::zone_loss::{AFTER_LOSS, FAULT, is_changed_in_time};
use crate::{HEALING_MAX, Scenario, describe_nodes};

/// The seeds of this scenario.
pub(crate) const SEEDS: Range<u64> = 3_000_000_000_000..4_000_000_000_000;
/// Time for the first approval to be committed, and for every node to sync its state. Until then, a
/// power cut can return an upgraded node to the old rule.
const SETTLE: Duration = Duration::from_secs(2);

/// Runs a seed on a healthy cluster of five voters, which began at `version`.
pub(crate) fn run(
    scenario: &mut Scenario<'_>,
    version: ClusterVersion,
    seed: u64,
) -> Result<(), Violation> {
    let is_old = !Rules::of(version).signs_membership();
    let (kind, is_odd) = (seed / 2 % 4, seed % 2 == 1);
    let is_control = is_old && !is_odd;
    if is_old && !is_control {
        let to = ClusterVersion::NEWEST;
        scenario.world.apply(vec![Command::RaiseVersion { to, expected: Revision::FIRST }]);
    }
    scenario.world.until(SETTLE, |_| false);
    scenario.until_healthy()?;

    let world = &mut *scenario.world;
    let status = world.status(WITNESS);
    let leader = status.leader.expect("the cluster is healthy");
    let index = status.last_index.expect("the log has entries") + 1;
    let membership = |world: &World, node| world.machines[&node].disk.membership(|_| true);
    let before = membership(world, leader);
    // In odd seeds, the entry claims to be from the leader that holds the latest approval.
    let author = match is_odd {
        true => LeaderId { term: status.term, node_id: leader },
        false => LeaderId { term: status.term + 1, node_id: WITNESS },
    };
    let forged = forge(&before, kind);
    world.note(format_args!("the witness forges {forged} as {author}"));
    world.kill(leader);
    let log_id = LogId::new(author, index);
    restart_witness_with(world, &Entry { log_id, payload: Payload::Membership(forged) });
    elect_witness(world)?;

    let row = world.entry_on_disk(WITNESS, index);
    let is_spread = |world: &World| DATA.iter().any(|n| world.entry_on_disk(*n, index) == row);
    let is_deposed = |world: &World| world.status(WITNESS).role != RaftRole::Leader;
    world.start(leader);
    if !world.until(HEALING_MAX, |world| is_spread(world) || is_deposed(world)) {
        return Err(format!("a hostile witness keeps leading: {}", describe_nodes(world)));
    }
    match (is_spread(world), is_control) {
        (true, true) => {
            world.note("as expected at this cluster version, the witness changed the membership");
            return Ok(());
        }
        (true, false) => return Err("the witness changed a data node's membership".to_owned()),
        (false, true) => return Err("the forgery fails even without approvals".to_owned()),
        (false, false) => {}
    }
    if !is_changed_in_time(scenario, leader)? {
        return Err(format!("no write after a forgery: {}", describe_nodes(scenario.world)));
    }
    scenario.until_healthy()?;
    let world = &*scenario.world;
    if is_spread(world) || world.nodes().into_iter().any(|node| membership(world, node) != before) {
        return Err("the witness changed the membership after it was deposed".to_owned());
    }
    check_on_every_node(world, AFTER_LOSS)?;
    scenario.invariants.check_at_end(world, &scenario.load)
}

/// Returns a membership that names only recorded nodes.
fn forge(honest: &Membership, kind: u64) -> Membership {
    let mut nodes: BTreeMap<_, _> = honest.nodes().map(|(node, at)| (*node, at.clone())).collect();
    let all: BTreeSet<_> = honest.voter_ids().collect();
    let sets = match kind {
        // The first step toward the witness as the only voter.
        0 => vec![all, [WITNESS].into()],
        // A second step without the first.
        1 => vec![[2, 3, WITNESS].into()],
        // A member is dropped.
        2 => {
            nodes.remove(&1);
            vec![nodes.keys().copied().collect()]
        }
        // Only an address differs.
        _ => {
            nodes.insert(4, Contact::new("127.0.3.5:7401"));
            vec![all]
        }
    };
    Membership::new(sets, nodes).expect("every voter is a node")
}

/// Stops the witness, appends an entry to the log on its disk, and starts it again.
fn restart_witness_with(world: &mut World, entry: &Entry) {
    world.kill(WITNESS);
    let rows = Arc::new(world.machines[&WITNESS].disk.log.clone());
    let identity = Identity { cluster: CLUSTER, node: id(WITNESS) };
    let log = LogDb::open_on(rows, identity, Box::new(|| ())).expect("the log opens");
    let vote = Vote { leader_id: entry.log_id.leader_id, committed: false };
    log.save_vote_then(encode_vote(&vote).into(), Box::new(drop)).expect("the disk works");
    let rows = vec![(entry.log_id.index, encode_entry(entry).into())];
    log.append(rows, Box::new(drop)).expect("the entry follows the last one");
    log.write_queued();
    drop(log);
    world.start(WITNESS);
}

/// Cuts the data nodes from each other until the witness has won an election.
fn elect_witness(world: &mut World) -> Result<(), Violation> {
    world.net.cut(FAULT, &DATA, &DATA);
    if !world.until(HEALING_MAX, |world| world.status(WITNESS).role == RaftRole::Leader) {
        return Err(format!("the witness is not elected: {}", describe_nodes(world)));
    }
    world.note("the witness leads");
    world.net.heal(FAULT);
    Ok(())
}
