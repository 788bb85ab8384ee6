//! A zone's packets, including those of clients, are delayed, lost, reordered, duplicated or
//! rate-limited.
//!
//! Guarantee: calls may be slow or fail, but none gets a wrong response or is applied twice.

use rand::RngExt;

use crate::plan::{Place, Zone};
use crate::router::{Effect, Link, Shape};
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (zone, none) = (runner.one_of(&Zone::ALL), Shape::default());
    let (delay, percent) = (runner.time(1..200), runner.random.random_range(1..=30));
    let kbit_s = runner.random.random_range(200..2_000);
    let (what, shape) = match runner.random.random_range(0..6) {
        0 => (format!("{} ms late", delay.as_millis()), Shape { delay, ..none }),
        1 => (format!("jitters by {} ms", delay.as_millis()), Shape { jitter: delay, ..none }),
        2 => (format!("loses {percent} %"), Shape { loss_percent: percent, ..none }),
        3 => (format!("reorders {percent} %"), Shape { reorder_percent: percent, ..none }),
        4 => (format!("doubles {percent} %"), Shape { duplicate_percent: percent, ..none }),
        _ => (format!("at {kbit_s} kbit/s"), Shape { kbit_s, ..none }),
    };
    runner.begin(format!("{zone} {what}"));
    runner.inject_until_end([FaultSpec::Link(Link::between(
        Place::Zone(zone),
        zone.world(),
        Effect::Shape(shape),
    ))])
}
