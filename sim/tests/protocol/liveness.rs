//! Under partial faults that stay in force, writes succeed as long as a majority with a data node
//! has working disks and links (docs/internals/protocol.md, "Partial failures").
//!
//! A seed chooses that majority, and gives the other nodes random faults. Some seeds keep their
//! faults for seven minutes, and count the changes of the mode and of the leader. Others add the
//! short faults of [`crate::faults`], and check only safety.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::sync::oneshot::error::TryRecvError;
use twinkeep_core::id::Revision;
use twinkeep_core::record::{NodeRecord, Record};
use twinkeep_core::topology::Standing;
use twinkeep_raft::{ProposeError, Proposed};
use twinkeep_state::command::{Command, StandingChange};
use twinkeep_testkit::records::create_key;

use crate::faults::Faults;
use crate::invariants::Violation;
use crate::partial::PartialFault;
use crate::world::{PendingReply, SyncTime, WITNESS, World, id};
use crate::zone_loss::{AFTER_LOSS, FAULT};
use crate::{Scenario, describe_nodes};

/// The seeds whose faults last [`SHORT`].
pub(crate) const SEEDS: Range<u64> = 4_000_000_000_000..4_100_000_000_000;
/// The seeds whose faults last [`LONG`].
pub(crate) const LONG_SEEDS: Range<u64> = SEEDS.end..4_200_000_000_000;
/// The seeds that also get short faults, on any node.
pub(crate) const OVERLAP_SEEDS: Range<u64> = LONG_SEEDS.end..4_300_000_000_000;

const SHORT: Duration = Duration::from_secs(20);
const LONG: Duration = Duration::from_secs(420);
/// The longest time without an acknowledged write, with the default timing and otherwise.
const PAUSE_MAX: [Duration; 2] = [Duration::from_secs(12), Duration::from_secs(16)];
/// The age of a fault from which on changes are counted.
const SETTLED_AFTER: Duration = Duration::from_secs(120);
const MODE_CHANGES_MAX: u64 = 4;
const LEADER_CHANGES_MAX: usize = 2;

const WRITE_INTERVAL: Duration = Duration::from_millis(500);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Commands in a write that exceeds every size limit.
pub(crate) const LARGE_WRITE_COMMANDS: usize = 16;

/// Runs a seed on a 2+2+1 cluster, which half of the seeds reduce to 1+1+1 first.
pub(crate) fn run(
    scenario: &mut Scenario<'_>,
    faults: &mut Faults,
    seed: u64,
) -> Result<(), Violation> {
    if seed.is_multiple_of(2) {
        remove_second_nodes(scenario)?;
    }
    let world = &mut *scenario.world;
    let (working, faulty) = split(world);
    world.note(format_args!("nodes {working:?} keep working"));
    for _ in 0..world.random.random_range(1..=3) {
        let node = *faulty.choose(&mut world.random).expect("a minority has a node");
        PartialFault::sample(world, node).inject(world, FAULT);
        faults.count += 1;
    }
    let observer = working.into_iter().find(|node| *node != WITNESS).expect("a data node works");
    let mut writers = Writers::new(world.now);
    if LONG_SEEDS.contains(&seed) {
        writers.run(scenario, SETTLED_AFTER)?;
        check_stability(scenario, &mut writers, observer)?;
    } else if OVERLAP_SEEDS.contains(&seed) {
        // Only peers that respond can detect an old disk.
        faults.restores_old_disks = false;
        while scenario.world.now < writers.began + SHORT {
            faults.step(scenario.world);
            writers.step(scenario.world);
            scenario.step(true)?;
        }
        faults.heal(scenario.world);
    } else {
        writers.run(scenario, SHORT)?;
    }
    scenario.world.note(format_args!("the longest pause was {:?}", writers.longest_pause));
    scenario.world.net.heal(FAULT);
    faulty.iter().for_each(|node| scenario.world.set_sync_time(*node, SyncTime::Fast));
    scenario.until_healthy()
}

