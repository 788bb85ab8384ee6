//! The leader's syncs block. Its heartbeats need no disk, so they continue.
//!
//! Guarantee: writes resume while the fault is still in force.

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let leader = runner.settled_leader()?;
    runner.begin(format!("{leader} leads, and its syncs hang"));
    runner.check_writes_survive([FaultSpec::Machine(leader, MachineFault::HungDisk)])
}
