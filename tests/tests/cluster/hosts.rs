//! Nodes on ordinary hosts: default limits, long paths, signals, and files that somebody deletes or
//! edits.

use std::fs;
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use twinkeep_tests::{Cluster, Node, eventually};

fn until_serving(cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
    let encrypt = format!(
        "echo x | twinkeep --endpoint {} crypto encrypt --key $KEY --base64",
        node.client_address
    );
    eventually(|| cluster.succeeds(&encrypt)).with_context(|| cluster.messages(node)).map(drop)
}

fn until_logged(cluster: &Cluster, node: &Node, words: &str) -> anyhow::Result<()> {
    eventually(|| {
        let log = cluster.messages(node);
        ensure!(log.contains(words), "{} does not log `{words}`: {log}", node.name);
        Ok(())
    })
}

/// Without a limit, about 950 connections leave RocksDB without file descriptors, and the node
/// exits.
#[tokio::test(flavor = "multi_thread")]
async fn connections_cannot_exhaust_the_file_descriptors_that_storage_needs() -> anyhow::Result<()>
{
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let cluster = Cluster::start_with(&["--snapshot-every", "100"]).await?;
    let (a2, b2) = (cluster.node("a2")?, cluster.node("b2")?);

    cluster.restart_after(a2, "ulimit -Sn 256")?;
    until_serving(&cluster, a2)?;
    let limits = fs::read_to_string(format!(
        "/proc/{}/limits",
        cluster.pid(a2).context("a2 exited")?.as_raw_nonzero()
    ))?;
    let files: Vec<_> = limits
        .lines()
        .filter(|line| line.starts_with("Max open files"))
        .flat_map(str::split_whitespace)
        .collect();
    ensure!(files[3] == files[4], "the soft limit was not raised: {files:?}");

    cluster.restart_after(b2, "ulimit -n 1024")?;
    until_serving(&cluster, b2)?;
    until_logged(&cluster, b2, "allowed=384")?;
    let mut held = Vec::new();
    for _ in 0..440 {
        held.push(cluster.channel(b2).await?);
    }
    // The node closes the connections over its limit, except 16 spare ones.
    let std::net::SocketAddr::V4(port) = b2.client_address else { anyhow::bail!("not IPv4") };
    let local = format!(": {:08X}:{:04X} ", u32::from_ne_bytes(port.ip().octets()), port.port());
    eventually(|| {
        let sockets = fs::read_to_string("/proc/net/tcp")?;
        let open =
            sockets.lines().filter(|line| line.contains(&local) && line.contains(" 01 ")).count();
        ensure!((1..=400).contains(&open), "{open} connections");
        Ok(())
    })?;
    let waiting: Vec<_> =
        (0..100).filter_map(|_| TcpStream::connect(b2.client_address).ok()).collect();
    let client = cluster.client_at("app", cluster.node("a1")?)?;
    for _ in 0..150 {
        client.create_key(cluster.new_key()?).await?;
    }
    drop((held, waiting));
    cluster.until_caught_up().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_runs_in_a_long_path_and_names_a_low_memory_lock_limit() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let home = format!("export TWINKEEP_HOME=$PWD/{}", "long".repeat(30));
    let used = cluster.shell(&format!(
        "{home}; trap 'twinkeep dev down' EXIT; twinkeep dev up; twinkeep key create"
    ))?;
    ensure!(used.code == 0, "{used:?}");
    // The limit does not apply to a process with CAP_IPC_LOCK.
    let unprivileged =
        if rustix::process::geteuid().is_root() { "setpriv --bounding-set -ipc_lock" } else { "" };
    let locked = format!(
        "export TWINKEEP_HOME=$PWD/locked; trap 'twinkeep dev down' EXIT; ulimit -l 0; \
         {unprivileged} twinkeep dev up"
    );
    cluster.fails(&locked, 1, "ulimit -l").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_audit_segment_is_noticed_replaced_and_reported_after_a_restart()
-> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let b1 = cluster.node("b1")?;
    cluster.succeeds("rm b1/data/audit/segment-*")?;
    until_logged(&cluster, b1, "the open audit segment was deleted")?;
    until_serving(&cluster, b1)?;
    eventually(|| {
        let doctor = cluster.shell("twinkeep doctor --output json")?;
        ensure!(doctor.code == 1 && doctor.out.contains("audit-gap"), "{doctor:?}");
        Ok(())
    })?;
    let tail = cluster.succeeds(&format!("twinkeep audit tail --node {}", b1.client_address))?;
    ensure!(tail.contains("Encrypt"), "{tail}");

    cluster.restart_after(b1, "")?;
    until_serving(&cluster, b1)?;
    let verified = cluster.shell("twinkeep audit verify b1/data/audit")?;
    ensure!(verified.code == 1 && format!("{verified:?}").contains("missing"), "{verified:?}");

    // Moved away while the node is down.
    let a1 = cluster.node("a1")?;
    cluster.restart_after(a1, "mv a1/data/audit/segment-* .")?;
    until_serving(&cluster, a1)?;
    let verified = cluster.shell("twinkeep audit verify a1/data/audit")?;
    ensure!(verified.code == 1 && verified.out.contains("are missing"), "{verified:?}");
    eventually(|| {
        let doctor = cluster.shell("twinkeep doctor --output json")?;
        ensure!(doctor.out.matches("audit segments of node").count() == 2, "{doctor:?}");
        Ok(())
    })?;

    // Without its directory the log cannot continue, so the node refuses calls.
    cluster.succeeds("rm -r b1/data/audit")?;
    eventually(|| {
        let doctor = cluster.shell("twinkeep doctor --output json")?;
        ensure!(doctor.out.contains("audit-out"), "{doctor:?}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_survive_sighup_read_edited_passphrase_files_and_report_freshness()
-> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    for node in cluster.nodes() {
        kill_process(cluster.pid(node).context("a node exited")?, Signal::HUP)?;
        until_logged(&cluster, node, "the certificate was reloaded")?;
    }

    let a2 = cluster.node("a2")?;
    cluster.restart_after(
        a2,
        r#"printf '\xef\xbb\xbf%s\r\n' "$(cat passphrase)" >edited
           chmod 440 edited; mv edited passphrase"#,
    )?;
    until_serving(&cluster, a2)?;

    let mut health = HealthClient::new(cluster.channel(a2).await?);
    let mut until = async |service: &str, wanted: ServingStatus| {
        for _ in 0..300 {
            if health
                .check(HealthCheckRequest { service: service.to_owned() })
                .await?
                .into_inner()
                .status()
                == wanted
            {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        anyhow::bail!("`{service}` is not {wanted:?}")
    };
    until("twinkeep.fresh", ServingStatus::Serving).await?;
    cluster.kill(cluster.nodes().iter().filter(|node| node.name != "a2"))?;
    until("twinkeep.fresh", ServingStatus::NotServing).await?;
    until("twinkeep.v1.CryptoService", ServingStatus::Serving).await
}
