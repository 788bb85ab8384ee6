//! Delivery to MinIO.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::time::sleep;
use twinkeep_tests::{Cluster, eventually, in_private_network};

use super::{ADMIN, encrypt, search, second_instance, texts};

const ADDRESS: &str = "127.0.0.1:9000";
const SECRET: &str = "bucket-secret-123";
const CREDENTIAL: &str = "--access-key-id testkey --secret-file secret";

fn program() -> PathBuf {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    cache
        .or_else(|| Some(std::env::home_dir()?.join(".cache")))
        .unwrap_or_default()
        .join("twinkeep/bin/minio")
}

fn url(bucket: &str) -> String {
    format!("'s3://{bucket}/kms?endpoint=http://{ADDRESS}'")
}

struct Minio(Child);

impl Minio {
    fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut command = Command::new(program());
        command
            .args(["server", "--address", ADDRESS])
            .arg(cluster.path("minio"))
            .env_clear()
            .env("HOME", cluster.path(""));
        command.envs([("MINIO_ROOT_USER", "testkey"), ("MINIO_ROOT_PASSWORD", SECRET)]);
        command.envs(
            ["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")),
        );
        let minio = Self(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        eventually(|| request(cluster, "", ""))?;
        Ok(minio)
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

fn request(cluster: &Cluster, options: &str, path: &str) -> anyhow::Result<String> {
    cluster.succeeds(&format!(
        "curl -sS --fail-with-body --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user testkey:{SECRET} \
             -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' {options} http://{ADDRESS}/{path}"
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_record_is_delivered_once_through_crashes_and_outages() -> anyhow::Result<()> {
    if !in_private_network(&["curl", &program().to_string_lossy()])? {
        return Ok(());
    }
    let cluster = Cluster::start().await?;
    let mut minio = Minio::start(&cluster)?;
    let (main, (other, other_key)) = (cluster.first_instance()?, second_instance(&cluster).await?);
    request(&cluster, "-X PUT", "main")?;
    request(&cluster, "-X PUT -H 'x-amz-bucket-object-lock-enabled: true'", "other")?;
    request(&cluster, "-X PUT", "whole")?;
    std::fs::write(cluster.path("secret"), format!("\u{feff}{SECRET} \r\n"))?;
    std::fs::write(cluster.path("wrong"), "another-secret")?;

    let enable = |whose: &str, bucket: &str, flags: &str| {
        format!("{ADMIN} {whose} --bucket {} --interval 1s {flags}", url(bucket))
    };
    let of_main = "instance audit enable main";
    cluster.fails(
        &enable(of_main, "main", CREDENTIAL),
        4,
        &format!("`allow = [\"{ADDRESS}\"]`"),
    )?;
    for node in cluster.data_nodes() {
        cluster.succeeds(&format!(
            r#"sed -i '/^\[outbound\]/a allow = ["{ADDRESS}"]' {}/twinkeepd.toml"#,
            node.name
        ))?;
        kill_process(cluster.pid(node).context("it is not running")?, Signal::HUP)?;
        eventually(|| {
            ensure!(cluster.messages(node).contains("allow-list was reloaded"));
            Ok(())
        })?;
    }
    cluster.fails(&enable(of_main, "absent", CREDENTIAL), 4, "the bucket does not exist")?;
    cluster.fails(
        &enable(of_main, "main", "--access-key-id testkey --secret-file wrong"),
        4,
        "the secret does not belong",
    )?;
    cluster.fails(
        &enable(of_main, "main", "--access-key-id nobody --secret-file secret"),
        4,
        "does not know the access key id",
    )?;
    cluster.succeeds(&enable(of_main, "main", CREDENTIAL))?;
    // A stored credential serves only the URL that it was given for.
    cluster.fails(&enable("instance audit enable other", "other", ""), 2, "access_key_id")?;
    cluster.succeeds(&enable(of_main, "main", "--max-backlog 64MiB"))?;
    cluster.succeeds(&enable("instance audit enable other", "other", CREDENTIAL))?;
    cluster.succeeds(&enable("audit enable", "whole", CREDENTIAL))?;
    let since = cluster.succeeds("date -u +%FT%T.%3NZ")?;

    let (client, keys) = (cluster.client("app")?, [cluster.first_key()?, other_key]);
    let load = async |millis: u64| {
        for key in keys.iter().cycle().take(millis as usize / 10) {
            client.encrypt(encrypt(key, 0)).await?;
            sleep(Duration::from_millis(10)).await;
        }
        anyhow::Ok(())
    };
    for name in ["a1", "b2"] {
        // Uploads hang in the stopped server, and complete there after their node has died.
        load(500).await?;
        minio.signal(Signal::STOP)?;
        load(2000).await?;
        cluster.kill([cluster.node(name)?])?;
        minio.signal(Signal::CONT)?;
        cluster.twinkeep(&["dev", "start-node", name])?;
    }
    drop(minio);
    load(4000).await?;
    cluster.fails("twinkeep audit flush", 1, "not every node")?;
    let doctor = cluster.shell("twinkeep doctor --output json")?.out;
    ensure!(
        doctor.contains("audit-delivery-behind") && doctor.contains("cannot connect"),
        "{doctor}"
    );
    minio = Minio::start(&cluster)?;
    load(500).await?;

    let until = cluster.succeeds("sleep 0.01; date -u +%FT%T.%3NZ")?;
    let window = format!("--since {} --until {}", since.trim(), until.trim());
    eventually(|| cluster.succeeds("twinkeep audit flush"))?;
    cluster.succeeds(&format!("twinkeep audit public-key >audit.pem; {ADMIN} instance audit disable main; {ADMIN} instance audit disable other"))?;
    cluster.succeeds(&format!("{ADMIN} audit disable"))?;
    // They are listed until every node has delivered its last manifest.
    eventually(|| {
        ensure!(!cluster.succeeds("twinkeep audit destinations")?.contains("s3://"));
        Ok(())
    })?;
    for (bucket, instance) in [("main", Some(&main)), ("other", Some(&other)), ("whole", None)] {
        let at = format!("--bucket {} {CREDENTIAL}", url(bucket));
        let filter = instance.map(|id| format!("--instance {id}")).unwrap_or_default();
        let synced = search(&cluster, &format!("{window} {filter}"))?;
        ensure!(
            synced.len() > 300
                && texts(&search(&cluster, &format!("{window} {at}"))?) == texts(&synced),
            "{bucket}"
        );

        let delivered = search(&cluster, &at)?;
        ensure!(
            delivered.iter().all(|record| instance.is_none_or(|id| record["instance"] == **id)),
            "{bucket}"
        );
        let verify = format!("twinkeep audit verify {at} --public-key audit.pem --output json");
        cluster.succeeds(&format!("{verify} {window}"))?;
        let report = cluster.succeeds(&verify)?;
        // A search shows a record once, however often it is stored. The cluster's trail has each node's restart marks too.
        let (stored, marks) = (
            serde_json::from_str::<Value>(&report)?["trails"][0]["records"].clone(),
            if instance.is_some() { 0 } else { 4 },
        );
        ensure!(stored == delivered.len() + marks, "{bucket}: {} found, {report}", delivered.len());
    }
    drop(minio);
    let leaked = cluster.shell(&format!("grep -rlF {SECRET} a1 a2 b1 b2 w"))?;
    ensure!(leaked.code == 1, "{leaked:?}");
    Ok(())
}
