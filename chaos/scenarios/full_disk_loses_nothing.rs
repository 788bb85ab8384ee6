//! A node's disk takes no further byte, and then there is room again.
//!
//! Promise: the node may end, and starts on the same files with nothing lost.

use crate::machine::Harm;
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let node = scene.node();
    scene.begin(format!("{node}'s disk full"));
    scene.may_end(node, &["No space left"]);
    scene.suffer([Injury::Machine(node, Harm::FullDisk)])?;
    // One that has met the full disk a moment ago would end after it was to be started.
    scene.hold([Injury::Machine(node, Harm::Killed)])
}
