//! A node is removed and another one admitted and promoted, while zones a and b are apart and then one of them is lost.
//!
//! Promise: there are never two majorities, and `twinkeep heal`, typed again, goes on wherever it was cut off.

use std::time::Duration;

use crate::machine::Request;
use crate::run::Scene;
use crate::testbed;

/// How long the first try waits for the new node.
const FIRST_WAIT: Duration = Duration::from_secs(3);

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let (node, delay) = (scene.node(), scene.time(0..1_500));
    scene.begin(format!("{node} replaced, a and b apart"));
    scene.hold([super::parted_zones_split_no_history::cut()])?;
    scene.wait(delay);
    testbed::ask::<()>(node, &Request::Disable)?;
    let is_healed = testbed::heal(node, FIRST_WAIT).is_ok();
    scene.wait(Duration::MAX);
    scene.release()?;
    scene.until_alone();
    if !is_healed {
        scene.heal(node);
    }
    Ok(())
}
