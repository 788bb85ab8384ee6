//! The syncs of both nodes of a zone block. The zone may be the leader's.
//!
//! Guarantee: writes resume while the fault is still in force.

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (leader, zone) = (runner.settled_leader()?, runner.zone());
    runner.begin(format!("{leader} leads, {zone}'s syncs hang"));
    let hung = zone.nodes().map(|node| FaultSpec::Machine(node, MachineFault::HungDisk));
    runner.check_writes_survive(hung)
}
