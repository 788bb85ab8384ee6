//! DeriveSharedSecret, Encapsulate, Decapsulate.

use bytes::Bytes;
use twinkeep_core::key::KeyUsage;
use twinkeep_crypto::Peer;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::Work;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Crypto, KeyRequest, Version};

impl Handle<op::DeriveSharedSecret> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DeriveSharedSecretRequest,
    ) -> Result<v1::DeriveSharedSecretResponse, CallError> {
        let key = call.on_key(field::key("key_id", &request.key_id)?)?;
        let key_request = KeyRequest {
            usage: KeyUsage::KeyAgreement,
            version: Version::Id(&request.key_version_id),
            algorithm: request.algorithm,
            work: Work::Private,
        };
        let ready = self.ready(&key, key_request).await?;
        let (handle, algorithm) = (ready.handle(), ready.algorithm);
        let peer = Peer::parse(&request.public_key_der)?;
        call.audit_record().annotate(|fields| fields.detail("peer-key", peer.fingerprint()));
        let secret =
            ready.backend.derive_shared_secret(ready.call, handle, algorithm, &peer).await?;
        Ok(v1::DeriveSharedSecretResponse {
            shared_secret: Bytes::from_owner(secret),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            algorithm: algorithm.to_wire(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Handle<op::Encapsulate> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::EncapsulateRequest,
    ) -> Result<v1::EncapsulateResponse, CallError> {
        let key = call.on_key(field::key("key_id", &request.key_id)?)?;
        let key_request = KeyRequest {
            usage: KeyUsage::EncapsulateDecapsulate,
            version: Version::Id(&request.key_version_id),
            algorithm: request.algorithm,
            work: Work::Light,
        };
        let ready = self.ready(&key, key_request).await?;
        let (handle, algorithm) = (ready.handle(), ready.algorithm);
        let sent = ready.backend.encapsulate(ready.call, handle, algorithm).await?;
        Ok(v1::EncapsulateResponse {
            shared_secret: Bytes::from_owner(sent.shared_secret),
            ciphertext: sent.ciphertext.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            algorithm: algorithm.to_wire(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Handle<op::Decapsulate> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DecapsulateRequest,
    ) -> Result<v1::DecapsulateResponse, CallError> {
        let key = call.on_key(field::key("key_id", &request.key_id)?)?;
        let key_request = KeyRequest {
            usage: KeyUsage::EncapsulateDecapsulate,
            version: Version::Id(&request.key_version_id),
            algorithm: request.algorithm,
            work: Work::Private,
        };
        let ready = self.ready(&key, key_request).await?;
        let (handle, algorithm) = (ready.handle(), ready.algorithm);
        let secret =
            ready.backend.decapsulate(ready.call, handle, algorithm, &request.ciphertext).await?;
        Ok(v1::DecapsulateResponse {
            shared_secret: Bytes::from_owner(secret),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            algorithm: algorithm.to_wire(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}
