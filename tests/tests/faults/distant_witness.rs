//! The wide-area timing profile, with real processes and a witness that is a 150 ms round trip
//! away.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::time::sleep;
use twinkeep_client::Client;
use twinkeep_client::v1::{self, Durability, ReplicationMode};
use twinkeep_tests::network::{Fault, Network, among_clients};
use twinkeep_tests::{Cluster, create_fail_closed, eventually, rounds};

const ROUND_TRIP: Duration = Duration::from_millis(150);
const WITNESS: u64 = 5;
/// Only a cluster that is stuck takes this long.
const WRITE_MAX: Duration = Duration::from_secs(30);
/// How long a zone stays lost: longer than the freshness lease, which must therefore be renewed
/// through the witness.
const OUTAGE: Duration = Duration::from_millis(5_500);
const PAUSE: Duration = Duration::from_millis(20);

#[test]
fn slow_losing_either_zone_fails_no_crypto_call_and_loses_no_write() -> anyhow::Result<()> {
    among_clients(async |network| {
        let Some(network) = network else { return Ok(()) };
        // From the start, so that the witness also joins over this link.
        let _delay = network.delay("w", ROUND_TRIP)?;
        let arguments = ["--namespaces", network.beginning(), "--timing-profile", "wide-area"];
        let cluster = Cluster::start_with(&arguments).await?;
        until_pending_restarts(&cluster, &[])?;
        for _ in 0..rounds(1) {
            // Leadership moves to the surviving zone, so each zone is lost while it has the leader.
            let first = lose_leaders_zone(&cluster, network).await?;
            let second = lose_leaders_zone(&cluster, network).await?;
            ensure!(first != second, "zone {first} was lost twice");
        }
        let refused = cluster.twinkeep(&["cluster", "set-timing", "default"]).err();
        let refused = refused.context("the default profile would cut the witness off")?;
        ensure!(refused.to_string().contains("default allows 30 ms"), "{refused}");
        cluster.twinkeep(&["cluster", "set-timing", "default", "--force"])?;
        until_pending_restarts(&cluster, &[1, 2, 3, 4, WITNESS])
    })
}

#[test]
fn slow_profile_changes_by_rolling_restart_even_if_the_witness_misses_it() -> anyhow::Result<()> {
    among_clients(async |network| {
        let Some(network) = network else { return Ok(()) };
        let cluster = Cluster::start_with(&["--namespaces", network.beginning()]).await?;
        let app = cluster.client("app")?.with_deadline(WRITE_MAX);
        cluster.kill([cluster.node("w")?])?;
        cluster.twinkeep(&["cluster", "set-timing", "wide-area"])?;
        let state_index = app.create_key(cluster.new_key()?).await?.state_index;
        for node in cluster.data_nodes() {
            let applied = v1::GetStatusRequest { min_state_index: state_index };
            cluster.client_at("app", node)?.get_status(applied).await?;
            restart(&cluster, &node.name)?;
            app.create_key(cluster.new_key()?).await.context("with mixed profiles")?;
        }

        // The witness returns far away, with timers that are too short for that.
        let _delay = network.delay("w", ROUND_TRIP)?;
        cluster.twinkeep(&["dev", "start-node", "w"])?;
        cluster.until_caught_up().await?;
        until_pending_restarts(&cluster, &[WITNESS])?;
        restart(&cluster, "w")?;
        app.create_key(cluster.new_key()?).await?;
        cluster.until_caught_up().await?;
        until_pending_restarts(&cluster, &[])?;
        let status = cluster.twinkeep(&["cluster", "status"])?;
        ensure!(status.contains("timing profile: wide-area"), "{status}");
        lose_leaders_zone(&cluster, network).await.map(drop)
    })
}

fn restart(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    let node = cluster.node(name)?;
    let pid = cluster.pid(node).context("the node is not running")?;
    rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
    eventually(|| cluster.pid(node).is_none().then_some(()).context("the node is still running"))?;
    cluster.twinkeep(&["dev", "start-node", name]).map(drop)
}

/// Waits until `doctor` asks for a restart of exactly these nodes.
fn until_pending_restarts(cluster: &Cluster, nodes: &[u64]) -> anyhow::Result<()> {
    eventually(|| {
        let report =
            String::from_utf8(cluster.try_twinkeep(&["doctor", "--output", "json"])?.stdout)?;
        let named = (1..=WITNESS).filter(|id| report.contains(&format!("node {id} still runs")));
        ensure!(report.contains("findings") && named.eq(nodes.iter().copied()), "{report}");
        Ok(())
    })
}

