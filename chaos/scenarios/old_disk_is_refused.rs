//! A copy of a node's disk is put back after the node has acknowledged more, as by restoring a snapshot of its machine. Half of the
//! times the node then hears callers and no peer, so that nobody can tell it.
//!
//! Promise: it serves nobody, ends within 15 s of hearing its peers, says `twinkeep heal`, and that command replaces it. Nothing
//! is lost.

use std::time::Duration;

use rand::RngExt;

use crate::machine::{Harm, Request};
use crate::plan::{Node, Place};
use crate::router::{Effect, Link};
use crate::run::Scene;
use crate::testbed::{self, Injury};

/// How long it stays without peers after the round's other faults, which may have kept callers from it.
const EXPOSED: Duration = Duration::from_secs(3);

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let (node, is_alone) = (scene.node(), scene.random.random());
    testbed::ask::<()>(node, &Request::CopyDisk)?;
    scene.until_all_have_more()?;
    scene.begin(format!("{node} gets an old disk{}", if is_alone { ", alone" } else { "" }));
    scene.may_end(node, &["`twinkeep heal`"]);
    // Before the zone is lost, or after.
    let later = scene.time(0..4_000);
    scene.wait(later);
    testbed::ask::<()>(node, &Request::Disable)?;
    testbed::ask::<()>(node, &Request::PutCopyBack)?;
    let put_back = scene.now();
    if is_alone {
        scene.hold(without_peers(node))?;
    }
    testbed::ask::<()>(node, &Request::Start)?;
    scene.wait(Duration::MAX);
    scene.until_alone();
    if is_alone {
        std::thread::sleep(EXPOSED);
    }
    scene.release()?;
    scene.promise(
        "a node with an old disk ends, and says what to do",
        scene.until_ended(node, "put the newest disk back, or type `twinkeep heal`"),
    );
    if node != Node::W {
        let refused = scene.has_served_nobody(node, put_back);
        scene.promise("a node with an old disk serves nobody", refused);
    }
    scene.heal(node);
    Ok(())
}

/// Cuts a node from the other zones, and stops its neighbour, whom it reaches without the router.
fn without_peers(node: Node) -> impl Iterator<Item = Injury> {
    let cut = Link::between(Place::Node(node), node.zone().others(), Effect::Drop);
    let neighbours = node.zone().nodes().filter(move |one| *one != node);
    neighbours.map(|one| Injury::Machine(one, Harm::Stopped)).chain([Injury::Link(cut)])
}
