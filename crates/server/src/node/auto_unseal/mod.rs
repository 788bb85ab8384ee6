//! Unseals a restarted node automatically: with the host's credential, or with the root key from a
//! peer. A staged root key travels between unsealed nodes in the same way.

pub(super) mod audit;
mod request;
mod service;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use metrics::counter;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use twinkeep_core::id::NodeId;
use twinkeep_envelope::OpenKey;
use twinkeep_jobs::Schedule;

pub(super) use self::request::PendingRequest;
use self::request::Wanted;
pub(super) use self::service::RootKeyService;
use super::assembly::Assembly;
use crate::admin::seal_files::Enrollment;
use crate::config::UnsealConfig;
use crate::metrics::AUTO_UNSEAL_ATTEMPTS_TOTAL;

/// The pause between attempts doubles from the first value to the second.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(3);

/// Tries the credential at once, then all configured methods in the background until the node is
/// unsealed or an operator seals it.
pub(super) fn start(config: &UnsealConfig, assembly: &Arc<Assembly>, stop: &CancellationToken) {
    if !assembly.unsealer.awaits_auto_unseal()
        || (config.credential.is_none() && !config.from_peers)
    {
        return;
    }
    if let Some(name) = &config.credential {
        // Before the client port opens, so that no caller finds the node sealed. The loop reports a
        // failure.
        let _ = with_credential(assembly, name);
    }
    let (config, stop) = (config.clone(), stop.clone());
    assembly.spawn_job("auto-unseal", Schedule::OnEvent, move |assembly| {
        stop.clone().run_until_cancelled_owned(retry(config.clone(), assembly)).map(drop)
    });
}

/// Asks each data node once for the staged root key. Returns it and the node that sent it.
pub(super) async fn request_staged(assembly: &Assembly) -> anyhow::Result<(OpenKey, NodeId)> {
    request::from_any_peer(assembly, Wanted::Staged).await
}

async fn retry(config: UnsealConfig, assembly: Arc<Assembly>) {
    let mut pause = RETRY_MIN;
    while assembly.unsealer.awaits_auto_unseal() {
        let mut problems = Vec::new();
        if let Some(name) = &config.credential {
            let Err(error) = with_credential(&assembly, name) else { return };
            problems.push(format!("unseal.credential: {error:#}"));
        }
        if config.from_peers {
            let Err(error) = with_ticket(&assembly, Enrollment::CURRENT).await else { return };
            if assembly.seal_files.has_staged()
                && with_ticket(&assembly, Enrollment::STAGED).await.is_ok()
            {
                return;
            }
            problems.push(format!("unseal.from-peers: {error:#}"));
        }
        assembly.unsealer.report_failed_attempt(problems.join("; "));
        sleep(pause).await;
        pause = RETRY_MAX.min(pause * 2);
    }
}

/// Tries the current file, then that of a staged root key, whose switch the node may have missed.
fn with_credential(assembly: &Arc<Assembly>, name: &str) -> anyhow::Result<()> {
    let attempt = |files| {
        let root = assembly.seal_files.root_key(files, name);
        finish(assembly, "credential", root.map(|root| (root, None)))
    };
    match attempt(Enrollment::CURRENT) {
        Err(_) if assembly.seal_files.has_staged() && attempt(Enrollment::STAGED).is_ok() => Ok(()),
        result => result,
    }
}

async fn with_ticket(assembly: &Arc<Assembly>, files: Enrollment) -> anyhow::Result<()> {
    let received = match assembly.seal_files.ticket(files) {
        Ok(ticket) => request::from_any_peer(assembly, Wanted::Current(&ticket)).await,
        Err(error) => Err(error),
    };
    finish(assembly, "peers", received.map(|(root, peer)| (root, Some(peer))))
}

/// Unseals with the root key that an attempt has obtained, and counts the attempt.
fn finish(
    assembly: &Arc<Assembly>,
    method: &'static str,
    obtained: anyhow::Result<(OpenKey, Option<NodeId>)>,
) -> anyhow::Result<()> {
    let result = obtained.and_then(|(root, peer)| {
        if assembly.unsealer.auto_open_with_root(root).context("cannot open the keyring")? {
            tracing::info!(method, peer = peer.map(NodeId::get), "the node has unsealed itself");
            tokio::spawn(audit::record_auto_unseal(Arc::clone(assembly), method, peer));
        }
        Ok(())
    });
    let outcome = if result.is_ok() { "ok" } else { "failed" };
    counter!(AUTO_UNSEAL_ATTEMPTS_TOTAL, "method" => method, "outcome" => outcome).increment(1);
    result
}
