//! A key is disabled while a zone is cut off. The zone comes back while its workers have hundreds of signatures to make with the key:
//! calls that found the key enabled when they began, and find the lease good when they end.
//!
//! Promise: none of them gets its signature, since the key's revision is looked at once more.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::join_all;
use tokio::time::sleep;
use twinkeep_client::{Client, Error, v1};

use crate::load::{pinned, with_all_nodes};
use crate::plan::{Place, Zone};
use crate::router::{Effect, Link};
use crate::run::Scene;
use crate::testbed::{Injury, caller};

/// Calls that are under way at each node: a second of work, and as many as a stream takes.
const CALLS: usize = 250;
/// Time in which they reach their node.
const BUSY_AFTER: Duration = Duration::from_millis(300);
/// How long they insist, and how long each waits before it asks again.
const INSIST_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);
/// Time of a change: RSA keys of this size take seconds to find.
const CHANGE_MAX: Duration = Duration::from_secs(60);

/// How a call has ended.
#[derive(PartialEq, Eq)]
enum Told {
    Signature,
    Disabled,
    Nothing,
}

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let zone = scene.zone();
    let (admin, clients, key_id) = scene.block_on(prepare(scene, zone))?;
    scene.begin(format!("{zone} catches up while it signs"));
    scene.hold([Injury::Link(Link::between(Place::Zone(zone), zone.others(), Effect::Drop))])?;
    let disable = v1::DisableKeyRequest { key_id: key_id.clone(), ..Default::default() };
    let answer = scene.block_on(admin.disable_key(disable))?;
    ensure!(answer.effective_everywhere, "the disable is pending in {:?}", answer.pending_in);

    let calls = clients.iter().cycle().take(CALLS * clients.len());
    let calls = join_all(calls.map(|client| insist(client.clone(), request_with(key_id.clone()))));
    let calls = scene.spawn(calls);
    scene.wait(BUSY_AFTER);
    scene.release()?;
    let told = scene.block_on(calls)?;
    scene.promise("a result is discarded when its key was disabled meanwhile", judge(&told));
    Ok(())
}

fn judge(told: &[Told]) -> anyhow::Result<()> {
    let signed = told.iter().filter(|told| **told == Told::Signature).count();
    ensure!(signed == 0, "{signed} signatures were made with a key that was disabled everywhere");
    ensure!(told.contains(&Told::Disabled), "no call was answered at all");
    Ok(())
}

/// Returns a client in the other zone, one for each node of this zone, and a key that those have used.
async fn prepare(scene: &Scene<'_>, zone: Zone) -> anyhow::Result<(Client, Vec<Client>, String)> {
    let other = if zone == Zone::A { Zone::B } else { Zone::A };
    let admin = with_all_nodes(caller("app"), scene.plan())
        .zone(other.to_string())
        .control_deadline(CHANGE_MAX)
        .build()?;
    let choice = Some(v1::when_stale::Choice::FailClosed(v1::FailClosed {}));
    let request = v1::CreateKeyRequest {
        instance_id: crate::testbed::main_instance(),
        spec: v1::KeySpec::Rsa4096.into(),
        usage: v1::KeyUsage::SignVerify.into(),
        when_stale: Some(v1::WhenStale { choice }),
        ..Default::default()
    };
    let key_id = admin.create_key(request).await?.key.context("the answer has no key")?.key_id;
    let min_state_index = admin.state_index();
    let request = v1::SignRequest { min_state_index, ..request_with(key_id.clone()) };
    let mut clients = Vec::new();
    for node in zone.nodes() {
        let client = pinned(caller("app"), scene.plan(), node)?.with_deadline(INSIST_MAX);
        ensure!(
            insist(client.clone(), request.clone()).await == Told::Signature,
            "{node} does not sign with a new key"
        );
        clients.push(client);
    }
    Ok((admin, clients, key_id))
}

/// Asks until the node signs or says that the key is disabled.
async fn insist(client: Client, request: v1::SignRequest) -> Told {
    let began = Instant::now();
    while began.elapsed() < INSIST_MAX {
        match client.sign(request.clone()).await {
            Ok(_) => return Told::Signature,
            Err(Error::Precondition(_)) => return Told::Disabled,
            Err(_) => sleep(PAUSE).await,
        }
    }
    Told::Nothing
}

fn request_with(key_id: String) -> v1::SignRequest {
    v1::SignRequest { key_id, message: "x".into(), ..Default::default() }
}