/// Reduces the cluster to 1+1+1.
pub(crate) fn remove_second_nodes(scenario: &mut Scenario<'_>) -> Result<(), Violation> {
    let world = &mut *scenario.world;
    let removal = |node| {
        let record = NodeRecord::load(&world.running[&1].state.latest(), &id(node));
        let expected = record.expect("the state can be read").expect("it has joined").revision;
        StandingChange { node: id(node), to: Standing::Removed, expected }
    };
    let changes = [2, 4].map(removal).into();
    world.apply(vec![Command::SetStandings { changes }]);
    let is_done = |world: &World| world.status(1).members.len() == 3;
    assert!(world.until(SHORT, is_done), "nothing is broken yet");
    [2, 4].into_iter().for_each(|node| world.retire(node));
    scenario.until_healthy()
}

pub(crate) fn mode_revision(world: &World, node: u64) -> u64 {
    let applied = world.running[&node].node.replication().applied();
    applied.borrow().revision.map_or(0, Revision::get)
}

/// Returns a majority and the other nodes. The leader is usually one of the others.
fn split(world: &mut World) -> (Vec<u64>, Vec<u64>) {
    let mut nodes = world.nodes();
    nodes.shuffle(&mut world.random);
    if world.random.random() {
        let leader = world.status(1).leader;
        nodes.sort_by_key(|node| Some(*node) == leader);
    }
    let faulty = nodes.split_off(nodes.len() / 2 + 1);
    (nodes, faulty)
}

/// Keeps writing until the faults are [`LONG`] old, and checks how often the cluster changes.
fn check_stability(
    scenario: &mut Scenario<'_>,
    writers: &mut Writers,
    node: u64,
) -> Result<(), Violation> {
    let (before, mut leaders) = (mode_revision(scenario.world, node), Vec::new());
    while scenario.world.now < writers.began + LONG {
        // A witness only passes leadership on.
        leaders.extend(scenario.world.status(node).leader.filter(|leader| *leader != WITNESS));
        leaders.dedup();
        writers.run(scenario, Duration::from_millis(50))?;
    }
    let modes = mode_revision(scenario.world, node) - before;
    if modes > MODE_CHANGES_MAX || leaders.len() > LEADER_CHANGES_MAX + 1 {
        return Err(format!("a steady fault causes {modes} mode changes and leaders {leaders:?}"));
    }
    Ok(())
}

/// Starts small and large writes on a schedule, whether or not earlier ones have ended. Each goes
/// to every data node, as a client's retries would: only the leader's own callers are sure to reach
/// it.
pub(crate) struct Writers {
    pending: Vec<(bool, PendingReply<Result<Proposed, ProposeError>>)>,
    began: Duration,
    sent: u32,
    /// When a large write was last acknowledged. Small ones prove less.
    acknowledged: Duration,
    longest_pause: Duration,
}

impl Writers {
    pub(crate) fn new(began: Duration) -> Self {
        let (pending, longest_pause) = Default::default();
        Self { pending, began, sent: 0, acknowledged: began, longest_pause }
    }

    /// Lets time pass, and fails if writes pause for too long.
    pub(crate) fn run(
        &mut self,
        scenario: &mut Scenario<'_>,
        time: Duration,
    ) -> Result<(), Violation> {
        let end = scenario.world.now + time;
        let pause_max = PAUSE_MAX[usize::from(scenario.world.profiles.limit_scale() > 1)];
        while scenario.world.now < end {
            // The other callers' history must stay short enough to be checked.
            scenario.step(scenario.world.now < self.began + SHORT)?;
            self.step(scenario.world);
            let pause = scenario.world.now - self.acknowledged;
            self.longest_pause = self.longest_pause.max(pause);
            if pause > pause_max {
                let nodes = describe_nodes(scenario.world);
                return Err(format!(
                    "a working majority accepts no write for {pause_max:?}: {nodes}"
                ));
            }
        }
        Ok(())
    }

    fn step(&mut self, world: &World) {
        if world.now >= self.began + self.sent * WRITE_INTERVAL {
            let is_large = self.sent.is_multiple_of(2);
            let count = if is_large { LARGE_WRITE_COMMANDS } else { 1 };
            for node in world.running.keys().copied().filter(|node| *node != WITNESS) {
                let commands = (0..count).map(|_| create_key(AFTER_LOSS)).collect();
                self.pending.push((is_large, world.propose(node, commands, WRITE_TIMEOUT)));
            }
            self.sent += 1;
        }
        self.pending.retain_mut(|(is_large, reply)| match reply.try_recv() {
            Ok(Ok(_)) if *is_large => {
                self.acknowledged = world.now;
                false
            }
            result => matches!(result, Err(TryRecvError::Empty)),
        });
    }
}
