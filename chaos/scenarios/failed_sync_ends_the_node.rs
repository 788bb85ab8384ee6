//! Every sync of a node fails. Then its machine restarts, and unsynced writes are lost or torn.
//!
//! Guarantee: the node exits within 15 s of its first sync, and does not retry the sync (Rebello et
//! al., "Can Applications Recover from fsync Failures?", 2020).

use crate::machine::MachineFault;
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let node = runner.node();
    runner.begin(format!("{node}'s syncs fail"));
    runner.may_exit(node, &["Input/output error"]);
    runner.inject_until_end([FaultSpec::Machine(node, MachineFault::FailingSyncs)])?;
    runner.until_alone();
    runner.promise(
        "a node whose sync fails exits with that error",
        runner.until_exited(node, "Input/output error"),
    );
    runner.hold([FaultSpec::Machine(node, MachineFault::PowerCut)])
}
