//! GenerateAndExportDataKey, ExportDataKey.

use twinkeep_core::key::Algorithm;
use twinkeep_crypto::export::Recipient;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::field::ContextFields;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::encrypt::{Sealed, require_ciphertext};
use super::sizes::check_ciphertext;
use super::{Crypto, Target};

impl Handle<op::GenerateAndExportDataKey> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::GenerateAndExportDataKeyRequest,
    ) -> Result<v1::GenerateAndExportDataKeyResponse, CallError> {
        let context =
            field::context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        let recipient = recipient(call, &request.public_key_der, request.wrapping_algorithm)?;
        let (key, ready) = self
            .data_key(call, Target::primary(&request.key_id), request.length_bytes, &context)
            .await?;
        Ok(v1::GenerateAndExportDataKeyResponse {
            exported_data_key: recipient.encrypt(&key.plaintext)?.into(),
            ciphertext: key.ciphertext.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Handle<op::ExportDataKey> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ExportDataKeyRequest,
    ) -> Result<v1::ExportDataKeyResponse, CallError> {
        require_ciphertext(&request.ciphertext)?;
        check_ciphertext(&request.ciphertext)?;
        let context =
            field::context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        let recipient = recipient(call, &request.public_key_der, request.wrapping_algorithm)?;
        let sealed = Sealed {
            field: "key_id",
            key_id: &request.key_id,
            version_id: "",
            version: 0,
            derivation_context: &[],
            ciphertext: &request.ciphertext,
            algorithm: Algorithm::SymmetricDefault.to_wire(),
        };
        let (plaintext, ready) = self.open(call, sealed, &context).await?;
        Ok(v1::ExportDataKeyResponse {
            exported_data_key: recipient.encrypt(&plaintext)?.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

/// Parses the recipient's key, and names it in the audit record.
fn recipient(call: &AdmittedCall, der: &[u8], algorithm: i32) -> Result<Recipient, CallError> {
    let algorithm =
        Algorithm::optional("wrapping_algorithm", algorithm)?.unwrap_or(Algorithm::RsaOaepSha256);
    let recipient = Recipient::new(der, algorithm)?;
    call.audit_record().annotate(|fields| fields.detail("recipient", recipient.fingerprint()));
    Ok(recipient)
}
