//! SetHsmSeal.

use twinkeep_core::hsm::Change;
use twinkeep_core::id::InstanceId;
use twinkeep_core::record::{ClusterVersion, SealKind};
use twinkeep_proto::v1;

use super::Hardware;
use crate::authorize::{Attempt, Entered, Handle};
use crate::convert;
use crate::error::CallError;
use crate::operation as op;

impl Handle<op::SetHsmSeal> for Hardware {
    async fn handle(
        &self,
        call: &Entered<op::SetHsmSeal>,
        request: &v1::SetHsmSealRequest,
    ) -> Result<v1::SetHsmSealResponse, CallError> {
        call.on_cluster()?;
        self.changes.still_allowed(call).await?;
        let cluster = self.changes.cluster_from(ClusterVersion::HARDWARE)?;
        let mut seal = None;
        if !request.remove {
            call.draft().asker().announce(&self.ports, InstanceId::CLUSTER, Attempt::Seal).await?;
            seal = Some(self.ports.backends.hardware.new_seal().await?);
        }
        let object_id = match seal.as_ref().map(|(seal, _)| &seal.kind) {
            Some(SealKind::Hsm(locked)) => locked.key.to_string(),
            _ => String::new(),
        };
        let change = Change::SetSeal { seal, expected: cluster.revision };
        let (_, reached) = self.changes.propose(call, None, change.into()).await?.applied()?;
        Ok(v1::SetHsmSealResponse {
            object_id,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}
