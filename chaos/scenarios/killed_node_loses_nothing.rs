//! A node is killed, half of the times with what its disk had not synced.
//!
//! Promise: nothing that was acknowledged is lost, and it starts again by itself.

use crate::machine::Harm;
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let (node, harm) = (scene.node(), scene.one_of(&[Harm::Killed, Harm::PowerCut]));
    scene.begin(format!("{node} killed"));
    scene.suffer([Injury::Machine(node, harm)])
}
