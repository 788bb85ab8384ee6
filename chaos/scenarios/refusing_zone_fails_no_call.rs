//! A zone goes on running, and every connection to or from it is reset: failures are quick, and retries come thick.
//!
//! Promise: where nothing else goes wrong, no call through the client library fails.

use crate::plan::Place;
use crate::router::{Effect, Link};
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let zone = scene.zone();
    scene.begin(format!("{zone} refuses"));
    scene.suffer([Injury::Link(Link::between(Place::Zone(zone), zone.world(), Effect::Refuse))])
}
