//! A zone is partitioned from the other nodes, but not from clients.
//!
//! Guarantee: once a disable is acknowledged as effective everywhere, the zone refuses the key,
//! although it has not received the change.

use crate::plan::Place;
use crate::router::{Effect, Link};
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let zone = runner.zone();
    runner.begin(format!("{zone} cut off"));
    runner.inject_until_end([FaultSpec::Link(Link::between(
        Place::Zone(zone),
        zone.others(),
        Effect::Drop,
    ))])
}
