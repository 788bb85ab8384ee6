//! A node loses its power again and again: while it opens its databases, shakes hands, or takes a snapshot in.
//!
//! Promise: wherever that stops it, it starts again, and nothing that was acknowledged is lost.

use crate::machine::Harm;
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let node = scene.node();
    scene.begin(format!("{node} crashes in a loop"));
    scene.flap(&[Injury::Machine(node, Harm::PowerCut)], 0..200, 20..1_500)
}
