//! A node's syncs block. Then they complete, or the node loses power first.
//!
//! Guarantee: the node does not exit, and nothing is lost, even if it was the leader.

use rand::RngExt;

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (node, loses_power): (_, bool) = (runner.node(), runner.random.random());
    runner.begin(format!("{node}'s syncs hang{}", if loses_power { ", power cut" } else { "" }));
    runner.inject_until_end([FaultSpec::Machine(node, MachineFault::HungDisk)])?;
    runner.hold(loses_power.then_some(FaultSpec::Machine(node, MachineFault::PowerCut)))
}
