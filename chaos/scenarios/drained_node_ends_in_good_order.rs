//! A node is stopped with SIGTERM and restarted several times, whether or not another node can take
//! over leadership.
//!
//! Guarantee: the node exits with code 0, and the writes that it acknowledged during shutdown are
//! durable.

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let node = runner.node();
    runner.begin(format!("{node} drained"));
    runner.flap(&[FaultSpec::Machine(node, MachineFault::Drained)], 0..1_000, 1_500..3_000)
}
