//! Starts a restored node, and gives it the shares that this machine has.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::ui::output::{plain, shown};
use twinkeep_client::Client;
use twinkeep_console::formats::unseal_secret::Secret;
use twinkeep_keyring::recovery_file;

use super::super::host::{Host, retry};
use super::super::membership::wait_until_serving;
use super::super::prepare::Prepared;
use super::super::reconfigure::at;
use super::{RestoreFlags, Waiting};

/// How long a node gets to unseal itself, before the share holders are asked.
const AUTO_UNSEAL_MAX: Duration = Duration::from_secs(2);

/// Waits until the node serves. Returns for whom to wait if it needs more shares.
pub(in super::super) async fn unseal(
    admin: &Client,
    node: &Prepared<'_>,
    flags: &RestoreFlags,
    wait: Duration,
) -> anyhow::Result<Option<Waiting>> {
    let host = node.host;
    host.run("start_restored", &[]).await?;
    let is_up = async || {
        let found = host.run("node_files", &[]).await?;
        found.get("socket").map(drop).context("it is not listening on admin.sock")
    };
    host.wait_until("start", wait, is_up).await?;
    let mut progress = None;
    for path in &flags.shares {
        match offer(host, path, flags).await {
            Ok(result) if result == "unsealed" => {
                return wait_until_serving(admin, node, wait).await.map(|()| None);
            }
            Ok(result) => progress = Some(result),
            Err(error) => say!("ignoring {}: {}", shown(path), plain(&format!("{error:#}"))),
        }
    }
    let is_unsealed = async || {
        ensure!(!is_sealed(admin, host).await?, "it is sealed");
        Ok(())
    };
    if retry("auto-unseal", AUTO_UNSEAL_MAX, is_unsealed).await.is_err() {
        return Ok(Some(Waiting::shares(host, progress)));
    }
    wait_until_serving(admin, node, wait).await.map(|()| None)
}

/// Submits a share through the node's socket, and returns the node's progress.
async fn offer(host: Host<'_>, path: &Path, flags: &RestoreFlags) -> anyhow::Result<String> {
    let text = recovery_file::read(path, flags.key_file.as_deref())?;
    let secret = Secret::parse(text).map_err(anyhow::Error::msg)?;
    let share = secret.share().context("it has no share")?;
    Ok(host.run("unseal", &[share]).await?.require("progress")?.trim().to_owned())
}

/// A restored node opens its client port only once it has been unsealed and has issued its endpoint
/// certificate.
async fn is_sealed(admin: &Client, host: Host<'_>) -> anyhow::Result<bool> {
    if host.run("node_files", &[]).await?.get("endpoint").is_none() {
        return Ok(true);
    }
    Ok(at(admin, host)?.get_status(Default::default()).await.is_ok_and(|status| status.sealed))
}
