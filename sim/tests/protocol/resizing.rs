//! An operator changes the membership during random faults. The cluster goes through every
//! supported size, and must reach the requested voters once the faults have ended.
//!
//! Half of these clusters begin at the last version without membership approvals, and are raised at
//! a random time.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use tokio::sync::oneshot::error::TryRecvError;
use twinkeep_core::record::{Admission, ClusterRecord, ClusterVersion, NodeRecord, Record};
use twinkeep_core::topology::Standing;
use twinkeep_raft::{ProposeError, Proposed};
use twinkeep_state::command::{Command, StandingChange};

use crate::faults::{self, Faults};
use crate::invariants::{Violation, check_on_every_node};
use crate::world::{PendingReply, WITNESS, World, id};
use crate::zone_loss::{self, AFTER_LOSS, FAULT};
use crate::{FAULT_PHASE, HEALING_MAX, Scenario, describe_nodes};

/// The seeds of this scenario.
pub(crate) const SEEDS: Range<u64> = 2_000_000_000_000..3_000_000_000_000;

/// All nodes with their zones, in the order in which they join.
pub(crate) const NODES: [(u64, &str); 7] =
    [(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "w"), (6, "b"), (7, "a")];
/// The voters over a cluster's life: one node, three in a zone, 2+2+1, a replacement of the first
/// node, and 1+1+1. Former voters are removed.
const STAGES: [&[u64]; 5] = [&[1], &[1, 2, 3], &[1, 2, 4, 5, 6], &[2, 4, 5, 6, 7], &[4, 5, 7]];
/// The stage at which a seed's faults begin, and its last stage.
const PLANS: [(usize, usize); 8] = [(0, 0), (1, 1), (0, 1), (1, 2), (2, 3), (0, 2), (3, 4), (0, 4)];

/// The deadline of each of the operator's commands.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Longest pause between two of them.
const PAUSE_MAX_MS: u64 = 100;

/// Runs a seed on a cluster of one node.
pub(crate) fn run(
    scenario: &mut Scenario<'_>,
    faults: &mut Faults,
    seed: u64,
) -> Result<(), Violation> {
    let (first, last) = PLANS[(seed % PLANS.len() as u64) as usize];
    let mut operator = Operator { last: first, ..Operator::default() };
    operator.finish(scenario)?;

    let world = &mut *scenario.world;
    world.note(format_args!("from voters {:?} to {:?}", STAGES[first], STAGES[last]));
    let faults_end = world.now + FAULT_PHASE * world.profiles.fault_scale();
    operator.last = last;
    operator.raise_at = Some(world.random.random_range(world.now..faults_end));
    // Only peers that stay in the cluster can detect an old disk.
    faults.restores_old_disks = false;
    while scenario.world.now < faults_end {
        faults.step(scenario.world);
        operator.step(scenario.world);
        scenario.step(true)?;
    }
    scenario.world.note("nothing goes wrong any more");
    faults.heal(scenario.world);
    operator.finish(scenario)?;
    scenario.until_healthy()?;
    match last {
        0 | 1 => survive_a_node(scenario, STAGES[last]),
        _ => zone_loss::survive(scenario),
    }
}

/// Cuts the leader's power. A sole voter must accept writes after its restart, and three voters
/// before it.
fn survive_a_node(scenario: &mut Scenario<'_>, voters: &[u64]) -> Result<(), Violation> {
    let leader = scenario.world.status(voters[0]).leader.expect("the cluster is healthy");
    faults::kill(scenario.world, FAULT, &[leader]);
    let other = voters.iter().copied().find(|node| *node != leader);
    if other.is_none() {
        scenario.world.start(leader);
    }
    if !zone_loss::is_changed_in_time(scenario, other.unwrap_or(leader))? {
        return Err(format!("no write after a node's loss: {}", describe_nodes(scenario.world)));
    }
    scenario.world.net.heal(FAULT);
    faults::start(scenario.world, vec![leader]);
    scenario.until_healthy()?;
    check_on_every_node(scenario.world, AFTER_LOSS)
}

/// Sends one command at a time, and derives each from the state, so that any may be lost.
#[derive(Default)]
struct Operator {
    /// The stage to reach next.
    stage: usize,
    /// The last stage to reach.
    last: usize,
    /// When to raise the cluster version, until that is done.
    raise_at: Option<Duration>,
    pause_until: Duration,
    pending: Option<PendingReply<Result<Proposed, ProposeError>>>,
}

