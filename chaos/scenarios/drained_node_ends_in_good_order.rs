//! A node is told to stop (SIGTERM) and started again, several times, whether or not anybody can take the lead from it.
//!
//! Promise: it ends with code 0, and what it acknowledged on its way out stands.

use crate::machine::Harm;
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let node = scene.node();
    scene.begin(format!("{node} drained"));
    scene.flap(&[Injury::Machine(node, Harm::Drained)], 0..1_000, 1_500..3_000)
}
