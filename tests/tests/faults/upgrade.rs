//! A cluster of the previous release is upgraded node by node and rolled back, while clients use
//! it. A cluster that was never raised to that release's version must be migrated instead.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use rustix::process::{Signal, kill_process};
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::sleep;
use twinkeep_client::{Client, v1};
use twinkeep_core::record::ClusterVersion;
use twinkeep_tests::{Cluster, Node, program, until};

use crate::stalled_disk::TestDisk;

/// The cluster version of the release that `scripts/test-upgrade` names.
const PREVIOUS_VERSION: u32 = ClusterVersion::OLDEST_SERVED.0;
/// A cluster version that only the previous release serves.
const UNSERVED_VERSION: u32 = PREVIOUS_VERSION - 1;
const REMEDY: &str = "twinkeep cluster raise-version --socket";
const PLAINTEXT: Bytes = Bytes::from_static(b"survives the upgrade");
/// Longest wait for a node to exit, or for the others to learn its version.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Long enough for an election on a busy machine.
const CALL_MAX: Duration = Duration::from_secs(20);

async fn encrypt(client: &Client, key_id: String) -> anyhow::Result<Bytes> {
    let request = v1::EncryptRequest { key_id, plaintext: PLAINTEXT, ..Default::default() };
    Ok(client.encrypt(request).await.context("Encrypt")?.ciphertext)
}

pub(crate) async fn decrypt(client: &Client, ciphertext: Bytes) -> anyhow::Result<()> {
    let request = v1::DecryptRequest { ciphertext, ..Default::default() };
    ensure!(client.decrypt(request).await.context("Decrypt")?.plaintext == PLAINTEXT);
    Ok(())
}

