//! Zones a and b are cut from each other, and both see the witness and the clients: either could have a majority.
//!
//! Promise: changes have one order, and none is lost, also where the witness alone has the newest when the leader's zone is lost.

use crate::plan::{Place, Zone};
use crate::router::{Effect, Link};
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    scene.begin("a and b apart".to_owned());
    scene.suffer([cut()])
}

pub(super) fn cut() -> Injury {
    Injury::Link(Link::between(Place::Zone(Zone::A), vec![Place::Zone(Zone::B)], Effect::Drop))
}
