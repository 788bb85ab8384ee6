//! Sign, Verify and GetPublicKey.

use bytes::Bytes;
use prost::Message as _;
use twinkeep_pki::pem;
use twinkeep_proto::v1::{self, MessageType};

use super::{Call, Outcome, with_version};
use crate::alibaba::arn::key_reference;
use crate::alibaba::instance::error::{Code, Error};
use crate::alibaba::instance::{algorithm, messages};

impl Call<'_> {
    pub(super) async fn sign(&self, body: Bytes) -> Outcome {
        let request = messages::SignRequest::decode(body)?;
        let (message, kind) = input(request.message, request.digest, &request.message_type)?;
        let rpc = v1::SignRequest {
            key_id: key_reference(&request.key_id),
            message,
            message_type: kind.into(),
            algorithm: algorithm::signature(&request.algorithm)?.into(),
            ..Default::default()
        };
        let (id, done) = self.rpc(rpc).await?;
        self.check_used_version(id, &done.key_version_id)?;
        let response = messages::SignResponse {
            algorithm: algorithm::signature_name(done.algorithm()),
            key_id: done.key_id,
            signature: done.signature,
            request_id: id.to_string(),
            message_type: algorithm::message_type_name(kind),
        };
        Ok(with_version(&done.key_version_id, &response))
    }

    pub(super) async fn verify(&self, body: Bytes) -> Outcome {
        let request = messages::VerifyRequest::decode(body)?;
        let (message, kind) = input(request.message, request.digest, &request.message_type)?;
        let rpc = v1::VerifyRequest {
            key_id: key_reference(&request.key_id),
            message,
            message_type: kind.into(),
            signature: request.signature,
            algorithm: algorithm::signature(&request.algorithm)?.into(),
            key_version_id: self.key_version(),
            ..Default::default()
        };
        let (id, done) = self.rpc(rpc).await?;
        let response = messages::VerifyResponse {
            algorithm: algorithm::signature_name(done.algorithm()),
            key_id: done.key_id,
            value: done.valid,
            request_id: id.to_string(),
            message_type: algorithm::message_type_name(kind),
        };
        Ok(with_version(&done.key_version_id, &response))
    }

    pub(super) async fn public_key(&self, body: Bytes) -> Outcome {
        let rpc = v1::GetPublicKeyRequest {
            key_id: key_reference(&messages::GetPublicKeyRequest::decode(body)?.key_id),
            key_version_id: self.key_version(),
            ..Default::default()
        };
        let (id, done) = self.rpc(rpc).await?;
        let response = messages::GetPublicKeyResponse {
            key_id: done.key_id,
            public_key: pem::public_key(&done.public_key_der),
            request_id: id.to_string(),
        };
        Ok(with_version(&done.key_version_id, &response))
    }
}

/// Returns what is signed. Older clients send a digest in its own field.
fn input(message: Bytes, digest: Bytes, kind: &str) -> Result<(Bytes, MessageType), Error> {
    match (kind, digest.is_empty()) {
        ("" | "RAW", true) => Ok((message, MessageType::Raw)),
        ("DIGEST", true) => Ok((message, MessageType::Digest)),
        (_, true) => Err(algorithm::refuse("MessageType", "", "RAW or DIGEST")),
        ("" | "DIGEST", false) if message.is_empty() => Ok((digest, MessageType::Digest)),
        (_, false) => {
            Err(Code::InvalidParameter.because("Digest: send it without Message and MessageType"))
        }
    }
}
