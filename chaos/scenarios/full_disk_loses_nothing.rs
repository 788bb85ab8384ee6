//! A node's disk fills up, and then has free space again.
//!
//! Guarantee: the node may exit, but restarts on the same files and loses nothing.

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let node = runner.node();
    runner.begin(format!("{node}'s disk full"));
    runner.may_exit(node, &["No space left"]);
    runner.inject_until_end([FaultSpec::Machine(node, MachineFault::FullDisk)])?;
    // A node that has just hit the full disk could otherwise exit after the request to restart it.
    runner.hold([FaultSpec::Machine(node, MachineFault::Killed)])
}
