//! Packets from one place to one or both others are dropped, and those that go back arrive.
//!
//! Promise: changes have one order.

use rand::RngExt;

use crate::plan::{Place, Zone};
use crate::router::{Effect, Link};
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let from = scene.one_of(&Zone::ALL);
    let (mut to, is_to_both) = (from.others(), scene.random.random());
    let one = scene.one_of(&to);
    to.retain(|place| is_to_both || *place == one);
    scene.begin(if is_to_both {
        format!("nobody hears {from}")
    } else {
        format!("{one} does not hear {from}")
    });
    let link = Link::between(Place::Zone(from), to, Effect::Drop);
    scene.suffer([Injury::Link(Link { is_one_way: true, ..link })])
}
