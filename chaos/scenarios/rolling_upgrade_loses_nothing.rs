//! Each node in turn is restarted with another build, and then with this build again. Without
//! another build (`make chaos OTHER=…`) the nodes are only restarted, which the history records.
//!
//! Guarantee: the two builds understand each other's messages and files.

use std::path::Path;
use std::time::Duration;

use crate::machine::{Build, MachineFault, OTHER_BUILD, Request};
use crate::plan::Node;
use crate::run::Runner;
use crate::testbed::{self, FaultSpec};

/// How long a node runs before the next one is stopped.
const PAUSE: Duration = Duration::from_millis(700);

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let has_other = Path::new(OTHER_BUILD).exists();
    runner.begin(
        if has_other { "upgrade and downgrade" } else { "rolling restart, one build" }.to_owned(),
    );
    for build in [if has_other { Build::Other } else { Build::Own }, Build::Own] {
        for node in Node::ALL {
            runner.hold([FaultSpec::Machine(node, MachineFault::Drained)])?;
            testbed::ask::<()>(node, &Request::Use(build))?;
            runner.release()?;
            std::thread::sleep(PAUSE);
        }
    }
    Ok(())
}
