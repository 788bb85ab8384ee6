//! The steps of docs/operations/restore.md, after a loss under load, with MinIO.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::JoinSet;
use twinkeep_client::{Client, v1};
use twinkeep_tests::backup::{Backup, FIRST_BUNDLE};
use twinkeep_tests::ceremony::WAITING;
use twinkeep_tests::{Cluster, eventually, in_private_network, unix_ms};

use super::create_token;
use crate::minio::{self, CREDENTIAL, Minio, SECRET};

const BOOTSTRAP: &str = "twinkeep cluster bootstrap prod.toml";
const OPS: &str = "twinkeep --config restored/ops/ops.toml";
/// The new b2, which gets everything from the restored node.
const NEW_NODE: &str = "127.0.2.22:7100";

/// The new hosts are folders. Each node records its pid where the cluster looks when it is dropped.
const CLUSTER_FILE: &str = r#"
vpc = "vpc-dev"
backup = "none"
unseal = { shares = 3, threshold = 2, plain-shares = true }
config.audit.reserve-mib = 8
data-config.outbound.allow = ["@MINIO@"]
[hosts]
shell = ["sh"]
user = "root"
config-dir = "@HOME@/new/{node}"
data-dir = "@HOME@/new/{node}/data"
start = "sh @HOME@/start-node {node}"
stop = "true"
logs = "cat @HOME@/{node}/messages.log"
[zones]
a.cidr = "127.0.1.0/24"
b.cidr = "127.0.2.0/24"
w.cidr = "127.0.3.0/24"
[nodes]
a1 = { zone = "a", address = "127.0.1.21" }
a2 = { zone = "a", address = "127.0.1.22" }
b1 = { zone = "b", address = "127.0.2.21" }
b2 = { zone = "b", address = "127.0.2.22" }
w = { zone = "w", address = "127.0.3.21", role = "witness" }
[operators]
"#;

const START_NODE: &str = r#"
cd "$(dirname "$0")"
twinkeepd run --config "new/$1/twinkeepd.toml" </dev/null >>"$1/messages.log" 2>&1 &
echo $! >"$1/pid"
"#;

#[derive(Debug)]
struct Acknowledged {
    key_id: String,
    at_ms: u64,
    /// `None` if a fault made the Encrypt call fail.
    ciphertext: Option<Bytes>,
}

