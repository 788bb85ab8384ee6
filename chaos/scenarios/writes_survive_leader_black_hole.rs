//! Large packets between the leader and every other node are dropped. Heartbeats pass, so the
//! followers have no reason to start an election.
//!
//! Guarantee: writes resume while the fault is still in force.

use crate::plan::Place;
use crate::run::Runner;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let leader = runner.settled_leader()?;
    let what = format!("leader {leader}");
    runner.check_writes_survive_black_hole(&what, Place::Node(leader), &leader.peers())
}
