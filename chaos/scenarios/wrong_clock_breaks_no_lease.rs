//! A node's wall clock jumps by up to a minute in either direction, or drifts by up to 5 % in steps
//! of a second. Then it is corrected.
//!
//! Guarantee: no lease is extended, and no write is lost or applied late.

use std::time::Duration;

use rand::RngExt;

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (node, drifts) = (runner.node(), runner.random.random());
    let step_ms = if drifts {
        runner.random.random_range(-50..=50)
    } else {
        runner.random.random_range(-60_000..=60_000)
    };
    let step = FaultSpec::Machine(node, MachineFault::ClockAhead(step_ms));
    if !drifts {
        runner.begin(format!("{node}'s clock {:+} s", step_ms / 1000));
        return runner.inject_until_end([step]);
    }
    runner.begin(format!("{node}'s clock drifts {step_ms:+} ms/s"));
    while !runner.is_over() {
        runner.hold([step.clone()])?;
        runner.wait(Duration::from_secs(1));
    }
    Ok(())
}