/// Silences the leader's zone under load, brings it back, and returns its name.
async fn lose_leaders_zone(cluster: &Cluster, network: &Network) -> anyhow::Result<String> {
    let app = cluster.client("app")?.with_deadline(WRITE_MAX);
    let key_id = create_fail_closed(&app, cluster.new_key()?).await?;
    cluster.until_caught_up().await?;
    let lost = cluster.until_mode(ReplicationMode::Sync).await?.zone.clone();
    // A node needs a few seconds of samples.
    let deadline = Instant::now() + Duration::from_secs(60);
    let witness = loop {
        let peers = app.diagnose(v1::DiagnoseRequest::default()).await?.peers;
        let witness =
            peers.into_iter().find(|peer| peer.node_id == WITNESS).context("no witness")?;
        if u128::from(witness.round_trip_us) >= ROUND_TRIP.as_micros() {
            break witness;
        }
        ensure!(Instant::now() < deadline, "{witness:?}");
        sleep(ROUND_TRIP).await;
    };
    ensure!(witness.timing_profile == "wide-area", "{witness:?}");

    let stop = AtomicBool::new(false);
    let outage = async {
        sleep(10 * PAUSE).await;
        network.inject(Fault::Silent(&lost))?;
        let began = Instant::now();
        let created = app.create_key(cluster.new_key()?).await.context("writes do not resume")?;
        let resumed = began.elapsed();
        ensure!(created.durability() == Durability::SingleZone, "{:?}", created.durability());
        sleep(OUTAGE.saturating_sub(resumed)).await;
        stop.store(true, Ordering::Relaxed);
        Ok(resumed)
    };
    let (resumed, keys, in_a, in_b) = tokio::try_join!(
        outage,
        create_keys(&app, cluster.new_key()?, &stop),
        use_key(cluster.client_in("app", "a")?, &key_id, &stop),
        use_key(cluster.client_in("app", "b")?, &key_id, &stop),
    )?;

    ensure!(network.heal()? > 0, "no packet was dropped");
    let healed = Instant::now();
    let state_index = loop {
        let created = app.create_key(cluster.new_key()?).await?;
        if created.durability() == Durability::EveryZone {
            break created.state_index;
        }
        ensure!(healed.elapsed() < WRITE_MAX, "zone {lost} does not catch up");
        sleep(10 * PAUSE).await;
    };
    for node in cluster.data_nodes() {
        let client = cluster.client_at("app", node)?.with_deadline(WRITE_MAX);
        client.require_state_index(state_index);
        for key_id in &keys {
            let request = v1::DescribeKeyRequest { key_id: key_id.clone(), ..Default::default() };
            client.describe_key(request).await.with_context(|| format!("on {}", node.name))?;
        }
    }
    let (calls, keys) = (in_a + in_b, keys.len());
    println!(
        "zone {lost} lost: writes resumed after {resumed:?}; {calls} crypto calls, {keys} keys"
    );
    Ok(lost)
}

/// Creates keys until told to stop, and returns their ids.
async fn create_keys(
    client: &Client,
    request: v1::CreateKeyRequest,
    stop: &AtomicBool,
) -> anyhow::Result<Vec<String>> {
    let mut keys = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        keys.push(client.create_key(request.clone()).await?.key.context("no key")?.key_id);
    }
    Ok(keys)
}

/// Encrypts and decrypts until told to stop, and returns the number of calls. The first failure is
/// an error.
async fn use_key(client: Client, key_id: &str, stop: &AtomicBool) -> anyhow::Result<usize> {
    let mut calls = 0;
    while !stop.load(Ordering::Relaxed) {
        let request = v1::EncryptRequest {
            key_id: key_id.to_owned(),
            plaintext: "payload".into(),
            ..Default::default()
        };
        let ciphertext = client.encrypt(request).await.context("Encrypt")?.ciphertext;
        let request = v1::DecryptRequest { ciphertext, ..Default::default() };
        ensure!(client.decrypt(request).await.context("Decrypt")?.plaintext == "payload");
        calls += 2;
        sleep(PAUSE).await;
    }
    Ok(calls)
}
