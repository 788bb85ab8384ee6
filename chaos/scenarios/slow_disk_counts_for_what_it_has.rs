//! Each sync of a node takes up to three seconds, and then the node loses power during a sync.
//!
//! Guarantee: the node acknowledged only synced entries, so nothing is lost and its peers let it
//! rejoin.

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (node, takes) = (runner.node(), runner.time(50..3_000));
    runner.begin(format!("{node} syncs in {} ms", takes.as_millis()));
    runner.inject_until_end([FaultSpec::Machine(node, MachineFault::SlowDisk(takes))])?;
    runner.hold([FaultSpec::Machine(node, MachineFault::PowerCut)])
}
