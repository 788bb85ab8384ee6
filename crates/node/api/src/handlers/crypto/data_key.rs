//! GenerateDataKey, with and without the plaintext.

use bytes::Bytes;
use twinkeep_core::key::KeyUsage;
use twinkeep_crypto::{DataKey, generate_data_key, random};
use twinkeep_envelope::Context;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::{DATA_KEY_BYTES_DEFAULT, DATA_KEY_BYTES_MAX, check};
use twinkeep_pipeline::parse::field::ContextFields;
use twinkeep_pipeline::parse::{checksum, field};
use twinkeep_pipeline::{AdmittedCall, EncryptMode, operation as op};
use twinkeep_proto::v1;

use super::single_key::{KeyName, Operands, SingleKey};
use super::{AuthorizedKey, Crypto, KeyRequest, PreparedKey, Target};

impl SingleKey for op::GenerateDataKey {
    fn validate(request: &v1::GenerateDataKeyRequest) -> Result<Context<'_>, CallError> {
        let context =
            field::context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        checksum::verify("aad", &request.aad, request.aad_crc32c)?;
        length(request.length_bytes)?;
        Ok(context)
    }

    fn key_name(request: &v1::GenerateDataKeyRequest) -> KeyName<'_> {
        KeyName::new(&request.key_id, &request.derivation_context)
    }

    fn key_request<'a>(
        request: &'a v1::GenerateDataKeyRequest,
        _: &AuthorizedKey<'_>,
    ) -> Result<KeyRequest<'a>, CallError> {
        Ok(KeyRequest::for_encryption(request.key_version, 0))
    }

    async fn compute(
        request: &v1::GenerateDataKeyRequest,
        operands: Operands<'_>,
    ) -> Result<v1::GenerateDataKeyResponse, CallError> {
        let ready = operands.ready;
        let key = generate(operands, length(request.length_bytes)?).await?;
        Ok(v1::GenerateDataKeyResponse {
            plaintext_crc32c: checksum::of(&key.plaintext),
            plaintext: Bytes::from_owner(key.plaintext),
            ciphertext_crc32c: checksum::of(&key.ciphertext),
            ciphertext: key.ciphertext.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            key_version: ready.version.number.get(),
            verified_aad_crc32c: request.aad_crc32c.is_some(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl SingleKey for op::GenerateDataKeyWithoutPlaintext {
    fn validate(
        request: &v1::GenerateDataKeyWithoutPlaintextRequest,
    ) -> Result<Context<'_>, CallError> {
        let context =
            field::context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        checksum::verify("aad", &request.aad, request.aad_crc32c)?;
        length(request.length_bytes)?;
        Ok(context)
    }

    fn key_name(request: &v1::GenerateDataKeyWithoutPlaintextRequest) -> KeyName<'_> {
        KeyName::new(&request.key_id, &request.derivation_context)
    }

    fn key_request<'a>(
        request: &'a v1::GenerateDataKeyWithoutPlaintextRequest,
        _: &AuthorizedKey<'_>,
    ) -> Result<KeyRequest<'a>, CallError> {
        Ok(KeyRequest::for_encryption(request.key_version, 0))
    }

    async fn compute(
        request: &v1::GenerateDataKeyWithoutPlaintextRequest,
        operands: Operands<'_>,
    ) -> Result<v1::GenerateDataKeyWithoutPlaintextResponse, CallError> {
        let ready = operands.ready;
        let key = generate(operands, length(request.length_bytes)?).await?;
        Ok(v1::GenerateDataKeyWithoutPlaintextResponse {
            ciphertext_crc32c: checksum::of(&key.ciphertext),
            ciphertext: key.ciphertext.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            key_version: ready.version.number.get(),
            verified_aad_crc32c: request.aad_crc32c.is_some(),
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
        let len = length(length_bytes)?;
        let key = call.on_key_with(field::key("key_id", target.key_id)?, context, false)?;
        let ready = self.ready(&key, KeyRequest::for_encryption(target.version, 0)).await?;
        let ready = ready.select(&key, KeyUsage::EncryptDecrypt, target.derivation_context)?;
        let operands =
            Operands { crypto: self, key: &key, ready: &ready, context, randomness: None };
        let data_key = generate(operands, len).await?;
        Ok((data_key, ready))
    }
}

fn length(length_bytes: u32) -> Result<usize, CallError> {
    let len = match usize::try_from(length_bytes).unwrap_or(usize::MAX) {
        0 => DATA_KEY_BYTES_DEFAULT,
        len => len,
    };
    check("length_bytes", len, DATA_KEY_BYTES_MAX, "derive longer keys from a shorter one")?;
    Ok(len)
}

async fn generate(operands: Operands<'_>, len: usize) -> Result<DataKey, CallError> {
    let Operands { crypto, key, ready, context, .. } = operands;
    // As in Vault, an RSA transit key encrypts data keys too.
    if ready.transit.is_some()
        && key.resource().spec.is_asymmetric()
        && key.call().encrypt_mode() != EncryptMode::SymmetricDataKey
    {
        let (plaintext, handle) = (random::bytes(len)?, ready.handle());
        let ciphertext =
            ready.backend.encrypt(ready.call, handle, ready.algorithm, &plaintext, context).await?;
        return Ok(DataKey { plaintext, ciphertext });
    }
    let data_key =
        generate_data_key(&**ready.backend, ready.call, ready.handle(), len, context).await?;
    crypto.count(ready)?;
    Ok(data_key)
}
