//! A zone's links to the other nodes flap, with a period close to the election timeout and the
//! lease.
//!
//! Guarantee: no write is lost when the leader or the replication mode changes.

use crate::plan::{Place, Zone};
use crate::router::{Effect, Link};
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (zone, effect) =
        (runner.one_of(&Zone::ALL), runner.one_of(&[Effect::Drop, Effect::Refuse]));
    runner.begin(format!("{zone} flaps"));
    let link = Link::between(Place::Zone(zone), zone.others(), effect);
    runner.flap(&[FaultSpec::Link(link)], 100..1_500, 100..1_500)
}
