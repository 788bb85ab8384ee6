//! Packets from one zone to one or both others are dropped. The reverse direction works.
//!
//! Guarantee: writes are linearizable.

use rand::RngExt;

use crate::plan::{Place, Zone};
use crate::router::{Effect, Link};
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let from = runner.one_of(&Zone::ALL);
    let (mut to, is_to_both) = (from.others(), runner.random.random());
    let one = runner.one_of(&to);
    to.retain(|place| is_to_both || *place == one);
    runner.begin(if is_to_both {
        format!("no packets from {from}")
    } else {
        format!("no packets from {from} to {one}")
    });
    let link = Link::between(Place::Zone(from), to, Effect::Drop);
    runner.inject_until_end([FaultSpec::Link(Link { is_one_way: true, ..link })])
}
