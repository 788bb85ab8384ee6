//! While faults are still in force, a stable, mutually connected majority accepts a write.
//!
//! The random faults of [`crate::faults`] end within two seconds, so a cluster that waits for them
//! to end breaks no other invariant. The cases here are enumerated: each set of cuts between the
//! three zones, with each node drained, killed or paused (or none), and each data node as the
//! leader. The seed selects the case, and decides the order and timing of its faults.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use tokio::time::Instant;
use twinkeep_raft::RaftRole;

use crate::invariants::{Violation, check_on_every_node};
use crate::world::{DATA, NODES, World};
use crate::zone_loss::{AFTER_LOSS, FAULT, is_changed_within};
use crate::{Scenario, describe_nodes, faults};

/// The seed of the first case. Random runs stay far below it.
const FIRST_SEED: u64 = 1_000_000_000_000;
/// The links between zones; a case cuts a subset.
const LINKS: [(&str, &str); 3] = [("a", "b"), ("a", "w"), ("b", "w")];
/// All subsets of [`LINKS`] as bit masks. The quick tier runs the first, the only one with two
/// overlapping majorities.
const CUT_SETS: [u8; 8] = [0b001, 0b000, 0b010, 0b100, 0b011, 0b101, 0b110, 0b111];
const FAILURES: [Failure; 3] = [Failure::Drained, Failure::Killed, Failure::Paused];
const CASES_PER_CUT_SET: usize = (1 + NODES.len() * FAILURES.len()) * DATA.len();

/// Longest time from the last fault until a write is acknowledged.
const WRITE_MAX: Duration = Duration::from_secs(5);
/// Longest time between the two faults of a case.
const BETWEEN_MAX_MS: u64 = 1_500;
/// How long a drained node tries to transfer leadership before it exits.
const DRAIN_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
enum Failure {
    /// SIGTERM.
    Drained,
    /// SIGKILL or power loss.
    Killed,
    /// SIGSTOP.
    Paused,
}

/// One combination of faults.
#[derive(Debug)]
pub(crate) struct Case {
    cuts: Vec<(&'static str, &'static str)>,
    failed: Option<(u64, Failure)>,
    leader: u64,
}

/// Returns the seeds of the cases in this test tier. Three passes over all cases give each one
/// every choice of timing profiles.
pub(crate) fn seeds() -> Range<u64> {
    let cases = twinkeep_testkit::tier::sized(1, CUT_SETS.len()) * CASES_PER_CUT_SET;
    FIRST_SEED..FIRST_SEED + cases as u64
}

impl Case {
    /// Returns the case of a seed, or `None` for a seed of random faults. Seeds past the last case
    /// start over.
    pub(crate) fn of(seed: u64) -> Option<Self> {
        let number = usize::try_from(seed.checked_sub(FIRST_SEED)?).ok()?;
        let mask = CUT_SETS[number / CASES_PER_CUT_SET % CUT_SETS.len()];
        let cuts = (0..).zip(LINKS).filter(|(bit, _)| mask >> bit & 1 == 1);
        let failed = (number % CASES_PER_CUT_SET / DATA.len()).checked_sub(1);
        Some(Self {
            cuts: cuts.map(|(_, link)| link).collect(),
            failed: failed.map(|n| (NODES[n / FAILURES.len()].0, FAILURES[n % FAILURES.len()])),
            leader: DATA[number % DATA.len()],
        })
    }

