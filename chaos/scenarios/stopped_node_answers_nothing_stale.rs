//! A node or a zone is stopped in the middle of whatever it does, for less or more than its leases last, and resumed.
//!
//! Promise: it uses no key that was disabled meanwhile, and a leader that wakes up acknowledges nothing that the next one lacks.

use rand::RngExt;

use crate::machine::Harm;
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let (node, is_whole_zone) = (scene.node(), scene.random.random_ratio(1, 3));
    let victims: Vec<_> = node.zone().nodes().filter(|one| is_whole_zone || *one == node).collect();
    scene.begin(if is_whole_zone {
        format!("{} stopped", node.zone())
    } else {
        format!("{node} stopped")
    });
    let stopped: Vec<_> =
        victims.into_iter().map(|node| Injury::Machine(node, Harm::Stopped)).collect();
    scene.flap(&stopped, 100..4_000, 100..1_500)
}
