//! A node or a zone is paused at an arbitrary point, for less or more time than its leases last,
//! and resumed.
//!
//! Guarantee: it uses no key that was disabled meanwhile, and a resumed leader acknowledges no
//! write that its successor lacks.

use rand::RngExt;

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (node, is_whole_zone) = (runner.node(), runner.random.random_ratio(1, 3));
    let targets: Vec<_> = node.zone().nodes().filter(|one| is_whole_zone || *one == node).collect();
    runner.begin(if is_whole_zone {
        format!("{} stopped", node.zone())
    } else {
        format!("{node} stopped")
    });
    let stopped: Vec<_> =
        targets.into_iter().map(|node| FaultSpec::Machine(node, MachineFault::Stopped)).collect();
    runner.flap(&stopped, 100..4_000, 100..1_500)
}
