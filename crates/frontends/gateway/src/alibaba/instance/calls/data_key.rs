//! The calls that generate data keys, data key pairs and random bytes.

use bytes::Bytes;
use http::StatusCode;
use prost::Message as _;
use twinkeep_pki::pem;
use twinkeep_proto::v1;

use super::{Call, Outcome, with_version};
use crate::alibaba::arn::key_reference;
use crate::alibaba::instance::algorithm::{self, AES_GCM};
use crate::alibaba::instance::error::{Code, Error};
use crate::alibaba::instance::protocol::respond;
use crate::alibaba::instance::{blob, messages};

impl Call<'_> {
    pub(super) async fn random(&self, body: Bytes) -> Outcome {
        let length_bytes = length("Length", messages::GenerateRandomRequest::decode(body)?.length)?;
        let (id, done) =
            self.rpc(v1::GenerateRandomRequest { length_bytes, ..Default::default() }).await?;
        let response =
            messages::GenerateRandomResponse { random: done.data, request_id: id.to_string() };
        Ok(respond(StatusCode::OK, &response))
    }

    pub(super) async fn data_key(&self, body: Bytes) -> Outcome {
        let (key_id, number, aad) = if self.api.is_advance {
            let request = messages::AdvanceGenerateDataKeyRequest::decode(body)?;
            (request.key_id, request.number_of_bytes, request.aad)
        } else {
            let request = messages::GenerateDataKeyRequest::decode(body)?;
            check_algorithm(&request.algorithm)?;
            (request.key_id, request.number_of_bytes, request.aad)
        };
        let key_id = key_reference(&key_id);
        let length_bytes = length("NumberOfBytes", number)?;
        let rpc = v1::GenerateDataKeyRequest { key_id, length_bytes, aad, ..Default::default() };
        let (id, done) = self.rpc(rpc).await?;
        let (iv, ciphertext_blob) = self.split(done.ciphertext, &done.key_version_id);
        let response = messages::GenerateDataKeyResponse {
            key_id: done.key_id,
            iv,
            plaintext: done.plaintext,
            ciphertext_blob,
            request_id: id.to_string(),
            algorithm: AES_GCM.to_owned(),
            key_version_id: done.key_version_id,
        };
        Ok(with_version(&response.key_version_id, &response))
    }

    pub(super) async fn key_pair(&self, body: Bytes) -> Outcome {
        let (key_pair_spec, rpc) = self.key_pair_request(body)?;
        let as_pem = rpc.private_key_pem;
        let (id, done) = self.rpc(rpc).await?;
        let (iv, private_key_ciphertext_blob) =
            self.split(done.private_key_ciphertext, &done.key_version_id);
        let response = messages::GenerateDataKeyPairResponse {
            key_id: done.key_id,
            iv,
            key_pair_spec,
            private_key_plaintext: done.private_key_plaintext,
            private_key_ciphertext_blob,
            public_key: public_key(done.public_key_der, as_pem),
            request_id: id.to_string(),
            algorithm: AES_GCM.to_owned(),
            key_version_id: done.key_version_id,
        };
        Ok(with_version(&response.key_version_id, &response))
    }

    pub(super) async fn key_pair_without_plaintext(&self, body: Bytes) -> Outcome {
        let (key_pair_spec, request) = self.key_pair_request(body)?;
        let rpc = v1::GenerateDataKeyPairWithoutPlaintextRequest {
            key_id: request.key_id,
            key_pair_spec: request.key_pair_spec,
            aad: request.aad,
            private_key_pem: request.private_key_pem,
            ..Default::default()
        };
        let (id, done) = self.rpc(rpc).await?;
        let (iv, private_key_ciphertext_blob) =
            self.split(done.private_key_ciphertext, &done.key_version_id);
        let response = messages::GenerateDataKeyPairWithoutPlaintextResponse {
            key_id: done.key_id,
            iv,
            key_pair_spec,
            private_key_ciphertext_blob,
            public_key: public_key(done.public_key_der, request.private_key_pem),
            request_id: id.to_string(),
            algorithm: AES_GCM.to_owned(),
            key_version_id: done.key_version_id,
        };
        Ok(with_version(&response.key_version_id, &response))
    }

    /// Returns the spec as the caller wrote it, and the RPC's request.
    fn key_pair_request(
        &self,
        body: Bytes,
    ) -> Result<(String, v1::GenerateDataKeyPairRequest), Error> {
        let (key_id, spec, format, aad) = if self.api.is_advance {
            let request = messages::AdvanceGenerateDataKeyPairRequest::decode(body)?;
            (request.key_id, request.key_pair_spec, request.key_format, request.aad)
        } else {
            let request = messages::GenerateDataKeyPairRequest::decode(body)?;
            check_algorithm(&request.algorithm)?;
            (request.key_id, request.key_pair_spec, request.key_format, request.aad)
        };
        let private_key_pem = match format.as_str() {
            "" | "PEM" => true,
            "DER" => false,
            _ => return Err(algorithm::refuse("KeyFormat", "", "PEM or DER")),
        };
        let key_id = key_reference(&key_id);
        let key_pair_spec = algorithm::key_pair_spec(&spec)?.into();
        Ok((
            spec,
            v1::GenerateDataKeyPairRequest {
                key_id,
                key_pair_spec,
                aad,
                private_key_pem,
                ..Default::default()
            },
        ))
    }

    fn split(&self, envelope: Bytes, version: &str) -> (Bytes, Bytes) {
        blob::split(
            envelope,
            v1::Algorithm::SymmetricDefault,
            self.api.is_advance.then_some(version),
        )
    }
}

fn check_algorithm(name: &str) -> Result<(), Error> {
    match name {
        "" | AES_GCM => Ok(()),
        _ => Err(Code::Unsupported.because("Algorithm: data keys are encrypted only with AES_GCM")),
    }
}

fn length(field: &str, number: i32) -> Result<u32, Error> {
    number
        .try_into()
        .map_err(|_| Code::InvalidParameter.because(format!("{field}: give a positive number")))
}

fn public_key(der: Bytes, as_pem: bool) -> Bytes {
    if as_pem { pem::public_key(&der).into() } else { der }
}
