//! Zones a and b are partitioned from each other, and both reach the witness and the clients, so
//! either could form a majority.
//!
//! Guarantee: writes are linearizable and none is lost, even if only the witness has the newest
//! when the leader's zone is lost.

use crate::plan::{Place, Zone};
use crate::router::{Effect, Link};
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    runner.begin("a and b apart".to_owned());
    runner.inject_until_end([cut()])
}

pub(super) fn cut() -> FaultSpec {
    FaultSpec::Link(Link::between(Place::Zone(Zone::A), vec![Place::Zone(Zone::B)], Effect::Drop))
}
