//! ListHsmOrphans and DestroyHsmOrphan.

use twinkeep_core::id::KeyVersionId;
use twinkeep_crypto::Call;
use twinkeep_crypto::hsm::Object;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Hardware, on_hardware};
use crate::maintenance::objects::ObjectFactory;
use crate::maintenance::orphans::orphans;

const LISTED_MAX: usize = 1000;

impl Handle<op::ListHsmOrphans> for Hardware {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListHsmOrphansRequest,
    ) -> Result<v1::ListHsmOrphansResponse, CallError> {
        let instance = on_hardware(call, &request.instance_id)?;
        let all = orphans(&self.ports, instance.resource(), Call::until(call.deadline())).await?;
        let shown = |object: &Object| v1::HsmOrphan {
            object_id: object.id.to_string(),
            key_id: object.key.to_string(),
        };
        let orphans = all.iter().take(LISTED_MAX).map(shown).collect();
        Ok(v1::ListHsmOrphansResponse { orphans, total: all.len() as u64, state_index: 0 })
    }
}

impl Handle<op::DestroyHsmOrphan> for Hardware {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DestroyHsmOrphanRequest,
    ) -> Result<v1::DestroyHsmOrphanResponse, CallError> {
        let id: KeyVersionId = field::parse("object_id", &request.object_id)?;
        let instance = on_hardware(call, &request.instance_id)?;
        let factory = ObjectFactory::for_caller(&self.ports, &instance).await?;
        let objects =
            orphans(&self.ports, instance.resource(), Call::until(call.deadline())).await?;
        let missing = || CallError::NotFound { what: "orphan", id: id.to_string() };
        let orphan = objects.into_iter().find(|object| object.id == id).ok_or_else(missing)?;
        self.changes.require_approval(call, None).await?;
        factory.discard(orphan).await?;
        self.changes.discard_approval(call).await;
        Ok(v1::DestroyHsmOrphanResponse { state_index: 0 })
    }
}
