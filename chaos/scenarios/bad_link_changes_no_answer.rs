//! A zone's packets, including those of clients, are delayed, lost, reordered, duplicated,
//! rate-limited, or dropped above a size.
//!
//! Guarantee: calls may be slow or fail, but none gets a wrong response or is applied twice.

use rand::RngExt;

use crate::plan::{Place, Zone};
use crate::router::{Effect, Link, Shape};
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (zone, (what, effect)) = (runner.one_of(&Zone::ALL), sample_effect(runner));
    runner.begin(format!("{zone} {what}"));
    let link = Link::between(Place::Zone(zone), zone.world(), effect);
    runner.inject_until_end([FaultSpec::Link(link)])
}

/// Returns a random fault that lets some packets pass, and its description.
pub(super) fn sample_effect(runner: &mut Runner<'_>) -> (String, Effect) {
    let none = Shape::default();
    let (delay, percent) = (runner.time(1..200), runner.random.random_range(1..=30));
    let kbit_s = runner.one_of(&[64, 200, 500, 1_000, 2_000]);
    let mtu = runner.random.random_range(500..1_500);
    let (what, shape) = match runner.random.random_range(0..7) {
        0 => (format!("{} ms late", delay.as_millis()), Shape { delay, ..none }),
        1 => (format!("jitters by {} ms", delay.as_millis()), Shape { jitter: delay, ..none }),
        2 => (format!("loses {percent} %"), Shape { loss_percent: percent, ..none }),
        3 => (format!("reorders {percent} %"), Shape { reorder_percent: percent, ..none }),
        4 => (format!("doubles {percent} %"), Shape { duplicate_percent: percent, ..none }),
        5 => (format!("at {kbit_s} kbit/s"), Shape { kbit_s, ..none }),
        _ => return (format!("drops over {mtu} bytes"), Effect::DropOver(mtu)),
    };
    (what, Effect::Shape(shape))
}
