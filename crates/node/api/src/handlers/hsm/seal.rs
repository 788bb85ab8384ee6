//! SetHsmSeal.

use twinkeep_core::hsm::HsmChange;
use twinkeep_core::id::InstanceId;
use twinkeep_core::record::{Record as _, SealKind, SealRecord};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::{AdmittedCall, Attempt, Handle, operation as op};
use twinkeep_proto::v1;

use super::Hardware;
use crate::handlers::convert;

impl Handle<op::SetHsmSeal> for Hardware {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::SetHsmSealRequest,
    ) -> Result<v1::SetHsmSealResponse, CallError> {
        call.on_cluster()?;
        self.changes.still_allowed(call).await?;
        let cluster = self.changes.cluster()?;
        let planned = HsmChange::SetSeal { seal: None, expected: cluster.revision }.into();
        self.changes.require_approval(call, Some(&planned)).await?;
        let mut seal = None;
        if !request.remove {
            call.audit_record()
                .actor()
                .announce(&self.ports, InstanceId::CLUSTER, Attempt::Seal)
                .await?;
            seal = Some(self.ports.backends.hardware.new_seal().await?);
        }
        let object_id = seal.as_ref().and_then(|(seal, _)| object(seal)).unwrap_or_default();
        if seal.is_some() {
            // Should the change below fail, nothing else names it.
            tracing::info!(object = object_id, "a key for the seal was created");
        }
        let former = SealRecord::all(&*self.ports.control.view())?;
        let change = HsmChange::SetSeal { seal, expected: cluster.revision };
        let (_, reached) = self.changes.propose(call, None, change.into()).await?.applied()?;
        Ok(v1::SetHsmSealResponse {
            object_id,
            former_object_id: former.iter().find_map(object).unwrap_or_default(),
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

fn object(seal: &SealRecord) -> Option<String> {
    match &seal.kind {
        SealKind::Hsm(locked) => Some(locked.key.to_string()),
        SealKind::Passphrase { .. } | SealKind::Shamir { .. } => None,
    }
}
