//! A MinIO server, for tests that run in a private network.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use twinkeep_tests::{Cluster, Node, eventually};

pub(crate) const ADDRESS: &str = "127.0.0.1:9000";
pub(crate) const SECRET: &str = "bucket-secret-123";
pub(crate) const CREDENTIAL: &str = "--access-key-id testkey --secret-file secret";

pub(crate) fn program() -> PathBuf {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    cache
        .or_else(|| Some(std::env::home_dir()?.join(".cache")))
        .unwrap_or_default()
        .join("twinkeep/bin/minio")
}

pub(crate) fn url(bucket: &str) -> String {
    format!("'s3://{bucket}/kms?endpoint=http://{ADDRESS}'")
}

pub(crate) struct Minio(Child);

impl Minio {
    pub(crate) fn start(cluster: &Cluster) -> anyhow::Result<Self> {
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

    pub(crate) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

pub(crate) fn request(cluster: &Cluster, options: &str, path: &str) -> anyhow::Result<String> {
    cluster.succeeds(&format!(
        "curl -sS --fail-with-body --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 \
             --user testkey:{SECRET} \
             -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' {options} http://{ADDRESS}/{path}"
    ))
}

/// Adds the server to a running node's allow-list.
pub(crate) fn allow(cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
    cluster.succeeds(&format!(
        r#"sed -i '/^\[outbound\]/a allow = ["{ADDRESS}"]' {}/twinkeepd.toml"#,
        node.name
    ))?;
    kill_process(cluster.pid(node).context("it is not running")?, Signal::HUP)?;
    eventually(|| {
        ensure!(cluster.messages(node).contains("allow-list was reloaded"));
        Ok(())
    })
}
