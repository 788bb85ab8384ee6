//! A zone loses its power: its nodes end, their disks lose what was not synced, and nothing answers at their addresses.
//!
//! Promise: where nothing else goes wrong, no call through the client library fails. Nothing that was acknowledged is lost.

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
