//! The link between two nodes is cut or degraded, in one direction or both. The nodes may be in the
//! same zone, and all their other links work.
//!
//! Guarantee: writes are linearizable and none is lost.

use rand::RngExt;

use super::bad_link_changes_no_answer::sample_effect;
use crate::plan::Place;
use crate::router::{Effect, Link};
use crate::run::Runner;
use crate::testbed::FaultSpec;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let from = runner.node();
    let (to, is_one_way) = (runner.one_of(&from.peers()), runner.random.random());
    let is_cut = runner.random.random();
    let (what, effect) =
        if is_cut { ("cut".to_owned(), Effect::Drop) } else { sample_effect(runner) };
    runner.begin(format!("{from} {} {to} {what}", if is_one_way { "to" } else { "and" }));
    let link = Link::between(Place::Node(from), vec![to], effect);
    runner.inject_until_end([FaultSpec::Link(Link { is_one_way, ..link })])
}
