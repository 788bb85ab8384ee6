//! A copy of a node's disk is put back after the node has acknowledged more, as by restoring a snapshot of its machine.
//!
//! Promise: it ends within 15 s of hearing its peers, says `twinkeep heal`, and that command replaces it. Nothing is lost.

use std::time::Duration;

use crate::machine::{Harm, Request};
use crate::run::Scene;
use crate::testbed::{self, Injury};

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let node = scene.node();
    testbed::ask::<()>(node, &Request::CopyDisk)?;
    scene.until_all_have_more()?;
    scene.begin(format!("{node} gets an old disk"));
    scene.may_end(node, &["`twinkeep heal`"]);
    // Before the zone is lost, or after.
    let later = scene.time(0..4_000);
    scene.wait(later);
    scene.hold([Injury::Machine(node, Harm::Killed)])?;
    testbed::ask::<()>(node, &Request::PutCopyBack)?;
    scene.release()?;
    scene.wait(Duration::MAX);
    scene.until_alone();
    scene.promise(
        "a node with an old disk ends, and says what to do",
        scene.until_ended(node, "put the newest disk back, or type `twinkeep heal`"),
    );
    scene.heal(node);
    Ok(())
}
