//! GenerateDataKey, with and without the plaintext.

use bytes::Bytes;
use twinkeep_core::key::KeyUsage;
use twinkeep_crypto::{DataKey, generate_data_key, random};
use twinkeep_envelope::Context;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::{DATA_KEY_BYTES_DEFAULT, DATA_KEY_BYTES_MAX, Work, check};
use twinkeep_pipeline::parse::field::ContextFields;
use twinkeep_pipeline::parse::{checksum, field};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Crypto, KeyRequest, PreparedKey, Target, Version};

impl Handle<op::GenerateDataKey> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::GenerateDataKeyRequest,
    ) -> Result<v1::GenerateDataKeyResponse, CallError> {
        let context =
            field::context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        let verified = checksum::verify("aad", &request.aad, request.aad_crc32c)?;
        let target = Target::new(&request.key_id, request.key_version, &request.derivation_context);
        let (key, ready) = self.data_key(call, target, request.length_bytes, &context).await?;
        Ok(v1::GenerateDataKeyResponse {
            plaintext_crc32c: checksum::of(&key.plaintext),
            plaintext: Bytes::from_owner(key.plaintext),
            ciphertext_crc32c: checksum::of(&key.ciphertext),
            ciphertext: key.ciphertext.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            key_version: ready.version.number.get(),
            verified_aad_crc32c: verified,
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Handle<op::GenerateDataKeyWithoutPlaintext> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::GenerateDataKeyWithoutPlaintextRequest,
    ) -> Result<v1::GenerateDataKeyWithoutPlaintextResponse, CallError> {
        let context =
            field::context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        let verified = checksum::verify("aad", &request.aad, request.aad_crc32c)?;
        let target = Target::new(&request.key_id, request.key_version, &request.derivation_context);
        let (key, ready) = self.data_key(call, target, request.length_bytes, &context).await?;
        Ok(v1::GenerateDataKeyWithoutPlaintextResponse {
            ciphertext_crc32c: checksum::of(&key.ciphertext),
            ciphertext: key.ciphertext.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            key_version: ready.version.number.get(),
            verified_aad_crc32c: verified,
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Crypto {
    pub(super) async fn data_key(
        &self,
        call: &AdmittedCall,
        target: Target<'_>,
        length_bytes: u32,
        context: &Context<'_>,
    ) -> Result<(DataKey, PreparedKey<'_>), CallError> {
        let len = match usize::try_from(length_bytes).unwrap_or(usize::MAX) {
            0 => DATA_KEY_BYTES_DEFAULT,
            len => len,
        };
        check("length_bytes", len, DATA_KEY_BYTES_MAX, "derive longer keys from a shorter one")?;
        let key = call.on_key_with(field::key("key_id", target.key_id)?, context, false)?;
        let key_request = KeyRequest {
            usage: KeyUsage::EncryptDecrypt,
            version: Version::for_output(target.version),
            algorithm: 0,
            work: Work::Light,
        };
        let ready = self.ready(&key, key_request).await?;
        let ready = ready.select(KeyUsage::EncryptDecrypt, target.derivation_context)?;
        // As in Vault, an RSA transit key encrypts data keys too.
        if ready.transit.is_some() && key.resource().spec.is_asymmetric() {
            let (plaintext, handle) = (random::bytes(len)?, ready.handle());
            let ciphertext = ready
                .backend
                .encrypt(ready.call, handle, ready.algorithm, &plaintext, context)
                .await?;
            return Ok((DataKey { plaintext, ciphertext }, ready));
        }
        let data_key =
            generate_data_key(&**ready.backend, ready.call, ready.handle(), len, context).await?;
        self.count(&ready)?;
        Ok((data_key, ready))
    }
}
