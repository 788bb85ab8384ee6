//! A node is killed. Half of the time, its disk also loses unsynced writes.
//!
//! Guarantee: no acknowledged write is lost, and the node restarts without an operator.

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (node, fault_kind) =
        (runner.node(), runner.one_of(&[MachineFault::Killed, MachineFault::PowerCut]));
    runner.begin(format!("{node} killed"));
    runner.inject_until_end([FaultSpec::Machine(node, fault_kind)])
}
