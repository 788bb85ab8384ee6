//! Large packets between zones a and b are dropped, as after a switch to a VPN. Heartbeats pass.
//!
//! Guarantee: writes resume while the fault is still in force.

use crate::plan::{Place, Zone};
use crate::run::Runner;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let leader = runner.settled_leader()?;
    let what = format!("{leader} leads, link between a and b");
    runner.check_writes_survive_black_hole(&what, Place::Zone(Zone::A), &[Place::Zone(Zone::B)])
}
