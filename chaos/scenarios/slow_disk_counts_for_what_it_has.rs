//! Each sync of a node takes up to two seconds, and then the power goes in the middle of one.
//!
//! Promise: the node was counted only for what was on its disk, so that nothing is lost and its peers take it back.

use crate::machine::Harm;
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let (node, takes) = (scene.node(), scene.time(50..2_000));
    scene.begin(format!("{node} syncs in {} ms", takes.as_millis()));
    scene.suffer([Injury::Machine(node, Harm::SlowDisk(takes))])?;
    scene.hold([Injury::Machine(node, Harm::PowerCut)])
}