/// Creates keys until `stop` closes, and returns a ciphertext of each.
pub(crate) async fn write(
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
pub(crate) async fn read(
    client: Client,
    key_id: String,
    stop: watch::Receiver<()>,
) -> anyhow::Result<u64> {
    let mut calls = 0;
    while stop.has_changed().is_ok() {
        decrypt(&client, encrypt(&client, key_id.clone()).await?).await?;
        calls += 2;
        sleep(Duration::from_millis(5)).await;
    }
    Ok(calls)
}

async fn stop(cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
    kill_process(cluster.pid(node).context("the node is not running")?, Signal::TERM)?;
    let started = Instant::now();
    while cluster.pid(node).is_some() {
        ensure!(started.elapsed() < WAIT_MAX, "{} does not exit", node.name);
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

fn check_runs(cluster: &Cluster, node: &Node, programs: &Path) -> anyhow::Result<()> {
    let pid = cluster.pid(node).context("the node did not start")?;
    let command_line = std::fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero()))?;
    ensure!(Path::new(&command_line).starts_with(programs), "{} runs {command_line}", node.name);
    Ok(())
}

async fn restart(cluster: &Cluster, node: &Node, programs: &Path) -> anyhow::Result<()> {
    stop(cluster, node).await?;
    block_in_place(|| cluster.twinkeep(&["dev", "start-node", &node.name]))?;
    check_runs(cluster, node, programs)?;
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

/// Raises the cluster version, and lets the load run at the new one.
async fn raise(client: &Client) -> anyhow::Result<()> {
    let raised = client.raise_cluster_version(v1::RaiseClusterVersionRequest::default()).await?;
    ensure!((raised.from, raised.to) == (PREVIOUS_VERSION, ClusterVersion::NEWEST.0), "{raised:?}");
    sleep(Duration::from_secs(1)).await;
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
/// release. Those are upgraded, and the version is raised, while the disk still hangs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the previous release: run `make test-upgrade`"]
async fn rolling_upgrade_and_raise_fail_no_call_while_a_disk_hangs() -> anyhow::Result<()> {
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
    let (running, stopped) = watch::channel(());
    let writer = tokio::spawn(write(app.clone(), cluster.new_key()?, stopped.clone()));
    let reader = tokio::spawn(read(app.clone(), cluster.first_key()?, stopped));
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
    raise(&cluster.client_at("app", cluster.node("b1")?)?.with_deadline(CALL_MAX)).await?;
    // The node with the hung disk passes from markers to the watermark under load.
    disk.block(false);
    let client = cluster.client_at("app", first)?.with_deadline(CALL_MAX);
    until(async || {
        let key = client.create_key(cluster.new_key()?).await?.key.context("no key")?;
        encrypt(&client, key.key_id).await
    })
    .await?;
    drop(running);
    let (ciphertexts, calls) = (writer.await??, reader.await??);
    ensure!(ciphertexts.len() > 10 && calls > 100, "too little load: {calls} calls");

    cluster.until_caught_up().await?;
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
    let (running, stopped) = watch::channel(());
    let writer = tokio::spawn(write(app.clone(), cluster.new_key()?, stopped.clone()));
    let reader = tokio::spawn(read(app.clone(), cluster.first_key()?, stopped));
    roll(&mut cluster, current).await.context("upgrade")?;
    roll(&mut cluster, &previous).await.context("rollback")?;
    // The previous release verifies the audit records that this one wrote.
    for node in cluster.data_nodes() {
        let audit = cluster.data(node).join("audit").display().to_string();
        block_in_place(|| cluster.twinkeep(&["audit", "verify", &audit]))?;
    }
    roll(&mut cluster, current).await.context("second upgrade")?;
    raise(&app).await?;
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

/// Returns the status line of a node's `/readyz`.
fn readiness(node: &Node) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(node.metrics_address)?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response.lines().next().unwrap_or_default().to_owned())
}

/// Upgrades a data node of a cluster that needs a migration, and waits until it says so.
async fn upgrade_unserved(cluster: &Cluster, node: &Node, programs: &Path) -> anyhow::Result<()> {
    stop(cluster, node).await?;
    // This command may fail, because the node never serves.
    let started = block_in_place(|| cluster.try_twinkeep(&["dev", "start-node", &node.name]))?;
    check_runs(cluster, node, programs).with_context(|| format!("{started:?}"))?;
    let only = cluster.client_at("app", node)?.with_deadline(Duration::from_secs(2));
    until(async || {
        let request = v1::GenerateRandomRequest { length_bytes: 1, ..Default::default() };
        let error = only.generate_random(request).await.err().context("the node serves")?;
        ensure!(error.reason() == Some(v1::ErrorReason::MigrationRequired), "{error}");
        ensure!(error.to_string().contains(REMEDY), "{error}");
        Ok(())
    })
    .await?;
    let status = readiness(node)?;
    ensure!(status.contains("503"), "{status}");
    Ok(())
}

fn migrate(cluster: &Cluster, node: &Node) -> anyhow::Result<Output> {
    let socket = cluster.data(node).join("admin.sock").display().to_string();
    let arguments = ["cluster", "raise-version", "--socket", &socket, "--yes"];
    block_in_place(|| cluster.try_twinkeep(&arguments))
}

/// Checks that the migration names the cause and changes nothing.
async fn check_migration_is_refused(cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
    let refused = migrate(cluster, node)?;
    let error = String::from_utf8_lossy(&refused.stderr);
    ensure!(!refused.status.success() && error.contains("upgrade"), "{refused:?}");
    ensure!(cluster.status().await?.cluster_version == UNSERVED_VERSION);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the previous release: run `make test-upgrade`"]
async fn upgraded_node_of_an_unraised_cluster_is_avoided_and_rolls_back() -> anyhow::Result<()> {
    let (previous, current) = releases()?;
    let options = ["--cluster-version", &UNSERVED_VERSION.to_string()];
    let mut cluster = Cluster::start_from(Some(&previous), &options).await?;
    let app = cluster.client("app")?.with_deadline(CALL_MAX);
    let (running, stopped) = watch::channel(());
    let writer = tokio::spawn(write(app.clone(), cluster.new_key()?, stopped.clone()));
    let reader = tokio::spawn(read(app.clone(), cluster.first_key()?, stopped));

    cluster.use_programs(&current);
    let first = cluster.node("a1")?.clone();
    upgrade_unserved(&cluster, &first, &current).await?;
    // A new client starts at that node, and has not yet learned to avoid it.
    for _ in 0..5 {
        let client = cluster.client_in("app", &first.zone)?.with_deadline(CALL_MAX);
        let key = client.create_key(cluster.new_key()?).await?.key.context("no key")?;
        decrypt(&client, encrypt(&client, key.key_id).await?).await?;
    }
    check_migration_is_refused(&cluster, &first).await?;

    cluster.use_programs(&previous);
    restart(&cluster, &first, &previous).await.context("rollback")?;
    drop(running);
    let (ciphertexts, calls) = (writer.await??, reader.await??);
    ensure!(ciphertexts.len() > 10 && calls > 100, "too little load: {calls} calls");
    let client = cluster.client_at("app", &first)?;
    client.require_state_index(app.state_index());
    for ciphertext in ciphertexts {
        decrypt(&client, ciphertext).await?;
    }
    until(async || {
        ensure!(readiness(&first)?.contains("200"));
        Ok(())
    })
    .await?;
    let audit = cluster.data(&first).join("audit").display().to_string();
    block_in_place(|| cluster.twinkeep(&["audit", "verify", &audit])).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the previous release: run `make test-upgrade`"]
async fn migration_waits_until_no_older_node_responds() -> anyhow::Result<()> {
    let (previous, current) = releases()?;
    let options = ["--topology", "1+1+1", "--cluster-version", &UNSERVED_VERSION.to_string()];
    let mut cluster = Cluster::start_from(Some(&previous), &options).await?;
    let ciphertext = encrypt(&cluster.client("app")?, cluster.first_key()?).await?;
    cluster.use_programs(&current);
    for node in cluster.data_nodes() {
        upgrade_unserved(&cluster, node, &current).await?;
    }
    // Only the witness still runs the previous release.
    for node in cluster.data_nodes() {
        check_migration_is_refused(&cluster, node).await?;
    }

    stop(&cluster, cluster.node("w")?).await?;
    until(async || {
        let migrated = migrate(&cluster, cluster.node("b1")?)?;
        ensure!(migrated.status.success(), "{migrated:?}");
        Ok(())
    })
    .await?;
    for node in cluster.data_nodes() {
        let client = cluster.client_at("app", node)?;
        until(async || decrypt(&client, ciphertext.clone()).await).await?;
        until(async || {
            ensure!(readiness(node)?.contains("200"));
            Ok(())
        })
        .await?;
    }
    ensure!(cluster.status().await?.cluster_version == ClusterVersion::NEWEST.0);
    block_in_place(|| cluster.start_all())?;
    cluster.until_caught_up().await
}
