//! A node's disk is rolled back after the node has acknowledged newer writes, as when a VM snapshot
//! is restored. Half of the time, only clients can then reach the node, so no peer can detect the
//! rollback.
//!
//! Guarantee: the node serves no call, exits within 15 s of reaching its peers and suggests
//! `twinkeep heal`, which replaces it. Nothing is lost.

use std::time::Duration;

use rand::RngExt;

use crate::machine::{MachineFault, Request};
use crate::plan::{Node, Place};
use crate::router::{Effect, Link};
use crate::run::Runner;
use crate::testbed::{self, FaultSpec};

/// How long the node stays without peers after the round's other faults, which may have kept
/// clients from reaching it.
const EXPOSED: Duration = Duration::from_secs(3);

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (node, is_alone) = (runner.node(), runner.random.random());
    testbed::ask::<()>(node, &Request::CopyDisk)?;
    runner.until_all_advance()?;
    runner.begin(format!("{node} gets an old disk{}", if is_alone { ", alone" } else { "" }));
    runner.may_exit(node, &["`twinkeep heal`"]);
    // Before the zone is lost, or after.
    let later = runner.time(0..4_000);
    runner.wait(later);
    testbed::ask::<()>(node, &Request::Disable)?;
    testbed::ask::<()>(node, &Request::PutCopyBack)?;
    let put_back = runner.now();
    if is_alone {
        runner.hold(without_peers(node))?;
    }
    testbed::ask::<()>(node, &Request::Start)?;
    runner.wait(Duration::MAX);
    runner.until_alone();
    if is_alone {
        std::thread::sleep(EXPOSED);
    }
    runner.release()?;
    runner.promise(
        "a node with an old disk exits and logs the remedy",
        runner.until_exited(node, "put the newest disk back, or run `twinkeep heal`"),
    );
    if node != Node::W {
        let refused = runner.check_served_no_probe(node, put_back);
        runner.promise("a node with an old disk serves no call", refused);
    }
    runner.heal(node);
    Ok(())
}

/// Partitions a node from the other zones, and pauses its zone's other node.
fn without_peers(node: Node) -> impl Iterator<Item = FaultSpec> {
    let cut = Link::between(Place::Node(node), node.zone().others(), Effect::Drop);
    let neighbours = node.zone().nodes().filter(move |one| *one != node);
    neighbours
        .map(|one| FaultSpec::Machine(one, MachineFault::Stopped))
        .chain([FaultSpec::Link(cut)])
}
