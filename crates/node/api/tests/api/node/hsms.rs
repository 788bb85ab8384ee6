//! A node without HSMs. Hardware instances are tested with real ones, in `tests/tests/hsm`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use twinkeep_core::hsm::{Access, Findings};
use twinkeep_core::record::{InstanceRecord, SealRecord, SealedRecord};
use twinkeep_crypto::Call;
use twinkeep_crypto::hsm::{EndpointStatus, Hsm};
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::CallError;
use twinkeep_pipeline::ports::Hsms;

#[derive(Default)]
pub(crate) struct NoHsms {
    was_asked: AtomicBool,
}

impl NoHsms {
    pub(crate) fn was_asked(&self) -> bool {
        self.was_asked.load(Ordering::SeqCst)
    }

    fn none<T>(&self) -> Result<T, CallError> {
        self.was_asked.store(true, Ordering::SeqCst);
        Err(CallError::NotConnected("there is none".to_owned()))
    }
}

#[async_trait::async_trait]
impl Hsms for NoHsms {
    fn configured(&self) -> Vec<String> {
        Vec::new()
    }

    fn seal_login(&self) -> Option<(&str, &str)> {
        Some(("hsm-seal", "kmsuser"))
    }

    fn serving(&self) -> Vec<twinkeep_core::id::InstanceId> {
        Vec::new()
    }

    fn of(&self, _: &InstanceRecord) -> Result<Arc<dyn Hsm>, CallError> {
        self.none()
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
        self.none()
    }

    async fn new_seal(&self) -> Result<(SealRecord, SealedRecord), CallError> {
        self.none()
    }
}
