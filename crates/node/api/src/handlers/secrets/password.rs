//! GetRandomPassword.

use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Secrets;
use crate::maintenance::secrets::password::generate;

impl Handle<op::GetRandomPassword> for Secrets {
    async fn handle(
        &self,
        _: &AdmittedCall,
        request: &v1::GetRandomPasswordRequest,
    ) -> Result<v1::GetRandomPasswordResponse, CallError> {
        Ok(v1::GetRandomPasswordResponse { password: generate(request).await?, state_index: 0 })
    }
}
