//! Slow is not dead: with syncs of up to 2 s, a leader stays and an election ends
//! (docs/internals/protocol.md, "Elections").

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::sync::oneshot::error::TryRecvError;
use twinkeep_raft::{Freshness, ProposeError, Proposed, RaftRole};
use twinkeep_testkit::records::create_key;

use crate::invariants::Violation;
use crate::liveness::{mode_revision, remove_second_nodes};
use crate::world::{PendingReply, SyncTime, WITNESS, World};
use crate::zone_loss::{AFTER_LOSS, FAULT};
use crate::{Scenario, describe_nodes, faults};

/// The seeds of these scenarios.
pub(crate) const SEEDS: Range<u64> = 7_000_000_000_000..8_000_000_000_000;

const SYNC_MS_MAX: u64 = 2_000;
const STEADY: Duration = Duration::from_secs(25);
const WRITE_INTERVAL: Duration = Duration::from_millis(300);
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// The default grace period: no crypto call fails on a node whose state is younger.
const GRACE: Duration = Duration::from_secs(30);

/// Runs a seed on a 2+2+1 cluster, which half of the seeds reduce to 1+1+1 first.
pub(crate) fn run(scenario: &mut Scenario<'_>, seed: u64) -> Result<(), Violation> {
    if seed.is_multiple_of(2) {
        remove_second_nodes(scenario)?;
    }
    let (world, is_mixed) = (&mut *scenario.world, seed.is_multiple_of(3));
    if !world.until(STEADY, |world| stale_node(world).is_none()) {
        return Err(format!("a node gets no first lease: {}", describe_nodes(world)));
    }
    let mut sample = || match world.random.random_range(0..4) {
        0 => SYNC_MS_MAX,
        1 => world.random.random_range(0..=SYNC_MS_MAX / 8),
        _ => world.random.random_range(0..=SYNC_MS_MAX),
    };
    let equal = sample();
    let sync_ms = [0; 6].map(|_| if is_mixed { sample() } else { equal });
    let sync_ms = |node: u64| sync_ms[usize::try_from(node).expect("nodes are 1 to 5")];
    for node in world.nodes() {
        world.note(format_args!("the syncs of node {node} take {} ms", sync_ms(node)));
        world.set_sync_time(node, SyncTime::Busy(sync_ms(node)));
    }

    let mut writes = Writes::default();
    let mode = mode_revision(scenario.world, 1);
    let leaders = writes.keep_up(scenario, !is_mixed)?;
    if leaders.windows(2).any(|two| sync_ms(two[1].1) >= sync_ms(two[0].1)) {
        return Err(format!("without a fault, the terms and leaders were {leaders:?}"));
    }
    if !is_mixed && mode_revision(scenario.world, 1) != mode {
        return Err("a zone was left out, although all disks are equally slow".to_owned());
    }

    let slowest = scenario.world.nodes().into_iter().map(sync_ms).max().unwrap_or(0);
    writes.elect_after_a_fault(scenario, Duration::from_millis(slowest))?;
    let world = &mut *scenario.world;
    world.net.heal(FAULT);
    world.nodes().into_iter().for_each(|node| world.set_sync_time(node, SyncTime::Fast));
    faults::start(world, world.nodes());
    scenario.until_healthy()
}

/// Returns the newest term that has a leader, and that leader.
fn leader(world: &World) -> Option<(u64, u64)> {
    let statuses = world.running.keys().map(|node| (world.status(*node), *node));
    let leaders = statuses.filter(|(status, _)| status.role == RaftRole::Leader);
    leaders.map(|(status, node)| (status.term, node)).max()
}

/// Returns a data node that has no freshness lease.
fn stale_node(world: &World) -> Option<u64> {
    let mut data = world.running.iter().filter(|(node, _)| **node != WITNESS);
    data.find(|(_, running)| running.node.freshness() != Freshness::Fresh).map(|(node, _)| *node)
}

/// Overlapping writes through random data nodes.
#[derive(Default)]
struct Writes {
    pending: Vec<PendingReply<Result<Proposed, ProposeError>>>,
    next: Duration,
    acknowledged: u32,
    failed: u32,
}

