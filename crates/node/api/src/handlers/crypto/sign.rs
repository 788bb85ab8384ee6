//! Sign, Verify.

use twinkeep_core::key::{KeySpec, KeyUsage};
use twinkeep_crypto::transit::{self, Salt};
use twinkeep_crypto::{Message, low_s};
use twinkeep_envelope::Context;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{MESSAGE_BYTES_MAX, SIGNATURE_BYTES_MAX, Work, check};
use twinkeep_pipeline::operation as op;
use twinkeep_pipeline::parse::checksum;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_proto::v1;

use super::single_key::{KeyName, Operands, SingleKey};
use super::{AuthorizedKey, KeyRequest, PreparedKey, Version};

impl SingleKey for op::Sign {
    fn validate(request: &v1::SignRequest) -> Result<Context<'_>, CallError> {
        message(&request.message, request.message_type)?;
        checksum::verify("message", &request.message, request.message_crc32c)?;
        Ok(Context::NONE)
    }

    fn key_name(request: &v1::SignRequest) -> KeyName<'_> {
        KeyName::new(&request.key_id, &request.derivation_context)
    }

    fn key_request<'a>(
        request: &'a v1::SignRequest,
        key: &AuthorizedKey<'_>,
    ) -> Result<KeyRequest<'a>, CallError> {
        if request.low_s && key.resource().spec != KeySpec::EcP256k1 {
            let problem =
                format!("applies to EC_P256K1 keys only, and this key is {}", key.resource().spec);
            return Err(Invalid::Text { field: "low_s", problem }.into());
        }
        Ok(KeyRequest {
            usage: KeyUsage::SignVerify,
            version: Version::for_output(request.key_version),
            algorithm: request.algorithm,
            work: Work::Private,
        })
    }

    async fn compute(
        request: &v1::SignRequest,
        operands: Operands<'_>,
    ) -> Result<v1::SignResponse, CallError> {
        let ready = operands.ready;
        let message = message(&request.message, request.message_type)?;
        let (backend, handle, algorithm) = (&**ready.backend, ready.handle(), ready.algorithm);
        let salt = salt(ready, request.pss_salt_length)?;
        let signature = match ready.transit {
            Some(_) => transit::sign(backend, ready.call, handle, algorithm, message, salt).await?,
            None => backend.sign(ready.call, handle, algorithm, message).await?,
        };
        let signature = if request.low_s { low_s::normalize(&signature)? } else { signature };
        Ok(v1::SignResponse {
            signature_crc32c: checksum::of(&signature),
            signature: signature.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            key_version: ready.version.number.get(),
            algorithm: ready.algorithm.to_wire(),
            verified_message_crc32c: request.message_crc32c.is_some(),
            low_s: request.low_s,
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl SingleKey for op::Verify {
    fn validate(request: &v1::VerifyRequest) -> Result<Context<'_>, CallError> {
        message(&request.message, request.message_type)?;
        let hint = "no supported key produces a longer signature";
        check("signature", request.signature.len(), SIGNATURE_BYTES_MAX, hint)?;
        checksum::verify("message", &request.message, request.message_crc32c)?;
        checksum::verify("signature", &request.signature, request.signature_crc32c)?;
        Ok(Context::NONE)
    }

    fn key_name(request: &v1::VerifyRequest) -> KeyName<'_> {
        KeyName::new(&request.key_id, &request.derivation_context)
    }

    fn key_request<'a>(
        request: &'a v1::VerifyRequest,
        _: &AuthorizedKey<'_>,
    ) -> Result<KeyRequest<'a>, CallError> {
        Ok(KeyRequest {
            usage: KeyUsage::SignVerify,
            version: Version::named(&request.key_version_id, request.key_version)?,
            algorithm: request.algorithm,
            work: Work::Light,
        })
    }

    async fn compute(
        request: &v1::VerifyRequest,
        operands: Operands<'_>,
    ) -> Result<v1::VerifyResponse, CallError> {
        let ready = operands.ready;
        let message = message(&request.message, request.message_type)?;
        let (backend, handle, algorithm) = (&**ready.backend, ready.handle(), ready.algorithm);
        let salt = salt(ready, request.pss_salt_length)?;
        let signature = &request.signature;
        let verdict = match ready.transit {
            Some(_) => {
                transit::verify(backend, ready.call, handle, algorithm, message, salt, signature)
                    .await?
            }
            None => backend.verify(ready.call, handle, algorithm, message, signature).await?,
        };
        let valid = verdict.is_valid();
        Ok(v1::VerifyResponse {
            valid,
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            algorithm: ready.algorithm.to_wire(),
            verified_message_crc32c: request.message_crc32c.is_some(),
            verified_signature_crc32c: request.signature_crc32c.is_some(),
            state_age_ms: 0,
            state_index: 0,
        })
    }

    fn verdict(response: &mut v1::VerifyResponse) -> Option<(bool, &mut String)> {
        Some((response.valid, &mut response.key_version_id))
    }
}

fn salt(key: &PreparedKey<'_>, length: Option<i32>) -> Result<Option<Salt>, Invalid> {
    let Some(length) = length else { return Ok(None) };
    let problem = match usize::try_from(length) {
        _ if key.transit.is_none() => "applies to transit keys only; omit it",
        Ok(bytes) => return Ok(Some(Salt::Bytes(bytes))),
        Err(_) if length == -1 => return Ok(Some(Salt::Longest)),
        Err(_) => "give a number of bytes, or -1 for the longest salt",
    };
    Err(Invalid::Text { field: "pss_salt_length", problem: problem.to_owned() })
}

fn message(bytes: &[u8], kind: i32) -> Result<Message<'_>, CallError> {
    let hint =
        "hash it yourself and send the digest with message type DIGEST (ML-DSA: EXTERNAL_MU)";
    check("message", bytes.len(), MESSAGE_BYTES_MAX, hint)?;
    let unknown = |_| Invalid::UnknownValue { field: "message_type", number: kind };
    Ok(match v1::MessageType::try_from(kind).map_err(unknown)? {
        v1::MessageType::Unspecified | v1::MessageType::Raw => Message::Raw(bytes),
        v1::MessageType::Digest => Message::Digest(bytes),
        v1::MessageType::ExternalMu => Message::ExternalMu(bytes),
    })
}
