//! Faults generated from the seed. Each fault is active for a while, and the state of links, disks
//! and clocks follows from all active faults.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use twinkeep_chaos::{Experiment, Fault, Micros, Node, Zone};
use twinkeep_core::timing::TimingProfile;

use crate::c_library::now;
use crate::machine::Machine;
use crate::net::Link;
use crate::world::World;

/// Longest time between two faults.
const PAUSE_MS_MAX: u64 = 900;
/// Longest time that a fault lasts: longer than a freshness lease.
const LASTS_MS_MAX: u64 = 3_000;
/// Shortest duration of an isolated zone loss: long enough for the other nodes to continue without
/// the zone.
const ALONE_MS_MIN: u64 = 1_500;

/// A kind of fault.
#[derive(Debug)]
enum FaultKind {
    /// SIGKILL: nothing is lost, and connections are refused.
    Killed(Vec<Node>),
    /// Unsynced writes are lost, and nothing responds.
    PowerCut(Vec<Node>),
    /// SIGTERM.
    Drained(Node),
    /// All traffic to and from the nodes is held.
    Silent(Vec<Node>),
    /// The nodes reach callers, but no other node.
    CutOff(Vec<Node>),
    /// Zones a and b are partitioned from each other.
    Partitioned,
    /// What they send is lost.
    Mute(Vec<Node>),
    /// What is sent to them is lost.
    Deaf(Vec<Node>),
    /// Each segment to and from them takes up to so long.
    Late(Vec<Node>, Duration),
    /// Each sync takes up to so many milliseconds.
    SlowDisk(Node, u64),
    /// No sync completes.
    HungDisk(Node),
    /// All traffic between two nodes is held.
    BrokenLink([Node; 2]),
    /// The wall clock is so many milliseconds ahead.
    WrongClock(Node, i64),
}

/// The faults of one round.
pub(crate) struct Faults<'t> {
    experiment: &'t Experiment,
    held: Vec<Held>,
}

struct Held {
    kind: FaultKind,
    began: Micros,
    ends: Duration,
}

impl<'t> Faults<'t> {
    pub(crate) fn new(experiment: &'t Experiment) -> Self {
        Self { experiment, held: Vec::new() }
    }

    /// Loses a zone, and nothing else.
    pub(crate) fn lose_zone_alone(mut self, world: &mut World) -> anyhow::Result<()> {
        let nodes = zone(&mut world.random);
        let kind = if world.random.random() {
            FaultKind::PowerCut(nodes)
        } else {
            FaultKind::Silent(nodes)
        };
        let lasts = Duration::from_millis(world.random.random_range(ALONE_MS_MIN..LASTS_MS_MAX));
        let lasts = if world.profile == TimingProfile::WideArea { 2 * lasts } else { lasts };
        self.begin(world, kind, now() + lasts);
        self.wait_until_over(world)
    }

    /// Returns the data node that last reported that it leads.
    pub(crate) fn leader(&self) -> Option<Node> {
        self.experiment.leader()
    }

    /// Kills nodes or cuts their power, and starts them again after a while.
    pub(crate) fn take_down(mut self, world: &mut World, nodes: Vec<Node>) -> anyhow::Result<()> {
        let kind = if world.random.random() {
            FaultKind::PowerCut(nodes)
        } else {
            FaultKind::Killed(nodes)
        };
        let lasts = Duration::from_millis(world.random.random_range(0..2 * LASTS_MS_MAX));
        self.begin(world, kind, now() + lasts);
        self.wait_until_over(world)
    }

    /// Starts faults one after another for `time`. They may overlap.
    pub(crate) fn overlap(mut self, world: &mut World, time: Duration) -> anyhow::Result<()> {
        let (mut next, end) = (now(), now() + time);
        while now() < end {
            if now() >= next {
                let random = &mut world.random;
                next += Duration::from_millis(random.random_range(0..PAUSE_MS_MAX));
                let lasts = Duration::from_millis(random.random_range(0..LASTS_MS_MAX));
                let kind = FaultKind::sample(random, self.experiment.leader());
                self.begin(world, kind, end.min(now() + lasts));
            }
            self.step(world)?;
        }
        self.wait_until_over(world)
    }

    /// Runs until every fault is over, and every drained node has exited and restarted.
    fn wait_until_over(&mut self, world: &mut World) -> anyhow::Result<()> {
        while !self.held.is_empty() {
            self.step(world)?;
        }
        let is_stopping = |world: &World, node| {
            let condition = world.machine(node).condition.lock();
            condition.process.as_ref().is_some_and(|process| process.stop.is_cancelled())
        };
        world.until(|world| !Node::ALL.into_iter().any(|node| is_stopping(world, node)))?;
        self.start_nodes(world);
        Ok(())
    }

    fn begin(&mut self, world: &mut World, kind: FaultKind, ends: Duration) {
        world.note(format_args!("begins: {kind:?}"));
        match &kind {
            FaultKind::Killed(nodes) => nodes.iter().for_each(|node| world.kill(*node)),
            FaultKind::PowerCut(nodes) => nodes.iter().for_each(|node| {
                world.kill(*node);
                world.machine(*node).lose_power();
            }),
            FaultKind::Drained(node) => {
                let condition = world.machine(*node).condition.lock();
                condition.process.iter().for_each(|process| process.stop.cancel());
            }
            _ => {}
        }
        self.held.push(Held { kind, began: self.experiment.now(), ends });
        self.follow(world);
    }