    /// Injects the faults, requires a write if a majority is left, then ends the faults and waits
    /// for recovery.
    pub(crate) fn run(&self, scenario: &mut Scenario<'_>) -> Result<(), Violation> {
        scenario.world.note(format_args!("{self:?}"));
        self.elect(scenario)?;
        let between = Duration::from_millis(scenario.world.random.random_range(0..BETWEEN_MAX_MS));
        if scenario.world.random.random() {
            self.cut(scenario.world);
            pass(scenario, between)?;
            self.fail(scenario)?;
        } else {
            self.fail(scenario)?;
            pass(scenario, between)?;
            self.cut(scenario.world);
        }
        let writers: Vec<_> = DATA.into_iter().filter(|node| self.is_in_majority(*node)).collect();
        let limit = WRITE_MAX * scenario.world.profiles.limit_scale();
        if writers.is_empty() {
            pass(scenario, between)?;
        } else if !is_changed_within(scenario, &writers, limit)? {
            let nodes = describe_nodes(scenario.world);
            return Err(format!(
                "a connected majority accepts no write within {limit:?} of {self:?}: {nodes}"
            ));
        }
        scenario.world.net.heal(FAULT);
        match self.failed {
            Some((node, Failure::Paused)) => scenario.world.resume(node),
            Some((node, _)) => scenario.world.start(node),
            None => {}
        }
        scenario.until_healthy()?;
        if writers.is_empty() { Ok(()) } else { check_on_every_node(scenario.world, AFTER_LOSS) }
    }

    /// Makes the case's node the leader: the current leader steps down while it reaches no other
    /// data node.
    fn elect(&self, scenario: &mut Scenario<'_>) -> Result<(), Violation> {
        let leader = |world: &World| {
            DATA.into_iter().find(|node| world.status(*node).role == RaftRole::Leader)
        };
        let Some(present) = leader(scenario.world).filter(|node| *node != self.leader) else {
            return Ok(());
        };
        scenario.world.net.partition(
            FAULT,
            &[present],
            &DATA
                .into_iter()
                .filter(|node| ![present, self.leader].contains(node))
                .collect::<Vec<_>>(),
        );
        pass(scenario, Duration::from_millis(600))?;
        drop(scenario.world.ask(present, |node| async move { node.step_down("simulation").await }));
        pass(scenario, Duration::from_millis(500))?;
        scenario.world.net.heal(FAULT);
        scenario.until_healthy()?;
        match leader(scenario.world) {
            Some(elected) if elected == self.leader => Ok(()),
            other => Err(format!("leadership went to {other:?} instead of node {}", self.leader)),
        }
    }

    fn cut(&self, world: &World) {
        for (one, other) in &self.cuts {
            world.note(format_args!("cut {one} from {other}"));
            world.net.partition(FAULT, &nodes_of(one), &nodes_of(other));
        }
    }

    fn fail(&self, scenario: &mut Scenario<'_>) -> Result<(), Violation> {
        let Some((node, failure)) = self.failed else { return Ok(()) };
        scenario.world.note(format_args!("node {node} is {failure:?}"));
        match failure {
            Failure::Drained => {
                let mut drained = scenario.world.ask(node, |node| async move {
                    node.prepare_successor().await;
                    node.drain(Instant::now() + DRAIN_MAX).await
                });
                while drained.try_recv().is_err() {
                    scenario.step(true)?;
                }
                scenario.world.kill(node);
            }
            Failure::Killed => faults::kill(scenario.world, FAULT, &[node]),
            Failure::Paused => {
                scenario.world.stop(node);
                scenario.world.net.partition(FAULT, &[node], &scenario.world.all_but(&[node]));
            }
        }
        Ok(())
    }

    /// Returns whether a node belongs to three running voters that all reach each other.
    fn is_in_majority(&self, node: u64) -> bool {
        let is_up = |node: u64| self.failed.is_none_or(|(failed, _)| failed != node);
        let connected = |one: u64, other: u64| {
            let link = (zone_of(one.min(other)), zone_of(one.max(other)));
            one != other && is_up(one) && is_up(other) && !self.cuts.contains(&link)
        };
        let peers =
            || NODES.into_iter().map(|(peer, _)| peer).filter(|peer| connected(node, *peer));
        peers().any(|one| peers().any(|other| connected(one, other)))
    }
}

/// Lets time pass under load.
fn pass(scenario: &mut Scenario<'_>, time: Duration) -> Result<(), Violation> {
    let end = scenario.world.now + time;
    while scenario.world.now < end {
        scenario.step(true)?;
    }
    Ok(())
}

fn nodes_of(zone: &str) -> Vec<u64> {
    NODES.into_iter().filter(|(_, of)| *of == zone).map(|(node, _)| node).collect()
}

fn zone_of(node: u64) -> &'static str {
    NODES.into_iter().find(|(number, _)| *number == node).expect("nodes come from this list").1
}
