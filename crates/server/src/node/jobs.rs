//! The jobs that maintain the node itself: its certificates, addresses and health status.

use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use twinkeep_api::Operations;
use twinkeep_audit::Log;
use twinkeep_core::health::NodeReadiness;
use twinkeep_gateway::Readiness;
use twinkeep_grpc::health::{self, Condition};
use twinkeep_jobs::Schedule::{OnEvent, Periodic};
use twinkeep_pki::Credential;
use twinkeep_raft::Freshness;

use super::assembly::Assembly;
use super::renewal::Renewal;
use super::{addresses, fence};
use crate::config::Config;
use crate::identity::DataDir;

/// How often the health status is updated.
const HEALTH_INTERVAL: Duration = Duration::from_millis(200);

/// Starts the jobs of data nodes and witnesses.
pub(super) fn start_on_every_node(config: &Config, data: &DataDir, assembly: &Arc<Assembly>) {
    let renewal = renewal(config, data);
    assembly.spawn_job("node-certificate", Periodic, move |node| renewal(node).run_for_node());
    assembly.spawn_job("node-certificate-reload", OnEvent, |node| {
        reload_on_hangup(Arc::clone(&node), "node", Arc::clone(&node.credential))
    });
    let (config, data) = (config.node.clone(), data.clone());
    assembly.spawn_job("addresses", Periodic, move |node| {
        addresses::follow(config.clone(), data.clone(), node)
    });
    assembly.spawn_job("fence", Periodic, fence::fence_excluded_nodes);
}

/// Starts renewing and reloading the certificate that callers see.
pub(super) fn start_for_endpoint(
    config: &Config,
    data: &DataDir,
    assembly: &Arc<Assembly>,
    endpoint: &Arc<Credential>,
) {
    let (renewal, renewed) = (renewal(config, data), Arc::clone(endpoint));
    assembly.spawn_job("endpoint-certificate", Periodic, move |node| {
        renewal(node).run_for_endpoint(Arc::clone(&renewed))
    });
    let reloaded = Arc::clone(endpoint);
    assembly.spawn_job("endpoint-certificate-reload", OnEvent, move |node| {
        reload_on_hangup(node, "endpoint", Arc::clone(&reloaded))
    });
}

fn renewal(config: &Config, data: &DataDir) -> impl Fn(Arc<Assembly>) -> Renewal + use<> {
    let (config, data) = (config.clone(), data.clone());
    move |assembly| Renewal { config: config.clone(), data: data.clone(), assembly }
}

/// Reports the node's health to load balancers and clients. Reports it as down once shutdown
/// starts.
pub(super) async fn report_health(
    (assembly, audit, operations): (Arc<Assembly>, Arc<Log>, Arc<Operations>),
    leaving: CancellationToken,
    reporter: tonic_health::server::HealthReporter,
    readiness: Readiness,
) {
    let (mut reported, mut reported_fresh) = (None, None);
    while !leaving.is_cancelled() {
        let node = assembly.node();
        let own = NodeReadiness {
            is_sealed: assembly.unsealer.is_sealed(),
            is_unconfirmed: !node.is_disk_confirmed() || awaits_first_lease(node),
            needs_migration: assembly.needs_migration(),
            is_audit_blocked: audit.status().outage.is_some(),
            is_disk_hung: node.is_disk_hung(),
        };
        let condition = match own {
            NodeReadiness { is_audit_blocked: true, .. } => Condition::Down,
            NodeReadiness { is_sealed: true, .. } => Condition::Sealed,
            NodeReadiness { needs_migration: true, .. } => Condition::Unmigrated,
            NodeReadiness { is_unconfirmed: true, .. } => Condition::Unconfirmed,
            _ => Condition::Serving,
        };
        if reported != Some(condition) {
            health::report(&reporter, condition).await;
            operations.set_serving(condition == Condition::Serving);
            reported = Some(condition);
        }
        readiness.set(own.is_ready());
        let is_fresh = condition == Condition::Serving && node.freshness() == Freshness::Fresh;
        if reported_fresh.replace(is_fresh) != Some(is_fresh) {
            health::report_fresh(&reporter, is_fresh).await;
        }
        leaving.run_until_cancelled(sleep(HEALTH_INTERVAL)).await;
    }
    readiness.set(false);
    operations.set_serving(false);
    health::report(&reporter, Condition::Down).await;
    health::report_fresh(&reporter, false).await;
}

/// Tells whether a node uses no key at all, as after a clean stop or a reboot.
fn awaits_first_lease(node: &twinkeep_raft::Node) -> bool {
    node.freshness() == (Freshness::Stale { age: None }) && node.keep_serving_left().is_zero()
}

/// Reloads a certificate on SIGHUP.
async fn reload_on_hangup(
    assembly: Arc<Assembly>,
    what: &'static str,
    credential: Arc<Credential>,
) {
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return };
    while hangup.recv().await.is_some() {
        match credential.reload(assembly.clock.unix_ms() / 1000) {
            Ok(_) => tracing::info!(what, "the certificate was reloaded"),
            Err(error) => {
                let error = format!("{:#}", anyhow::Error::from(error));
                tracing::error!(what, error, "the old certificate stays in use");
            }
        }
        if Arc::ptr_eq(&credential, &assembly.credential) {
            assembly.node().redial();
        }
    }
}
