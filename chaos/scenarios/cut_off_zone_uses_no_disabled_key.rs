//! A zone is cut off from the other nodes, and callers still reach it.
//!
//! Promise: once a disable is acknowledged as effective everywhere, the zone does not use the key, of which it has not heard.

use crate::plan::Place;
use crate::router::{Effect, Link};
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let zone = scene.zone();
    scene.begin(format!("{zone} cut off"));
    scene.suffer([Injury::Link(Link::between(Place::Zone(zone), zone.others(), Effect::Drop))])
}
