//! The operator's override for a lost quorum, on the admin socket (ADR 121).

use std::sync::Arc;
use std::time::Duration;

use tonic::Status;
use twinkeep_audit::call::Decision;
use twinkeep_core::freshness::WhenStale;
use twinkeep_proto::local::v1::{KeepServingRequest, KeepServingResponse};
use twinkeep_raft::{Freshness, Node};

use super::assembly::Assembly;
use super::local_audit::LocalCall;

/// Starts, renews or ends the override. It starts only once its audit record is on disk.
pub(super) async fn keep_serving(
    assembly: Arc<Assembly>,
    uid: Option<u32>,
    KeepServingRequest { seconds }: KeepServingRequest,
) -> Result<KeepServingResponse, Status> {
    if seconds > WhenStale::GRACE_SECONDS_MAX {
        return Err(Status::invalid_argument("give at most one day, and repeat the command later"));
    }
    let (node, call) = (assembly.node(), LocalCall::begin(&assembly, "KeepServing", uid)?);
    let state_age_ms = match node.freshness() {
        Freshness::Fresh => Some(0),
        Freshness::Stale { age } => age.and_then(|age| age.as_millis().try_into().ok()),
    };
    let lost = if seconds == 0 { Ok(Vec::new()) } else { lost_voters(node).await };
    let mut details = vec![("seconds", seconds.to_string())];
    details.extend(lost.iter().flatten().map(|node| ("lost-node", node.to_string())));
    let decision = if lost.is_ok() { Decision::Allow } else { Decision::Deny };
    let lost_node_ids = call.finish(decision, details, lost).await?;
    node.keep_serving(Duration::from_secs(seconds.into()));
    tracing::warn!(seconds, ?lost_node_ids, "an operator has set how long this node keeps serving");
    Ok(KeepServingResponse { lost_node_ids, state_age_ms })
}

async fn lost_voters(node: &Node) -> Result<Vec<u64>, Status> {
    // Ask the voters first: a node that they refuse must not be told to override their check.
    let lost = node.lost_voters().await;
    let lost = lost.map_err(|error| Status::failed_precondition(error.to_string()))?;
    if !node.is_disk_confirmed() {
        return Err(Status::failed_precondition(
            "no peer has confirmed this node's disk since it started; run `twinkeep recover \
             override` on this socket first",
        ));
    }
    Ok(lost)
}
