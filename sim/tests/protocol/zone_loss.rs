//! A zone is lost and stays lost: writes must resume without it, automatically and in time
//! (docs/internals/benchmarks.md, "Zone loss").
//!
//! The faults of [`crate::faults`] all end soon, so a cluster that merely waits for them to end
//! violates no other invariant.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::sync::oneshot::error::TryRecvError;
use twinkeep_core::outcome::{Outcome, Refusal};
use twinkeep_testkit::records::create_key;

use crate::invariants::{Violation, check_on_every_node};
use crate::world::{WITNESS, World};
use crate::{Scenario, describe_nodes, faults};

/// Longest time from the loss until a write is acknowledged. The 1.1 s target applies to a healthy
/// cluster and is measured with real processes; here leadership may have to pass through the
/// witness first.
const WITHOUT_CHANGES_MAX: Duration = Duration::from_secs(3);
/// Longest partition between the zones before one is lost. After a second, the leader marks one
/// unavailable.
const APART_MAX_MS: u64 = 1_500;
/// How long a write is awaited before it is resent: it may have gone to a dead leader.
const TIMEOUT: Duration = Duration::from_millis(250);
/// The keys that are created while the zones are apart, and after the loss. Callers have neither.
const WHILE_APART: u8 = 253;
pub(crate) const AFTER_LOSS: u8 = 254;
/// This fault's number in the network and the event log. The random faults count from 1.
pub(crate) const FAULT: u64 = 0;

/// Takes a zone of a healthy cluster down until a write is acknowledged without it. The zone then
/// returns and must get that write.
pub(crate) fn survive(scenario: &mut Scenario<'_>) -> Result<(), Violation> {
    if scenario.world.random.random() {
        leave_a_zone_behind(scenario)?;
    }
    let [lost, left] =
        *[["a", "b"], ["b", "a"]].choose(&mut scenario.world.random).expect("there are two");
    scenario.world.note(format_args!("zone {lost} is lost and stays so"));
    let victims = scenario.world.data_of(lost);
    faults::kill(scenario.world, FAULT, &victims);
    let through = scenario.world.data_of(left)[0];
    if !is_changed_in_time(scenario, through)? {
        let nodes = describe_nodes(scenario.world);
        let limit = WITHOUT_CHANGES_MAX * scenario.world.profiles.limit_scale();
        return Err(format!("nothing is changed {limit:?} after zone {lost} was lost: {nodes}"));
    }
    scenario.world.net.heal(FAULT);
    faults::start(scenario.world, victims);
    scenario.until_healthy()?;
    check_on_every_node(scenario.world, AFTER_LOSS)
}

/// Gives the witness entries that one zone lacks. If the other is then lost, no data node can be
/// elected.
fn leave_a_zone_behind(scenario: &mut Scenario<'_>) -> Result<(), Violation> {
    let world = &mut *scenario.world;
    faults::partition_zones(world, FAULT);
    // Callers may all be waiting for nodes that reach no leader.
    for node in world.all_but(&[WITNESS]) {
        drop(world.propose(node, vec![create_key(WHILE_APART)], TIMEOUT));
    }
    let end = world.now + Duration::from_millis(world.random.random_range(20..APART_MAX_MS));
    while scenario.world.now < end {
        scenario.step(true)?;
    }
    Ok(())
}

/// Sends a write through a node until it is acknowledged or the time limit passes.
pub(crate) fn is_changed_in_time(
    scenario: &mut Scenario<'_>,
    through: u64,
) -> Result<bool, Violation> {
    let limit = WITHOUT_CHANGES_MAX * scenario.world.profiles.limit_scale();
    is_changed_within(scenario, &[through], limit)
}

/// Sends a change through several nodes until one of them acknowledges it, or `limit` has passed.
pub(crate) fn is_changed_within(
    scenario: &mut Scenario<'_>,
    through: &[u64],
    limit: Duration,
) -> Result<bool, Violation> {
    let lost = scenario.world.now;
    let timeout = TIMEOUT * scenario.world.profiles.limit_scale();
    let send = |world: &World, node| world.propose(node, vec![create_key(AFTER_LOSS)], timeout);
    let mut pending: Vec<_> =
        through.iter().map(|node| (*node, send(scenario.world, *node))).collect();
    while scenario.world.now < lost + limit {
        scenario.step(true)?;
        for (node, asked) in &mut pending {
            match asked.try_recv() {
                Ok(Ok(done)) => {
                    // An attempt that timed out may have created it.
                    let ([Outcome::Applied(_)] | [Outcome::Refused(Refusal::KeyExists(_))]) =
                        done.outcomes.as_slice()
                    else {
                        return Err(format!(
                            "a key is not created without a zone: {:?}",
                            done.outcomes
                        ));
                    };
                    let took = scenario.world.now - lost;
                    scenario.world.note(format_args!("changes go on after {took:?}"));
                    return Ok(true);
                }
                Ok(Err(_)) | Err(TryRecvError::Closed) => *asked = send(scenario.world, *node),
                Err(TryRecvError::Empty) => {}
            }
        }
    }
    Ok(false)
}
