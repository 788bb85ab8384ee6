//! A zone loses its power: its nodes end, their disks lose what was not synced, and nothing answers at their addresses.
//!
//! Promise: where nothing else goes wrong, no call through the client library fails. Nothing that was acknowledged is lost.

use crate::machine::Harm;
use crate::plan::Place;
use crate::router::{Effect, Link};
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let zone = scene.zone();
    scene.begin(format!("{zone} without power"));
    // First, so that no connection is closed in good order.
    scene.hold([Injury::Link(Link::between(Place::Zone(zone), zone.world(), Effect::Drop))])?;
    scene.suffer(zone.nodes().map(|node| Injury::Machine(node, Harm::PowerCut)))
}
