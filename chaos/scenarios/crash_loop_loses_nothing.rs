//! A node loses power repeatedly: while it opens its databases, runs the boot handshake, or
//! installs a snapshot.
//!
//! Guarantee: the node restarts from any of these points, and no acknowledged write is lost.

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let node = runner.node();
    runner.begin(format!("{node} crashes in a loop"));
    runner.flap(&[FaultSpec::Machine(node, MachineFault::PowerCut)], 0..200, 20..1_500)
}