    fn step(&mut self, world: &mut World) -> anyhow::Result<()> {
        world.step()?;
        while let Some(over) = self.held.iter().position(|held| held.ends <= now()) {
            let Held { kind, began, .. } = self.held.remove(over);
            world.note(format_args!("ends: {kind:?}"));
            let (scenario, what) = (kind.scenario().to_owned(), format!("{kind:?}"));
            let (ended, packets) = (self.experiment.now(), world.segments());
            self.experiment.note_fault(Fault { scenario, what, began, ended, packets });
            self.follow(world);
        }
        self.start_nodes(world);
        Ok(())
    }

    fn kinds(&self) -> impl Iterator<Item = &FaultKind> {
        self.held.iter().map(|held| &held.kind)
    }

    /// Starts the nodes that nothing holds down.
    fn start_nodes(&self, world: &mut World) {
        for node in Node::ALL {
            if !world.runs(node) && !self.kinds().any(|kind| kind.holds_down(node)) {
                world.start(node);
            }
        }
    }

    /// Applies the active faults to links, disks and clocks.
    fn follow(&self, world: &mut World) {
        world.set_links(|first, second| {
            self.kinds().fold(Link::HEALTHY, |link, kind| kind.degrade(link, first, second))
        });
        for node in Node::ALL {
            let mut condition = world.machine(node).condition.lock();
            (condition.sync_ms_max, condition.ahead_ms) = (Machine::SYNC_MS_MAX, 0);
            condition.syncs_hang = false;
            for kind in self.kinds() {
                match *kind {
                    FaultKind::SlowDisk(own, ms) if own == node => condition.sync_ms_max += ms,
                    FaultKind::HungDisk(own) if own == node => condition.syncs_hang = true,
                    FaultKind::WrongClock(own, ms) if own == node => condition.ahead_ms += ms,
                    _ => {}
                }
            }
        }
    }
}

impl FaultKind {
    /// Samples a fault for a zone or a node. One time in three, the node is the leader.
    fn sample(random: &mut StdRng, leader: Option<Node>) -> Self {
        let any = *Node::ALL.choose(random).expect("there are nodes");
        let node = leader.filter(|_| random.random_ratio(1, 3)).unwrap_or(any);
        let nodes = if random.random() { zone(random) } else { vec![node] };
        match random.random_range(0..13) {
            0 => Self::Killed(nodes),
            1 => Self::PowerCut(nodes),
            2 => Self::Drained(node),
            3 => Self::Silent(nodes),
            4 => Self::CutOff(nodes),
            5 => Self::Partitioned,
            6 => Self::Mute(nodes),
            7 => Self::Deaf(nodes),
            8 => Self::Late(nodes, Duration::from_millis(random.random_range(20..400))),
            9 => Self::SlowDisk(node, random.random_range(20..400)),
            10 => Self::HungDisk(node),
            11 => {
                let others: Vec<_> = Node::ALL.into_iter().filter(|peer| *peer != node).collect();
                Self::BrokenLink([node, *others.choose(random).expect("there are nodes")])
            }
            _ => Self::WrongClock(node, random.random_range(-10_000..10_000)),
        }
    }

    fn holds_down(&self, node: Node) -> bool {
        match self {
            Self::Killed(nodes) | Self::PowerCut(nodes) => nodes.contains(&node),
            Self::Drained(own) => *own == node,
            _ => false,
        }
    }

    /// Returns a link with this fault applied. Its first end is a node or the callers' machine.
    fn degrade(&self, mut link: Link, first: Option<Node>, second: Node) -> Link {
        let among = |nodes: &[Node]| {
            [first.is_some_and(|own| nodes.contains(&own)), nodes.contains(&second)]
        };
        let leaves = |nodes: &[Node]| among(nodes)[0] != among(nodes)[1];
        match self {
            Self::PowerCut(nodes) | Self::Silent(nodes) => link.is_silent |= leaves(nodes),
            Self::CutOff(nodes) => link.is_silent |= first.is_some() && leaves(nodes),
            Self::BrokenLink(nodes) => link.is_silent |= among(nodes) == [true; 2],
            Self::Partitioned => {
                link.is_silent |=
                    (first.map(Node::zone), second.zone()) == (Some(Zone::A), Zone::B);
            }
            Self::Mute(nodes) if leaves(nodes) => link.loses[usize::from(among(nodes)[1])] = true,
            Self::Deaf(nodes) if leaves(nodes) => link.loses[usize::from(among(nodes)[0])] = true,
            Self::Late(nodes, latency) if leaves(nodes) => link.latency_max += *latency,
            _ => {}
        }
        link
    }

    /// Returns the most similar chaos scenario, in whose row the fault is charted.
    fn scenario(&self) -> &'static str {
        match self {
            Self::Killed(_) => "killed_node_loses_nothing",
            Self::PowerCut(_) => "dead_zone_fails_no_call",
            Self::Drained(_) => "drained_node_ends_in_good_order",
            Self::Silent(_) => "silent_zone_fails_no_call",
            Self::CutOff(_) => "cut_off_zone_uses_no_disabled_key",
            Self::Partitioned => "parted_zones_split_no_history",
            Self::Mute(_) | Self::Deaf(_) => "one_way_cut_splits_no_history",
            Self::Late(..) => "bad_link_changes_no_answer",
            Self::SlowDisk(..) => "slow_disk_counts_for_what_it_has",
            Self::HungDisk(_) => "hung_disk_loses_nothing",
            Self::BrokenLink(_) => "broken_link_splits_no_history",
            Self::WrongClock(..) => "wrong_clock_breaks_no_lease",
        }
    }
}

/// Returns the nodes of a random data zone.
fn zone(random: &mut StdRng) -> Vec<Node> {
    Zone::DATA.choose(random).expect("there are zones").nodes().collect()
}
