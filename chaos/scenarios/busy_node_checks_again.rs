//! A key is disabled while a zone is partitioned. The zone rejoins while hundreds of Sign calls for
//! the key are queued for its workers. Those calls saw an enabled key when they started, and see a
//! valid lease when they finish.
//!
//! Guarantee: none of them returns a signature, because the node rechecks the key's revision.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::join_all;
use tokio::time::sleep;
use twinkeep_client::{Client, Error, v1};

use crate::load::{pinned, with_all_nodes};
use crate::plan::{Place, Zone};
use crate::router::{Effect, Link};
use crate::run::Runner;
use crate::testbed::{FaultSpec, caller};

/// Calls in flight at each node: a second of work, and the limit of one stream.
const CALLS: usize = 250;
/// Time for the calls to reach their node.
const BUSY_AFTER: Duration = Duration::from_millis(300);
/// How long a call is retried, and the pause between its attempts.
const RETRY_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);
/// Deadline of a write: generating an RSA key of this size takes seconds.
const CHANGE_MAX: Duration = Duration::from_secs(60);

/// The result of a call.
#[derive(PartialEq, Eq)]
enum CallResult {
    Signature,
    Disabled,
    Nothing,
}

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let zone = runner.zone();
    let (admin, clients, key_id) = runner.block_on(prepare(runner, zone))?;
    runner.begin(format!("{zone} catches up while it signs"));
    runner.hold([FaultSpec::Link(Link::between(
        Place::Zone(zone),
        zone.others(),
        Effect::Drop,
    ))])?;
    let disable = v1::DisableKeyRequest { key_id: key_id.clone(), ..Default::default() };
    let response = runner.block_on(admin.disable_key(disable))?;
    ensure!(response.effective_everywhere, "the disable is pending in {:?}", response.pending_in);

    let calls = clients.iter().cycle().take(CALLS * clients.len());
    let calls = join_all(
        calls.map(|client| retry_until_decided(client.clone(), request_with(key_id.clone()))),
    );
    let calls = runner.spawn(calls);
    runner.wait(BUSY_AFTER);
    runner.release()?;
    let results = runner.block_on(calls)?;
    runner.promise("a result is discarded when its key was disabled meanwhile", verify(&results));
    Ok(())
}

fn verify(results: &[CallResult]) -> anyhow::Result<()> {
    let signed = results.iter().filter(|results| **results == CallResult::Signature).count();
    ensure!(signed == 0, "{signed} signatures were made with a key that was disabled everywhere");
    ensure!(results.contains(&CallResult::Disabled), "no call got a response");
    Ok(())
}

/// Returns a client in the other zone, a client for each node of this zone, and a key that those
/// nodes have used.
async fn prepare(runner: &Runner<'_>, zone: Zone) -> anyhow::Result<(Client, Vec<Client>, String)> {
    let other = if zone == Zone::A { Zone::B } else { Zone::A };
    let admin = with_all_nodes(caller("app"), runner.plan())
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
    let key_id = admin.create_key(request).await?.key.context("the response has no key")?.key_id;
    let min_state_index = admin.state_index();
    let request = v1::SignRequest { min_state_index, ..request_with(key_id.clone()) };
    let mut clients = Vec::new();
    for node in zone.nodes() {
        let client = pinned(caller("app"), runner.plan(), node)?.with_deadline(RETRY_MAX);
        ensure!(
            retry_until_decided(client.clone(), request.clone()).await == CallResult::Signature,
            "{node} does not sign with a new key"
        );
        clients.push(client);
    }
    Ok((admin, clients, key_id))
}

/// Retries until the node signs or reports that the key is disabled.
async fn retry_until_decided(client: Client, request: v1::SignRequest) -> CallResult {
    let began = Instant::now();
    while began.elapsed() < RETRY_MAX {
        match client.sign(request.clone()).await {
            Ok(_) => return CallResult::Signature,
            Err(Error::Precondition(_)) => return CallResult::Disabled,
            Err(_) => sleep(PAUSE).await,
        }
    }
    CallResult::Nothing
}

fn request_with(key_id: String) -> v1::SignRequest {
    v1::SignRequest { key_id, message: "x".into(), ..Default::default() }
}