impl Writes {
    /// Writes for a while without a fault, and returns each term and data node that led.
    fn keep_up(
        &mut self,
        scenario: &mut Scenario<'_>,
        are_disks_equal: bool,
    ) -> Result<Vec<(u64, u64)>, Violation> {
        let (end, mut leaders) = (scenario.world.now + STEADY, Vec::new());
        while scenario.world.now < end {
            self.run(scenario)?;
            let world = &*scenario.world;
            leaders.extend(leader(world).filter(|(_, node)| *node != WITNESS));
            leaders.dedup();
            if are_disks_equal && self.failed > 0 {
                return Err(format!("a write failed without a fault: {}", describe_nodes(world)));
            }
            if let Some(node) = stale_node(world).filter(|_| are_disks_equal) {
                return Err(format!("the lease of node {node} has expired without a fault"));
            }
        }
        match self.acknowledged {
            0 => Err(format!("no write in {STEADY:?}: {}", describe_nodes(scenario.world))),
            _ => Ok(leaders),
        }
    }

    /// Stops the leader, or restarts every node. The limit counts from the fault, which is stricter
    /// than from the first campaign.
    fn elect_after_a_fault(
        &mut self,
        scenario: &mut Scenario<'_>,
        sync: Duration,
    ) -> Result<(), Violation> {
        let world = &mut *scenario.world;
        let before = leader(world);
        match before.filter(|_| world.random.random()) {
            Some((_, node)) => faults::kill(world, FAULT, &[node]),
            None => {
                world.note("every node restarts");
                world.nodes().into_iter().for_each(|node| world.kill(node));
                faults::start(world, world.nodes());
            }
        }
        let (began, limit) = (world.now, Duration::from_secs(1) * world.profiles.limit_scale());
        while leader(scenario.world) <= before {
            self.run(scenario)?;
            if scenario.world.now > began + limit + 6 * sync {
                return Err(format!("no leader in time: {}", describe_nodes(scenario.world)));
            }
        }
        let took = scenario.world.now - began;
        scenario.world.note(format_args!("elected after {took:?}, with syncs of {sync:?}"));
        self.pending.clear();
        self.acknowledged = 0;
        while self.acknowledged == 0 {
            self.run(scenario)?;
            if scenario.world.now > began + took + WRITE_TIMEOUT + 6 * sync {
                return Err(format!("no write in time: {}", describe_nodes(scenario.world)));
            }
        }
        Ok(())
    }

    /// Lets 20 ms pass, and checks that no disk is called hung, and that every data node could
    /// still serve crypto calls.
    fn run(&mut self, scenario: &mut Scenario<'_>) -> Result<(), Violation> {
        (0..20).try_for_each(|_| scenario.step(false))?;
        let world = &mut *scenario.world;
        let data: Vec<_> = world.running.keys().copied().filter(|node| *node != WITNESS).collect();
        if world.now >= self.next {
            self.next = world.now + WRITE_INTERVAL;
            let node = *data.choose(&mut world.random).expect("a data node runs");
            self.pending.push(world.propose(node, vec![create_key(AFTER_LOSS)], WRITE_TIMEOUT));
        }
        self.pending.retain_mut(|reply| {
            match reply.try_recv() {
                Err(TryRecvError::Empty) => return true,
                Ok(Ok(_)) => self.acknowledged += 1,
                Ok(Err(_)) | Err(TryRecvError::Closed) => self.failed += 1,
            }
            false
        });
        if let Some(node) = world.running.keys().find(|node| world.is_disk_hung(**node)) {
            return Err(format!("node {node} calls its slow disk hung"));
        }
        let has_expired = |node: &u64| match world.running[node].node.freshness() {
            Freshness::Fresh => false,
            Freshness::Stale { age } => age.is_none_or(|age| age >= GRACE),
        };
        match data.into_iter().find(has_expired) {
            Some(node) => Err(format!("the grace period of node {node} has ended")),
            None => Ok(()),
        }
    }
}
