//! Every node is restarted with another build, one after the other, and then each with this one again. Without another build
//! (`make chaos OTHER=…`) they are only restarted, and the history says so.
//!
//! Promise: the two builds understand each other's messages and files.

use std::path::Path;
use std::time::Duration;

use crate::machine::{Build, Harm, OTHER_BUILD, Request};
use crate::plan::Node;
use crate::run::Scene;
use crate::testbed::{self, Injury};

/// How long a node runs before the next one is stopped.
const PAUSE: Duration = Duration::from_millis(700);

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let has_other = Path::new(OTHER_BUILD).exists();
    scene.begin(
        if has_other { "upgrade and downgrade" } else { "rolling restart, one build" }.to_owned(),
    );
    for build in [if has_other { Build::Other } else { Build::Own }, Build::Own] {
        for node in Node::ALL {
            scene.hold([Injury::Machine(node, Harm::Drained)])?;
            testbed::ask::<()>(node, &Request::Use(build))?;
            scene.release()?;
            std::thread::sleep(PAUSE);
        }
    }
    Ok(())
}
