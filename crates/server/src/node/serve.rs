//! Runs an assembled node (Raft, and the API on data nodes) until shutdown or a fatal error.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::future::OptionFuture;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use twinkeep_envelope::OpenKey;

use super::assembly::Assembly;
use super::data_node::serve_callers;
use super::verification::{Verification, remember};
use super::{damage, deleted_files, jobs, local_service, migration};
use crate::admin::unseal::SealCause;
use crate::config::{Config, Role};
use crate::identity::DataDir;
use crate::ports::diagnosis::report_machine_stats;
use crate::telemetry::{Disk, Scrape};
use crate::{incarnations, metrics};

/// Timeout for the leadership transfer. No node accepts leadership while the whole cluster is being
/// stopped.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a removed node keeps voting: the other nodes may need its vote to commit the membership
/// change that removes it.
const REMOVAL_GRACE: Duration = Duration::from_secs(3);
/// How often the node checks that its data folder still exists.
const FOLDER_INTERVAL: Duration = Duration::from_millis(500);
/// How often the node checks whether it was removed.
const REMOVAL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs an assembled node until shutdown.
pub(crate) async fn serve(
    config: &Config,
    data: &DataDir,
    assembly: Assembly,
    root: Option<OpenKey>,
    scrape: &Scrape,
) -> anyhow::Result<()> {
    let assembly = Arc::new(assembly);
    metrics::register_node_sampler(scrape, &assembly, config.node.role);
    assembly.run();
    local_service::open(data, &assembly, config.node.role)?;
    jobs::start_on_every_node(config, data, &assembly);
    let node = assembly.node().clone();
    let stop = Shutdown::default();
    let work = async {
        let serve = async {
            if config.node.role == Role::Data {
                return serve_callers(config, data, &assembly, root, scrape, &stop).await;
            }
            // A witness has no callers.
            migration::ask_and_wait(&assembly).await;
            scrape.readiness.set(true);
            std::future::pending().await
        };
        let disk = Disk(config.node.data_dir.clone());
        tokio::select! {
            biased;
            served = serve => served,
            never = report_machine_stats(&node, &assembly.log, &disk, &assembly.credential) => {
                never
            }
        }
    };
    tokio::pin!(work);
    let verifying = assembly.unverified.clone().map(Verification::finish);
    tokio::select! {
        () = assembly.peer_port_closed.cancelled() => bail!("the peer port has closed; see above"),
        () = assembly.fenced.cancelled() => {
            assembly.unsealer.seal(SealCause::Removed);
            assembly.unsealer.save_or_report();
            node.shutdown().await;
            incarnations::check(data, None)?;
            bail!("this node was excluded by a recovery");
        }
        damage = damage::detected(&assembly.state, &assembly.snapshots) => {
            return Err(remember(data, damage));
        }
        Some(Err(damage)) = OptionFuture::from(verifying) => return Err(remember(data, damage)),
        fatal = node.fatal() => {
            let error = damage::fatal_error(&fatal, &assembly.state);
            return Err(if assembly.state.damage().is_some() {
                remember(data, error)
            } else {
                error
            });
        }
        () = data_dir_missing(data) => return Err(data_dir_gone(config)),
        error = deleted_files::detected(&assembly) => {
            return Err(if data.has_identity() { error } else { data_dir_gone(config) });
        }
        ended = &mut work => return ended.context("the endpoint has closed"),
        () = assembly.host.shutdown_signal() => {
            tracing::info!("shutting down; transferring leadership");
        }
        () = removed(&assembly) => tracing::info!("this node was removed; finishing its calls"),
    }
    // Report unhealthy first, so that callers move to other nodes while this node still serves
    // them.
    stop.leaving.cancel();
    node.prepare_successor().await;
    assembly.control.stop();
    let has_peers = node.status().members.len() > 1;
    let timeout = if has_peers { TRANSFER_TIMEOUT } else { Duration::ZERO };
    if let Err(error) = node.drain(Instant::now() + timeout).await
        && has_peers
    {
        tracing::warn!(%error, "the leadership transfer failed");
    }
    stop.ending.cancel();
    if config.node.role == Role::Data {
        work.await?;
    }
    let is_removed = is_removed(&assembly);
    if !is_removed {
        deleted_files::before_sealing(&assembly).await;
    }
    assembly.unsealer.seal(if is_removed { SealCause::Removed } else { SealCause::Shutdown });
    if is_removed {
        assembly.unsealer.save_or_report();
        sleep(REMOVAL_GRACE).await;
    } else if config.node.role == Role::Data && !node.return_lease().await {
        tracing::info!(
            "no leader took the freshness lease back; revocations wait out the grace period"
        );
    }
    let files = deleted_files::before_exit(&assembly).await;
    node.shutdown().await;
    ensure!(
        !is_removed,
        "this node was removed from the cluster and cannot serve requests; {}: wipe {}",
        data_exposure(config.node.role),
        config.node.data_dir.display()
    );
    files
}

/// The two phases of a graceful shutdown.
#[derive(Default)]
pub(super) struct Shutdown {
    /// The node transfers leadership and reports itself unhealthy, but still serves calls.
    pub(super) leaving: CancellationToken,
    /// The node accepts no new calls and finishes the calls in flight.
    pub(super) ending: CancellationToken,
}

/// Explains why a removed node's disk must be wiped.
fn data_exposure(role: Role) -> &'static str {
    match role {
        Role::Data => "it had access to plaintext keys",
        Role::Witness => "it stores the log, in which keys are encrypted",
    }
}

pub(super) fn is_removed(assembly: &Assembly) -> bool {
    assembly.removed.is_cancelled() || assembly.node().roster().is_removed(assembly.me.node.get())
}

/// Waits until the data folder disappears. Writes to files that are already open would still
/// succeed, and then be lost.
async fn data_dir_missing(data: &DataDir) {
    while data.has_identity() {
        sleep(FOLDER_INTERVAL).await;
    }
}

fn data_dir_gone(config: &Config) -> anyhow::Error {
    anyhow::anyhow!(
        "the data folder {} is gone, so new writes would be lost when the process exits: restore \
         the folder, or replace the node",
        config.node.data_dir.display()
    )
}

/// Waits until the log or a peer reports that this node was removed.
async fn removed(assembly: &Assembly) {
    while !is_removed(assembly) {
        // Wake at once on a peer's report: this node's state is then stale, and it must stop
        // serving immediately.
        assembly.removed.run_until_cancelled(sleep(REMOVAL_INTERVAL)).await;
    }
}
