//! Scheduled snapshots, through the command line.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;
use serde_json::Value;
use twinkeep_client::v1;
use twinkeep_tests::prometheus::get;
use twinkeep_tests::{Cluster, eventually, in_private_network};

use crate::minio::{self, CREDENTIAL, Minio, SECRET};

const SCHEDULE: &str = "twinkeep backup schedule";
/// The command on a machine that knows no cluster.
const OFFLINE: &str = "TWINKEEP_HOME=$PWD/empty twinkeep backup";

#[derive(Debug, Deserialize, PartialEq)]
struct Listed {
    name: String,
    cluster_id: String,
    saved_unix_ms: u64,
    bytes: u64,
}

/// Lists a bucket until the listing is as wanted.
fn until_listed(
    cluster: &Cluster,
    bucket: &str,
    wanted: impl Fn(&[Listed]) -> bool,
) -> anyhow::Result<Vec<Listed>> {
    eventually(|| {
        let json =
            cluster.succeeds(&format!("{OFFLINE} list {bucket} --output json | jq .snapshots"))?;
        let listed: Vec<Listed> = serde_json::from_str(&json)?;
        ensure!(wanted(&listed), "{listed:#?}");
        Ok(listed)
    })
}

fn until_printed(cluster: &Cluster, command: &str, words: &str) -> anyhow::Result<()> {
    eventually(|| {
        let ran = cluster.shell(command)?;
        ensure!(ran.out.contains(words), "`{command}` does not print `{words}`: {ran:?}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_snapshot_restores_from_s3_after_every_node_is_lost() -> anyhow::Result<()> {
    if !in_private_network(&["curl", &minio::program().to_string_lossy()])? {
        return Ok(());
    }
    let cluster = Cluster::start().await?;
    let _minio = Minio::start(&cluster)?;
    minio::request(&cluster, "-X PUT -H 'x-amz-bucket-object-lock-enabled: true'", "backups")?;
    std::fs::write(cluster.path("secret"), SECRET)?;
    let bucket = format!("--bucket {} {CREDENTIAL}", minio::url("backups"));
    let set = format!("{SCHEDULE} set {bucket} --interval 30d --keep 1 --no-continuous");

    // One node without the allow-list entry is enough for a refusal.
    for name in ["a1", "a2", "b1"] {
        minio::allow(&cluster, cluster.node(name)?)?;
    }
    cluster.fails(&set, 4, "cannot use the bucket, and the schedule was not changed")?;
    minio::allow(&cluster, cluster.node("b2")?)?;
    cluster.fails(
        &set.replace("file secret", "file <(echo wrong)"),
        4,
        "the secret does not belong",
    )?;
    ensure!(cluster.succeeds(&format!("{SCHEDULE} show"))?.contains("no snapshots are scheduled"));

    let app = cluster.client("app")?;
    let encrypt = v1::EncryptRequest {
        key_id: cluster.first_key()?,
        plaintext: "kept".into(),
        ..Default::default()
    };
    let ciphertext = app.encrypt(encrypt).await?.ciphertext;
    // Enough for an upload in two parts.
    let secret = |number| {
        app.create_secret(v1::CreateSecretRequest {
            name: format!("large-{number}"),
            value: vec![b'x'; 64 << 10].into(),
            ..Default::default()
        })
    };
    secret(0).await?;
    stream::iter(1..136).map(secret).buffer_unordered(4).try_collect::<Vec<_>>().await?;
    cluster.succeeds(&set)?;
    let first = until_listed(&cluster, &bucket, |listed| !listed.is_empty())?;
    ensure!(first[0].bytes > 8 << 20, "{first:?}");
    // The stored credential serves its own URL and no other.
    cluster.fails(
        &format!("{SCHEDULE} set --bucket {}", minio::url("other")),
        2,
        "access_key_id",
    )?;
    cluster.fails(&format!("{SCHEDULE} set --interval 1m"), 2, "from 30d to 1m")?;
    cluster.succeeds(&format!("{SCHEDULE} set --interval 4s --yes"))?;
    until_listed(&cluster, &bucket, |listed| listed.len() == 1 && listed != first)?;

    cluster.kill(cluster.nodes())?;
    let leaked = cluster.shell(&format!("grep -rlF {SECRET} a1 a2 b1 b2 w"))?;
    ensure!(leaked.code == 1, "{leaked:?}");
    for node in cluster.nodes() {
        std::fs::remove_dir_all(cluster.data(node))?;
    }
    let download = format!("{OFFLINE} download saved {bucket} --output json");
    let downloaded: Listed = serde_json::from_str(&cluster.succeeds(&download)?)?;
    cluster.fails(&download, 1, "already exists")?;
    cluster.succeeds(&format!(
        "{OFFLINE} restore saved --config b1/twinkeepd.toml --bundle callers/recovery-bundle \
         --identity operator-1.age --identity operator-2.age"
    ))?;
    let node = cluster.node("b1")?;
    let _process = cluster.spawn(node)?;
    let at = format!("--endpoint {}", node.client_address);
    until_printed(&cluster, &format!("twinkeep secret get large-135 {at}"), "xxxx")?;
    let decrypt = v1::DecryptRequest { ciphertext, ..Default::default() };
    ensure!(cluster.client_at("app", node)?.decrypt(decrypt).await?.plaintext == "kept");

    // Once resumed, the restored cluster prunes only its own incarnation.
    until_printed(&cluster, "twinkeep doctor --output json", "backup-paused")?;
    until_listed(&cluster, &bucket, |listed| {
        listed.iter().all(|one| one.name.contains("incarnation-1"))
    })?;
    cluster.succeeds(&format!("{SCHEDULE} set --interval 1s {at} --yes"))?;
    let deletions = format!(
        "twinkeep audit search --operation ScheduledSnapshotDeletion --outcome OK --output json \
         {at}"
    );
    until_printed(&cluster, &deletions, "incarnation-2")?;
    until_listed(&cluster, &bucket, |listed| listed.contains(&downloaded)).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_schedule_survives_a_zone_loss_and_a_bucket_outage() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let (bucket, show) = ("--bucket file://$PWD/buckets/mount", format!("{SCHEDULE} show"));
    cluster.succeeds("mkdir -p buckets/disk; ln -s disk buckets/mount")?;
    cluster.fails(&format!("{SCHEDULE} set"), 2, "--bucket")?;
    cluster.fails(&format!("{SCHEDULE} set --bucket file://$PWD/elsewhere"), 4, "directories")?;
    let settings = "--interval 3s --keep unlimited --no-continuous";
    cluster.succeeds(&format!("{SCHEDULE} set {bucket} {settings}"))?;
    let leader = cluster.until_mode(v1::ReplicationMode::Sync).await?;
    until_listed(&cluster, bucket, |listed| listed.len() >= 2)?;
    cluster.kill(cluster.zone(&leader.zone))?;
    let before = until_listed(&cluster, bucket, |_| true)?.len();
    let listed = until_listed(&cluster, bucket, |listed| listed.len() >= before + 2)?;
    let intervals: BTreeSet<_> = listed.iter().map(|one| one.saved_unix_ms / 3000).collect();
    ensure!(intervals.len() == listed.len(), "{listed:#?}");
    let saves = "twinkeep audit search --operation ScheduledSnapshot --outcome OK --output json \
                 --timeout 1";
    until_printed(&cluster, saves, &listed[before].name)?;

    let Listed { name, cluster_id, .. } = &listed[0];
    let own = format!("buckets/disk/snapshots/{cluster_id}");
    let foreign = [
        format!("buckets/disk/snapshots/clu-{}/{name}", "0".repeat(32)),
        format!("{own}/kept-{name}"),
        format!("{own}/kept/{name}"),
    ];
    for path in &foreign {
        cluster.succeeds(&format!("install -D {own}/{name} {path}"))?;
    }
    eventually(|| {
        cluster.succeeds(&format!("{SCHEDULE} set --interval 1s --keep 2 --yes --timeout 2"))
    })?;
    cluster.succeeds("rm buckets/mount")?;
    until_printed(&cluster, &show, "check that it is mounted")?;
    until_printed(&cluster, "twinkeep doctor --output json", "backup-failing")?;
    until_printed(&cluster, "twinkeep cluster status", "scheduled snapshots: failing")?;

    // An upload whose leader failed before it committed the result. The date keeps it current for
    // the rest of the test.
    let index = cluster.status().await?.applied_index;
    let date = cluster.succeeds("date -u -d '+55 seconds' +%Y%m%dT%H%M%SZ")?;
    let uploaded = format!("{}_incarnation-1_index-{index}.snapshot", date.trim());
    cluster
        .succeeds(&format!("cp {own}/kept-{name} {own}/{uploaded}; ln -s disk buckets/mount"))?;
    eventually(|| {
        let shown: Value = serde_json::from_str(
            &cluster.succeeds(&format!("{show} --output json | jq .schedule"))?,
        )?;
        ensure!(
            shown["last_success"]["name"] == uploaded && shown["last_error"].is_null(),
            "{shown}"
        );
        Ok(())
    })?;
    let only_own = format!("{bucket} --cluster-id {cluster_id}");
    until_listed(&cluster, &only_own, |listed| listed.len() == 2 && listed[1].name == uploaded)?;
    ensure!(foreign.iter().all(|path| cluster.path(path).exists()));
    cluster.fails(&format!("{OFFLINE} download saved {bucket}"), 2, "--cluster-id")?;

    let survivor =
        cluster.data_nodes().find(|node| node.zone != leader.zone).context("no other zone")?;
    let until_limit = |limit: u64| {
        eventually(|| {
            let metrics = get(survivor.metrics_address, "/metrics")?;
            ensure!(
                metrics.contains(&format!("\ntwinkeep_api_backup_age_limit_seconds {limit}\n"))
            );
            ensure!(metrics.contains("\ntwinkeep_api_backup_age_seconds 0\n") == (limit == 0));
            Ok(())
        })
    };
    until_limit(301)?;
    cluster.succeeds(&format!("{SCHEDULE} disable"))?;
    until_limit(0)?;
    until_listed(&cluster, &only_own, |listed| listed.len() == 2).map(drop)
}
