//! A node without HSMs. Hardware instances are tested with real ones, in `tests/tests/hsm`.

use std::sync::Arc;

use twinkeep_api::CallError;
use twinkeep_api::ports::Hsms;
use twinkeep_core::hsm::{Access, Findings};
use twinkeep_core::record::{InstanceRecord, SealRecord, SealedRecord};
use twinkeep_crypto::Call;
use twinkeep_crypto::hsm::{EndpointStatus, Hsm};
use twinkeep_envelope::SecretBytes;

pub(super) struct NoHsms;

fn none<T>() -> Result<T, CallError> {
    Err(CallError::NotConnected("there is none".to_owned()))
}

#[async_trait::async_trait]
impl Hsms for NoHsms {
    fn of(&self, _: &InstanceRecord) -> Result<Arc<dyn Hsm>, CallError> {
        none()
    }

    fn endpoints(&self, _: &InstanceRecord) -> Vec<EndpointStatus> {
        Vec::new()
    }

    async fn survey(
        &self,
        _: Call,
        _: &InstanceRecord,
        _: &Access,
        _: SecretBytes,
    ) -> Result<(Findings, SealedRecord), CallError> {
        none()
    }

    async fn new_seal(&self) -> Result<(SealRecord, SealedRecord), CallError> {
        none()
    }
}
