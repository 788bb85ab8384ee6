//! Large packets to and from the witness are dropped. A node outside the leader's zone is down,
//! because only then do writes wait for the witness.
//!
//! Guarantee: writes resume while the fault is still in force.

use anyhow::Context;

use crate::machine::MachineFault;
use crate::plan::{Node, Place, Zone};
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let leader = runner.settled_leader()?;
    let down = Node::DATA.into_iter().find(|node| node.zone() != leader.zone());
    let down = down.context("there are two data zones")?;
    runner.hold([FaultSpec::Machine(down, MachineFault::Killed)])?;
    let what = format!("{leader} leads, {down} down, w");
    runner.check_writes_survive_black_hole(&what, Place::Zone(Zone::W), &Zone::W.others())
}
