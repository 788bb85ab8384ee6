//! A zone loses power: its nodes stop, their disks lose unsynced writes, and their addresses stop
//! responding.
//!
//! Guarantee: without other faults, no call through the client library fails. No acknowledged write
//! is lost.

use crate::machine::MachineFault;
use crate::router::Effect;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let zone = runner.zone();
    // The network goes first, so that no connection is closed cleanly.
    let power_cuts = zone.nodes().map(|node| FaultSpec::Machine(node, MachineFault::PowerCut));
    runner.lose_zone(format!("{zone} without power"), zone, Effect::Drop, power_cuts)
}
