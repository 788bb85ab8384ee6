//! Every sync of a node fails. Then its machine is restarted, with what was not synced lost or torn.
//!
//! Promise: the node ends within 15 s of having something to sync, and does not try again (Rebello et al., "Can Applications
//! Recover from fsync Failures?", 2020).

use crate::machine::Harm;
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let node = scene.node();
    scene.begin(format!("{node}'s syncs fail"));
    scene.may_end(node, &["Input/output error"]);
    scene.suffer([Injury::Machine(node, Harm::FailingSyncs)])?;
    scene.until_alone();
    scene.promise(
        "a node whose sync fails ends, and says so",
        scene.until_ended(node, "Input/output error"),
    );
    scene.hold([Injury::Machine(node, Harm::PowerCut)])
}