impl Operator {
    /// Advances time until nothing is left to do.
    fn finish(&mut self, scenario: &mut Scenario<'_>) -> Result<(), Violation> {
        let end = scenario.world.now + HEALING_MAX;
        while self.stage <= self.last || self.raise_at.is_some() {
            if scenario.world.now > end {
                let (stage, nodes) = (self.stage, describe_nodes(scenario.world));
                return Err(format!("the membership does not reach stage {stage}: {nodes}"));
            }
            self.step(scenario.world);
            scenario.step(false)?;
        }
        Ok(())
    }

    fn step(&mut self, world: &mut World) {
        self.pending.take_if(|reply| !matches!(reply.try_recv(), Err(TryRecvError::Empty)));
        if self.pending.is_some() || world.now < self.pause_until {
            return;
        }
        let pause = Duration::from_millis(world.random.random_range(0..PAUSE_MAX_MS));
        self.pause_until = world.now + pause;
        let awake = world.running.iter().filter(|(node, on)| **node != WITNESS && !on.is_stopped);
        let Some((&through, _)) = awake.max_by_key(|(_, on)| on.node.applied_index()) else {
            return;
        };
        if let Some(command) = self.raise(world, through).or_else(|| self.resize(world, through)) {
            world.note(format_args!("operator: {:?} through node {through}", command.summary()));
            self.pending = Some(world.propose(through, vec![command], TIMEOUT));
        }
    }

    fn raise(&mut self, world: &World, through: u64) -> Option<Command> {
        self.raise_at.filter(|at| *at <= world.now)?;
        let cluster = load::<ClusterRecord>(world, through, &())?;
        if cluster.version == ClusterVersion::NEWEST {
            self.raise_at = None;
            return None;
        }
        Some(Command::RaiseVersion { to: ClusterVersion::NEWEST, expected: cluster.revision })
    }

    /// Returns the next command toward the stage. Also starts and retires machines.
    fn resize(&mut self, world: &mut World, through: u64) -> Option<Command> {
        let voters = *STAGES[..=self.last].get(self.stage)?;
        if let Some(node) = voters.iter().find(|node| !world.nodes().contains(node)) {
            return join(world, through, NODES[*node as usize - 1]);
        }
        let records = world.nodes().into_iter().map(|node| load(world, through, &id(node)));
        let records: Vec<NodeRecord> = records.collect::<Option<_>>()?;
        let status = world.status(through);
        let has_voters = [through].iter().chain(voters).all(|node| knows(world, *node, voters));
        let change = |record: &NodeRecord| {
            let to = match record.standing {
                _ if voters.contains(&record.id.get()) => Standing::Voter,
                // A former voter stays until no quorum needs it, not even for the boot handshake of
                // a voter that has missed the change.
                Standing::Voter | Standing::Learner if !has_voters => Standing::Learner,
                _ => Standing::Removed,
            };
            let change = StandingChange { node: record.id, to, expected: record.revision };
            (to != record.standing).then_some(change)
        };
        let changes: Vec<_> = records.iter().filter_map(change).collect();
        if !changes.is_empty() {
            return Some(Command::SetStandings { changes });
        }
        for record in records.iter().filter(|record| record.standing == Standing::Removed) {
            world.retire(record.id.get());
        }
        self.stage += usize::from(has_voters && status.members.len() == voters.len());
        None
    }
}

/// Returns whether a node runs, and has exactly these voters.
fn knows(world: &World, node: u64, voters: &[u64]) -> bool {
    world.running.contains_key(&node) && {
        let status = world.status(node);
        let voting = status.members.iter().filter(|member| member.is_voter);
        let voting: BTreeSet<_> = voting.map(|member| member.node).collect();
        !status.is_joint && voting.iter().eq(voters)
    }
}

/// Returns the next command for a new node, or starts the node once it is recorded.
fn join(world: &mut World, through: u64, (node, zone): (u64, &'static str)) -> Option<Command> {
    let record = crate::world::placed(node, zone);
    if load::<NodeRecord>(world, through, &record.id).is_some() {
        world.add_machine(node, zone);
        world.start(node);
        return None;
    }
    Some(match load::<Admission>(world, through, &record.spki_sha256) {
        Some(_) => Command::JoinNode { node: Box::new(record) },
        None => world.admission(&record),
    })
}

fn load<R: Record>(world: &World, node: u64, id: &R::Id) -> Option<R> {
    R::load(&world.running[&node].state.latest(), id).expect("the state can be read")
}
