//! A cluster of the previous release is upgraded node by node and rolled back, while clients use
//! it.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use rustix::process::{Signal, kill_process};
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::sleep;
use twinkeep_client::{Client, v1};
use twinkeep_core::record::ClusterVersion;
use twinkeep_tests::{Cluster, Node, program};

use crate::stalled_disk::TestDisk;

/// The cluster version of the release that `scripts/test-upgrade` names. It may still be the
/// newest.
const PREVIOUS_VERSION: u32 = 25;
const PLAINTEXT: Bytes = Bytes::from_static(b"survives the upgrade");
/// Longest wait for a node to exit, or for the others to learn its version.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Long enough for an election on a busy machine.
const CALL_MAX: Duration = Duration::from_secs(20);

async fn encrypt(client: &Client, key_id: String) -> anyhow::Result<Bytes> {
    let request = v1::EncryptRequest { key_id, plaintext: PLAINTEXT, ..Default::default() };
    Ok(client.encrypt(request).await.context("Encrypt")?.ciphertext)
}

async fn decrypt(client: &Client, ciphertext: Bytes) -> anyhow::Result<()> {
    let request = v1::DecryptRequest { ciphertext, ..Default::default() };
    ensure!(client.decrypt(request).await.context("Decrypt")?.plaintext == PLAINTEXT);
    Ok(())
}

/// Creates keys until `stop` closes, and returns a ciphertext of each.
async fn write(
    client: Client,
    request: v1::CreateKeyRequest,
    stop: watch::Receiver<()>,
) -> anyhow::Result<Vec<Bytes>> {
    let mut ciphertexts = Vec::new();
    while stop.has_changed().is_ok() {
        let key = client.create_key(request.clone()).await.context("CreateKey")?.key;
        ciphertexts.push(encrypt(&client, key.context("no key")?.key_id).await?);
        sleep(Duration::from_millis(50)).await;
    }
    Ok(ciphertexts)
}

/// Encrypts and decrypts until `stop` closes, and returns the number of calls.
async fn read(client: Client, key_id: String, stop: watch::Receiver<()>) -> anyhow::Result<u64> {
    let mut calls = 0;
    while stop.has_changed().is_ok() {
        decrypt(&client, encrypt(&client, key_id.clone()).await?).await?;
        calls += 2;
        sleep(Duration::from_millis(5)).await;
    }
    Ok(calls)
}

async fn restart(cluster: &Cluster, node: &Node, programs: &Path) -> anyhow::Result<()> {
    kill_process(cluster.pid(node).context("the node is not running")?, Signal::TERM)?;
    let started = Instant::now();
    while cluster.pid(node).is_some() {
        ensure!(started.elapsed() < WAIT_MAX, "{} does not exit", node.name);
        sleep(Duration::from_millis(20)).await;
    }
    block_in_place(|| cluster.twinkeep(&["dev", "start-node", &node.name]))?;
    let pid = cluster.pid(node).context("the node did not start")?;
    let command_line = std::fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero()))?;
    ensure!(Path::new(&command_line).starts_with(programs), "{} runs {command_line}", node.name);
    // The mixed cluster serves for a while, and the zone catches up before the next node stops.
    sleep(Duration::from_secs(2)).await;
    cluster.until_mode(v1::ReplicationMode::Sync).await?;
    Ok(())
}

async fn roll(cluster: &mut Cluster, programs: &Path) -> anyhow::Result<()> {
    cluster.use_programs(programs);
    for node in cluster.nodes() {
        let restarted = restart(cluster, node, programs).await;
        restarted.with_context(|| format!("{} with {}", node.name, programs.display()))?;
    }
    Ok(())
}

/// Returns the directories of the previous release's programs and of this checkout's.
fn releases() -> anyhow::Result<(PathBuf, PathBuf)> {
    let previous = std::env::var_os("TWINKEEP_TEST_PREVIOUS").context("run `make test-upgrade`")?;
    let current = program("twinkeepd")?.canonicalize()?;
    let current = current.parent().context("no directory")?;
    Ok((PathBuf::from(previous).canonicalize()?, current.to_owned()))
}

