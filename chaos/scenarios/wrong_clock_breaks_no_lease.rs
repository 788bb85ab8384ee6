//! A node's wall clock jumps by up to a minute, either way, or drifts by up to 5 %, in a step each second. Then it is set right.
//!
//! Promise: no lease lasts longer for it, and no change is lost or made late.

use std::time::Duration;

use rand::RngExt;

use crate::machine::Harm;
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let (node, drifts) = (scene.node(), scene.random.random());
    let step_ms = if drifts {
        scene.random.random_range(-50..=50)
    } else {
        scene.random.random_range(-60_000..=60_000)
    };
    let step = Injury::Machine(node, Harm::ClockAhead(step_ms));
    if !drifts {
        scene.begin(format!("{node}'s clock {:+} s", step_ms / 1000));
        return scene.suffer([step]);
    }
    scene.begin(format!("{node}'s clock drifts {step_ms:+} ms/s"));
    while !scene.is_over() {
        scene.hold([step.clone()])?;
        scene.wait(Duration::from_secs(1));
    }
    Ok(())
}
