//! A place's packets, those of callers too, are late, lost, out of order, doubled, or squeezed through a narrow link.
//!
//! Promise: calls may be slow or fail, and none is answered wrongly or carried out twice.

use rand::RngExt;

use crate::plan::{Place, Zone};
use crate::router::{Effect, Link, Shape};
use crate::run::Scene;
use crate::testbed::Injury;

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let (zone, none) = (scene.one_of(&Zone::ALL), Shape::default());
    let (delay, percent) = (scene.time(1..200), scene.random.random_range(1..=30));
    let kbit_s = scene.random.random_range(200..2_000);
    let (what, shape) = match scene.random.random_range(0..6) {
        0 => (format!("{} ms late", delay.as_millis()), Shape { delay, ..none }),
        1 => (format!("jitters by {} ms", delay.as_millis()), Shape { jitter: delay, ..none }),
        2 => (format!("loses {percent} %"), Shape { loss_percent: percent, ..none }),
        3 => (format!("reorders {percent} %"), Shape { reorder_percent: percent, ..none }),
        4 => (format!("doubles {percent} %"), Shape { duplicate_percent: percent, ..none }),
        _ => (format!("at {kbit_s} kbit/s"), Shape { kbit_s, ..none }),
    };
    scene.begin(format!("{zone} {what}"));
    scene.suffer([Injury::Link(Link::between(
        Place::Zone(zone),
        zone.world(),
        Effect::Shape(shape),
    ))])
}
