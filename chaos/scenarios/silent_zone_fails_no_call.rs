//! A zone goes on running, and every packet to or from it is dropped.
//!
//! Promise: where nothing else goes wrong, no call through the client library fails. The zone acknowledges nothing by itself.

use crate::plan::Place;
use crate::router::{Effect, Link};
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let zone = scene.zone();
    scene.begin(format!("{zone} silent"));
    scene.suffer([Injury::Link(Link::between(Place::Zone(zone), zone.world(), Effect::Drop))])
}
