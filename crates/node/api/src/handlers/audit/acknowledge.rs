//! AcknowledgeLostNode (ADR 69).

use twinkeep_audit::signed;
use twinkeep_core::access::Resource;
use twinkeep_core::id::{DestinationId, InstanceId, NodeId};
use twinkeep_core::record::{NodeRecord, Record as _, RestoreRecord};
use twinkeep_core::topology::Standing;
use twinkeep_delivery::{Acknowledgement, LostNode};
use twinkeep_pipeline::error::{CallError, CustodyError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::AuditLog;
use super::delivery::required_scope;

impl Handle<op::AcknowledgeLostNode> for AuditLog {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::AcknowledgeLostNodeRequest,
    ) -> Result<v1::AcknowledgeLostNodeResponse, CallError> {
        let scope = authorized_scope(call, request)?;
        let node = NodeId::new(request.node_id)
            .map_err(|_| Invalid::Missing { field: "node_id", hint: "give the lost node's id" })?;
        let destination: DestinationId = field::parse("destination_id", &request.destination_id)?;
        check_hex("restore_id", &request.restore_id, 32)?;
        check_manifest(request)?;
        check_unverified(&request.unverified)?;
        let reason = field::reason(&request.reason)?.to_owned();

        // Neither a revoked caller nor an outdated list of members may produce a signature.
        self.changes.control().catch_up(call.deadline()).await?;
        self.changes.still_allowed(call).await?;
        let cluster = self.changes.cluster()?;
        self.check_lost(node, &request.restore_id)?;
        self.changes.require_approval(call, None).await?;
        self.changes.spend_approval(call).await?;

        let lost = LostNode {
            scope: if scope == InstanceId::CLUSTER {
                cluster.id.to_string()
            } else {
                scope.to_string()
            },
            destination: destination.to_string(),
            restore: Some(request.restore_id.clone()).filter(|id| !id.is_empty()),
            node: node.get(),
            last_number: request.last_number,
            last_sha256: request.last_sha256.clone(),
            last_end_unix_ms: request.last_end_unix_ms,
            unverified: request.unverified.clone(),
        };
        let (by, at_unix_ms) = (call.caller().to_string(), self.ports.clock.unix_ms());
        let acknowledgement = Acknowledgement { lost, by, at_unix_ms, reason };
        let document =
            signed::sign(&acknowledgement, &*self.ports.custody).ok_or(CustodyError::Sealed)?;
        Ok(v1::AcknowledgeLostNodeResponse { document: document.into(), state_index: 0 })
    }
}

impl AuditLog {
    /// Refuses a member. In the trail of another restore, the same id names another node.
    fn check_lost(&self, node: NodeId, restore_id: &str) -> Result<(), CallError> {
        let view = self.ports.control.view();
        let current = RestoreRecord::load(&*view, &())?.map(|record| record.id_hex());
        let is_member = NodeRecord::load(&*view, &node)?
            .is_some_and(|record| record.standing != Standing::Removed);
        if is_member && current.unwrap_or_default() == restore_id {
            return Err(CallError::NodeNotLost(node));
        }
        Ok(())
    }
}

/// Authorizes the call on its scope. The trail of an instance that a restore lost belongs to the
/// cluster's admins and operators.
fn authorized_scope(
    call: &AdmittedCall,
    request: &v1::AcknowledgeLostNodeRequest,
) -> Result<InstanceId, CallError> {
    if let Ok(id) = request.instance_id.parse::<InstanceId>()
        && !request.whole_cluster
        && call.records().instance(id)?.is_none()
        && call.sees(Resource::Cluster)
    {
        return call.on_cluster().map(|_| id);
    }
    required_scope(call, &request.instance_id, request.whole_cluster)
}

fn check_manifest(request: &v1::AcknowledgeLostNodeRequest) -> Result<(), Invalid> {
    check_hex("last_sha256", &request.last_sha256, 64)?;
    let has_none = request.last_number == 0;
    if has_none != request.last_sha256.is_empty() || has_none != (request.last_end_unix_ms == 0) {
        let problem = "give it with last_sha256 and last_end_unix_ms, or none of the three for a \
                       node without manifests";
        return Err(Invalid::Text { field: "last_number", problem: problem.to_owned() });
    }
    Ok(())
}

fn check_unverified(hashes: &[String]) -> Result<(), Invalid> {
    let (field, most) = ("unverified", LostNode::UNVERIFIED_MAX);
    if hashes.len() > most || hashes.iter().any(String::is_empty) {
        let problem = format!("give at most {most} hashes, none of them empty");
        return Err(Invalid::Text { field, problem });
    }
    hashes.iter().try_for_each(|hash| check_hex(field, hash, 64))
}

/// Checks that a field is empty or has this many hex digits.
fn check_hex(field: &'static str, text: &str, digits: usize) -> Result<(), Invalid> {
    let is_hex = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if text.is_empty() || (is_hex && text.len() == digits) {
        return Ok(());
    }
    Err(Invalid::Text { field, problem: format!("give {digits} lower-case hex digits, or none") })
}
