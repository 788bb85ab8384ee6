//! With default settings, a revocation that has reported success is in force on every node.

use std::time::Duration;

use anyhow::{Context, ensure};
use rand::RngExt;
use rand::seq::IndexedRandom;
use twinkeep_chaos::{Node, Zone};
use twinkeep_client::{Client, v1};

use crate::bootstrap;
use crate::c_library::now;
use crate::net::Link;
use crate::world::World;

/// Longer than a freshness lease, and than the time until a node has stored its age.
const SETTLE: Duration = Duration::from_secs(3);
/// Much less than the default grace period.
const UNDELAYED_MAX: Duration = Duration::from_secs(10);

/// Restarts each data node in turn, and then cuts off a zone. The cluster must be healthy.
pub(crate) fn check(world: &mut World) -> anyhow::Result<()> {
    let app = bootstrap::client(world, "app")?;
    for node in Node::DATA {
        let key = new_key(world, &app)?;
        world.machine(node).condition.lock().process.iter().for_each(|one| one.stop.cancel());
        world.until(|world| !world.runs(node))?;
        let other = Node::DATA.into_iter().find(|other| *other != node).context("a node")?;
        let took = disable(world, &app, other, &key)?;
        ensure!(took < UNDELAYED_MAX, "a disable took {took:?} after {node} stopped cleanly");
        world.start(node);
        world.pass(SETTLE)?;
    }

    let key = new_key(world, &app)?;
    let zone = *Zone::DATA.choose(&mut world.random).context("a zone")?;
    world.note(format_args!("zone {zone:?} is cut off"));
    world.set_links(|first, second| Link {
        is_silent: first.is_some_and(|first| (first.zone() == zone) != (second.zone() == zone)),
        ..Link::HEALTHY
    });
    world.pass(SETTLE)?;
    let cut_off: Vec<_> = zone.nodes().collect();
    ensure!(uses(world, &app, cut_off[0], &key)?, "{} has no grace", cut_off[0]);
    if world.random.random() {
        world.kill(cut_off[1]);
        world.start(cut_off[1]);
    }
    let other = Node::DATA.into_iter().find(|node| node.zone() != zone).context("a node")?;
    disable(world, &app, other, &key)?;
    for node in Node::DATA {
        ensure!(!uses(world, &app, node, &key)?, "{node} used a key after its disable succeeded");
    }
    let took = disable(world, &app, other, &key)?;
    ensure!(took < UNDELAYED_MAX, "a later disable took {took:?}");
    Ok(())
}

/// Creates a key, and waits until every node has it.
fn new_key(world: &mut World, app: &Client) -> anyhow::Result<String> {
    let (app, spec) = (app.clone(), v1::KeySpec::Aes256.into());
    let request = v1::CreateKeyRequest { instance_id: "main".into(), spec, ..Default::default() };
    let created = world.on_client_machine(async move { app.create_key(request).await })??;
    world.pass(SETTLE)?;
    Ok(created.key.context("the response has no key")?.key_id)
}

/// Disables a key with a client that knows only one node, and returns how long that took.
fn disable(world: &mut World, app: &Client, node: Node, key: &str) -> anyhow::Result<Duration> {
    let request = v1::DisableKeyRequest { key_id: key.to_owned(), ..Default::default() };
    let (client, began) = (bootstrap::client_of(world, "app", node)?, now());
    client.require_state_index(app.state_index());
    let response = world.on_client_machine(async move { client.disable_key(request).await })??;
    ensure!(response.effective_everywhere, "the disable is pending in {:?}", response.pending_in);
    Ok(now() - began)
}

fn uses(world: &mut World, app: &Client, node: Node, key: &str) -> anyhow::Result<bool> {
    let (app, address) = (app.clone(), world.plan.client_address(node).to_string());
    let request = v1::EncryptRequest { key_id: key.to_owned(), ..Default::default() };
    world.on_client_machine(async move {
        Ok(app.at(&address).context("an address")?.any_state().encrypt(request).await.is_ok())
    })?
}
