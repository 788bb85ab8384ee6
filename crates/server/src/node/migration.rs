//! A node whose cluster version is below those that this release serves.
//!
//! Such a node runs Raft and can be unsealed, but serves no callers and runs no jobs. It does not
//! exit, because it may only be catching up. An operator migrates the cluster through the admin
//! socket, in one log entry, so that all nodes get the same state.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, sleep_until, timeout};
use tonic::Status;
use twinkeep_audit::call::Decision;
use twinkeep_core::audit::Retention;
use twinkeep_core::record::ClusterVersion;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::error::reason::Coded as _;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::local::v1::{MigrateClusterRequest, MigrateClusterResponse};
use twinkeep_state::upgrade::Preview;

use super::assembly::Assembly;
use super::local_audit::{LocalCall, internal};
use crate::admin::version::{Raise, SILENT_MAX};

/// How often a waiting node reads the cluster version.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node may be catching up before it asks for a migration.
const QUIET_MAX: Duration = Duration::from_secs(2);
/// How often a waiting leader looks for a node that would run the jobs.
const STEP_DOWN_INTERVAL: Duration = Duration::from_secs(3);
/// Longest wait for the migration to be committed and applied. It reads most records once.
const MIGRATION_MAX: Duration = Duration::from_secs(120);
/// Longest wait for the cluster's current state.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

/// Waits until the cluster needs no migration.
async fn until_migrated(assembly: &Assembly) {
    while assembly.needs_migration() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Logs the remedy if the cluster needs a migration, and waits for it.
pub(super) async fn ask_and_wait(assembly: &Assembly) {
    if timeout(QUIET_MAX, until_migrated(assembly)).await.is_err() {
        tracing::error!("{}", CallError::MigrationRequired);
        while timeout(STEP_DOWN_INTERVAL, until_migrated(assembly)).await.is_err() {
            leave_leadership_to_older_nodes(assembly).await;
        }
    }
}

/// The leader runs the cluster's backups and rotations. While nodes of an earlier release still
/// accept writes, one of them must therefore lead.
async fn leave_leadership_to_older_nodes(assembly: &Assembly) {
    let members = assembly.node().status().members;
    let voters = members.iter().filter(|member| member.is_voter);
    if voters.filter_map(|voter| voter.peer_status).any(|peer| {
        peer.ago <= SILENT_MAX
            && !peer.is_sealed
            && peer.cluster_version_max < ClusterVersion::NEWEST
    }) {
        assembly.node().step_down_for_unsealed("this node runs no jobs until a migration").await;
    }
}

/// Migrates the cluster for the local user `uid`, or only lists the changes. `started` is when this
/// node started to exchange messages with its peers.
pub(super) async fn migrate(
    assembly: Arc<Assembly>,
    started: tokio::time::Instant,
    uid: Option<u32>,
    request: MigrateClusterRequest,
) -> Result<MigrateClusterResponse, Status> {
    let retention = request.limit_audit_logs.map(Retention::chosen);
    let call = (!request.dry_run)
        .then(|| LocalCall::begin(&assembly, "RaiseClusterVersion", uid))
        .transpose()?;
    let preview = preview(&assembly).await;
    let Some(call) = call else { return preview };
    let mut details = Vec::new();
    let result = async {
        let preview = preview?;
        details.push(("from-version", preview.from.to_string()));
        details.push(("to-version", preview.to.to_string()));
        details.extend(request.limit_audit_logs.map(|is| ("limit-audit-logs", is.to_string())));
        // Until then, a silent member may be a node of an earlier release that is running.
        sleep_until(started + SILENT_MAX).await;
        let raise = Raise {
            control: &assembly.control,
            me: assembly.me.node,
            actor: &"admin-socket".parse().expect("a valid caller name"),
            to: None,
            retention,
            deadline: Instant::now() + MIGRATION_MAX,
        };
        let raised = raise.run().await.map_err(|error| status(error.into()))?;
        Ok(MigrateClusterResponse { from: raised.from.0, to: raised.to.0, ..preview })
    }
    .await;
    call.finish(Decision::Allow, details, result).await
}

/// Lists the changes. Refuses a raise that the API can do, because the socket bypasses approval
/// rules.
async fn preview(assembly: &Assembly) -> Result<MigrateClusterResponse, Status> {
    assembly.control.catch_up(Instant::now() + CATCH_UP_MAX).await.map_err(|error| {
        Status::unavailable(format!(
            "the migration needs a quorum ({error}); start the other nodes. If a zone is lost, \
             restarted nodes wait for it until `twinkeep recover override`; `twinkeep doctor` \
             names them"
        ))
    })?;
    let Preview { from, notes, needs_audit_retention } =
        Preview::of(&assembly.state.latest()).map_err(internal)?;
    if !from.needs_migration() && from < ClusterVersion::NEWEST {
        return Err(Status::failed_precondition(format!(
            "the cluster is at version {} and serves callers; run `twinkeep cluster \
             raise-version` without --socket",
            from.0
        )));
    }
    let (from, to) = (from.0, ClusterVersion::NEWEST.0);
    Ok(MigrateClusterResponse { from, to, notes, needs_audit_retention })
}

fn status(error: CallError) -> Status {
    Status::new(error.code(), format!("{:#}", anyhow::Error::new(error)))
}