/// Zone a is upgraded, and its leader's disk hangs. Every majority then needs nodes of the previous
/// release, and those are upgraded while the disk still hangs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the previous release: run `make test-upgrade`"]
async fn rolling_upgrade_continues_while_a_disk_hangs() -> anyhow::Result<()> {
    let (previous, current) = releases()?;
    let mut cluster = Cluster::start_from(Some(&previous), &[]).await?;
    cluster.use_programs(&current);
    let first = cluster.node("a1")?;
    let disk = block_in_place(|| TestDisk::of(&cluster, first))?;
    cluster.until_mode(v1::ReplicationMode::Sync).await?;
    block_in_place(|| cluster.twinkeep(&["--as", "admin", "zone", "drain", "b"]))?;
    restart(&cluster, cluster.node("a2")?, &current).await?;
    block_in_place(|| cluster.twinkeep(&["--as", "admin", "zone", "undrain", "b"]))?;
    ensure!(cluster.until_mode(v1::ReplicationMode::Sync).await?.name == first.name);

    let app = cluster.client("app")?.with_deadline(CALL_MAX);
    let (running, stop) = watch::channel(());
    let writer = tokio::spawn(write(app.clone(), cluster.new_key()?, stop.clone()));
    let reader = tokio::spawn(read(app.clone(), cluster.first_key()?, stop));
    disk.block(true);
    let began = Instant::now();
    while !cluster.messages(first).contains("resigns") {
        ensure!(began.elapsed() < WAIT_MAX, "the leader does not resign");
        sleep(Duration::from_millis(50)).await;
    }
    app.create_key(cluster.new_key()?).await.context("CreateKey with mixed releases")?;
    for node in cluster.nodes().iter().filter(|node| node.zone != first.zone) {
        restart(&cluster, node, &current).await.with_context(|| node.name.clone())?;
    }
    drop(running);
    let (ciphertexts, calls) = (writer.await??, reader.await??);
    ensure!(ciphertexts.len() > 10 && calls > 100, "too little load: {calls} calls");

    disk.block(false);
    cluster.until_caught_up().await?;
    let client = cluster.client_at("app", first)?;
    client.require_state_index(app.state_index());
    for ciphertext in ciphertexts {
        decrypt(&client, ciphertext).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the previous release: run `make test-upgrade`"]
async fn rolling_upgrade_and_rollback_fail_no_call_and_lose_no_key() -> anyhow::Result<()> {
    let (previous, current) = releases()?;
    let current = current.as_path();
    let mut cluster = Cluster::start_from(Some(&previous), &["--snapshot-every", "200"]).await?;

    let app = cluster.client("app")?.with_deadline(CALL_MAX);
    let (running, stop) = watch::channel(());
    let writer = tokio::spawn(write(app.clone(), cluster.new_key()?, stop.clone()));
    let reader = tokio::spawn(read(app.clone(), cluster.first_key()?, stop));
    roll(&mut cluster, current).await.context("upgrade")?;
    roll(&mut cluster, &previous).await.context("rollback")?;
    // The previous release verifies the audit records that this one wrote.
    for node in cluster.data_nodes() {
        let audit = cluster.data(node).join("audit").display().to_string();
        block_in_place(|| cluster.twinkeep(&["audit", "verify", &audit]))?;
    }
    roll(&mut cluster, current).await.context("second upgrade")?;
    let raised = app.raise_cluster_version(v1::RaiseClusterVersionRequest::default()).await?;
    ensure!((raised.from, raised.to) == (PREVIOUS_VERSION, ClusterVersion::NEWEST.0), "{raised:?}");
    sleep(Duration::from_secs(1)).await;
    drop(running);

    let (ciphertexts, calls) = (writer.await??, reader.await??);
    ensure!(ciphertexts.len() > 100 && calls > 1000, "too little load: {calls} calls");
    for node in cluster.data_nodes() {
        let client = cluster.client_at("app", node)?;
        client.require_state_index(app.state_index());
        for ciphertext in &ciphertexts {
            decrypt(&client, ciphertext.clone()).await.with_context(|| node.name.clone())?;
        }
    }
    println!("15 restarts, {calls} calls and {} new keys: none failed or lost", ciphertexts.len());
    Ok(())
}
