//! A place's links to the other nodes go down and come up, about as fast as elections and leases follow.
//!
//! Promise: no change is lost between two leaders or two replication modes.

use crate::plan::{Place, Zone};
use crate::router::{Effect, Link};
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let (zone, effect) = (scene.one_of(&Zone::ALL), scene.one_of(&[Effect::Drop, Effect::Refuse]));
    scene.begin(format!("{zone} flaps"));
    let link = Link::between(Place::Zone(zone), zone.others(), effect);
    scene.flap(&[Injury::Link(link)], 100..1_500, 100..1_500)
}
