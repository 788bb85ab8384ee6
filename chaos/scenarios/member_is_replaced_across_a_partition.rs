//! A node is removed and another is admitted and promoted, while zones a and b are partitioned and
//! then one of them is lost.
//!
//! Guarantee: there are never two majorities, and rerunning `twinkeep heal` resumes where it was
//! interrupted.

use std::time::Duration;

use crate::machine::Request;
use crate::run::Runner;
use crate::testbed;

/// How long the first attempt waits for the new node.
const FIRST_WAIT: Duration = Duration::from_secs(3);

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (node, delay) = (runner.node(), runner.time(0..1_500));
    runner.begin(format!("{node} replaced, a and b apart"));
    runner.hold([super::parted_zones_split_no_history::cut()])?;
    runner.wait(delay);
    testbed::ask::<()>(node, &Request::Disable)?;
    let is_healed = testbed::heal(node, FIRST_WAIT).is_ok();
    runner.wait(Duration::MAX);
    runner.release()?;
    runner.until_alone();
    if !is_healed {
        runner.heal(node);
    }
    Ok(())
}