async fn create_keys(
    client: Client,
    request: v1::CreateKeyRequest,
    stop: watch::Receiver<bool>,
) -> Vec<Acknowledged> {
    let mut acknowledged = Vec::new();
    while !*stop.borrow() {
        if let Some(key) = client.create_key(request.clone()).await.ok().and_then(|done| done.key) {
            let (key_id, at_ms) = (key.key_id, unix_ms());
            let encrypt = v1::EncryptRequest {
                key_id: key_id.clone(),
                plaintext: "kept".into(),
                ..Default::default()
            };
            let ciphertext = client.encrypt(encrypt).await.ok().map(|done| done.ciphertext);
            acknowledged.push(Acknowledged { key_id, at_ms, ciphertext });
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    acknowledged
}

async fn check_restored(client: &Client, write: &Acknowledged) -> anyhow::Result<()> {
    let key_id = write.key_id.clone();
    client.describe_key(v1::DescribeKeyRequest { key_id, ..Default::default() }).await?;
    if let Some(ciphertext) = write.ciphertext.clone() {
        let decrypt = v1::DecryptRequest { ciphertext, ..Default::default() };
        ensure!(client.decrypt(decrypt).await?.plaintext == "kept");
    }
    Ok(())
}

async fn write_cluster_file(cluster: &Cluster) -> anyhow::Result<()> {
    let home = cluster.succeeds("pwd")?;
    let mut text = CLUSTER_FILE.replace("@HOME@", home.trim()).replace("@MINIO@", minio::ADDRESS);
    let root = cluster.client("admin")?.describe_root(v1::DescribeRootRequest::default()).await?;
    for operator in &root.operators {
        text += &format!("{} = '{}'\n", operator.name, operator.public_key);
    }
    std::fs::write(cluster.path("start-node"), START_NODE)?;
    Ok(std::fs::write(cluster.path("prod.toml"), text)?)
}

/// Kills two leaders and restarts them, and seals a third.
async fn change_leaders(cluster: &Cluster) -> anyhow::Result<()> {
    for _ in 0..2 {
        let leader = cluster.until_mode(v1::ReplicationMode::Sync).await?;
        cluster.kill([leader])?;
        eventually(|| cluster.create_key())?;
        cluster.restart_after(leader, "")?;
        eventually(|| cluster.encrypt_at(leader, "$KEY"))?;
    }
    let leader = cluster.until_mode(v1::ReplicationMode::Sync).await?;
    cluster.succeeds(&format!("twinkeep seal {}", leader.client_address)).map(drop)
}

/// Restores and bootstraps five nodes. Returns the time until which the restore says it is
/// complete.
fn rebuild(cluster: &Cluster, backup: &Backup<'_>) -> anyhow::Result<u64> {
    let configured =
        cluster.succeeds(&format!("{BOOTSTRAP} --configure-only --out restored --output json"))?;
    let configured: serde_json::Value = serde_json::from_str(&configured)?;
    ensure!(configured["first_node"] == "a1", "{configured}");
    ensure!(cluster.nodes().iter().all(|node| cluster.pid(node).is_none()), "a node was started");
    let config = configured["config"].as_str().context("no configuration is named")?;
    let printed = cluster.succeeds(&backup.restore_command(&format!(
        "{FIRST_BUNDLE} --config {config} --admin-out on-a1 --new-shares 2/3 --out shares"
    )))?;
    cluster.succeeds("sh start-node a1; cp -rp on-a1/. restored")?;
    let unseal = "twinkeep unseal --socket new/a1/data/admin.sock --from shares/share-$n.txt";
    eventually(|| cluster.succeeds(&format!("for n in 1 2; do {unseal}; done")))?;

    let bootstrap = format!("{BOOTSTRAP} --out restored");
    cluster.fails(&bootstrap, WAITING, "")?;
    cluster.succeeds(
        "for who in operator-1 operator-2; do
             twinkeep operator approve --key $who.age --name $who restored/nodes.order \
         >restored/approvals/$who
         done",
    )?;
    let report = cluster.succeeds(&format!("{bootstrap} --output json"))?;
    ensure!(report.matches("\"voter\"").count() == 5, "{report}");

    let time = printed.split("complete until ").nth(1).and_then(|rest| rest.split(' ').next());
    let time = time.with_context(|| format!("no signed time in: {printed}"))?;
    Ok(cluster.succeeds(&format!("date -u -d {time} +%s%3N"))?.trim().parse()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_region_loss_keeps_every_write_before_the_reported_point() -> anyhow::Result<()> {
    if !in_private_network(&["curl", "flock", &minio::program().to_string_lossy()])? {
        return Ok(());
    }
    let cluster = Cluster::start().await?;
    let _minio = Minio::start(&cluster)?;
    minio::request(&cluster, "-X PUT -H 'x-amz-bucket-object-lock-enabled: true'", "backups")?;
    std::fs::write(cluster.path("secret"), SECRET)?;
    cluster.data_nodes().try_for_each(|node| minio::allow(&cluster, node))?;
    write_cluster_file(&cluster).await?;
    let revoked = create_token(&cluster, "revoked.token").await?;
    create_token(&cluster, "valid.token").await?;
    let backup = Backup::at(&cluster, format!("--bucket {} {CREDENTIAL}", minio::url("backups")));
    let first = backup.enable()?;

    let ((stop, stopped), mut writers) = (watch::channel(false), JoinSet::new());
    for zone in ["a", "b"] {
        let client = cluster.client_in("app", zone)?.with_deadline(Duration::from_secs(3));
        writers.spawn(create_keys(client, cluster.new_key()?, stopped.clone()));
    }
    cluster.succeeds(&format!("twinkeep --as admin access revoke-token {revoked}"))?;
    change_leaders(&cluster).await?;
    let last = backup.until_complete()?;
    ensure!(last.snapshot == first.snapshot, "a new leader started a new chain: {last:?}");
    cluster.kill(cluster.nodes())?;
    stop.send(true)?;
    let mut writes: Vec<_> = writers.join_all().await.into_iter().flatten().collect();
    for node in cluster.nodes() {
        std::fs::remove_dir_all(cluster.data(node))?;
    }

    let complete_ms = rebuild(&cluster, &backup).with_context(|| cluster.last_messages())?;
    ensure!(complete_ms >= last.complete_until_unix_ms, "{complete_ms}, after {last:?}");
    writes.retain(|write| write.at_ms < complete_ms);
    ensure!(writes.iter().any(|write| write.ciphertext.is_some()), "no load: {writes:?}");
    let twinkeep = format!("twinkeep --endpoint {NEW_NODE}");
    eventually(|| cluster.succeeds(&format!("{twinkeep} --token-file valid.token access whoami")))?;
    cluster.fails(&format!("{twinkeep} --token-file revoked.token access whoami"), 3, "revoked")?;
    let app = cluster.builder_of("app", []).endpoint(NEW_NODE).build()?;
    for write in &writes {
        let restored = check_restored(&app, write).await;
        restored.with_context(|| format!("complete until {complete_ms}, but lost {write:?}"))?;
    }

    cluster.succeeds(&format!("{OPS} backup schedule set"))?;
    eventually(|| {
        let resumed = backup.verify("")?;
        ensure!(resumed.snapshot.contains("incarnation-2"), "{resumed:?}");
        Ok(())
    })
}
