//! Encrypt and Decrypt, and their `Advance` forms.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message as _;
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::{Call, Outcome, with_version};
use crate::alibaba::arn::key_reference;
use crate::alibaba::instance::error::Code;
use crate::alibaba::instance::{algorithm, blob, messages};

impl Call<'_> {
    pub(super) async fn encrypt(&self, body: Bytes) -> Outcome {
        let request = messages::EncryptRequest::decode(body)?;
        if !request.iv.is_empty() {
            return Err(Code::Unsupported.because(
                "Iv: the service generates every IV; leave Iv empty, and store the one in the \
                 response",
            ));
        }
        let algorithm = match algorithm::cipher(&request.algorithm, &request.padding_mode)? {
            // AdvanceDecrypt may come without a KeyId, and only an envelope names its key.
            v1::Algorithm::Unspecified if self.api.is_advance => v1::Algorithm::SymmetricDefault,
            _ if self.api.is_advance => {
                return Err(Code::Unsupported
                    .because("Algorithm: AdvanceEncrypt supports only AES_GCM; call Encrypt"));
            }
            algorithm => algorithm,
        };
        let rpc = v1::EncryptRequest {
            key_id: key_reference(&request.key_id),
            plaintext: request.plaintext,
            aad: request.aad,
            algorithm: algorithm.into(),
            ..Default::default()
        };
        let (id, done) = self.rpc(rpc).await?;
        self.check_used_version(id, &done.key_version_id)?;
        let used = done.algorithm();
        let (algorithm, padding_mode) = algorithm::used_cipher(used, &request.algorithm)
            .map_err(|error| error.of_request(id))?;
        let (iv, ciphertext_blob) =
            blob::split(done.ciphertext, used, self.api.is_advance.then_some(&done.key_version_id));
        let response = messages::EncryptResponse {
            key_id: done.key_id,
            ciphertext_blob,
            iv,
            request_id: id.to_string(),
            algorithm,
            padding_mode,
            key_version_id: done.key_version_id,
        };
        Ok(with_version(&response.key_version_id, &response))
    }

    pub(super) async fn decrypt(&self, body: Bytes) -> Outcome {
        let request = messages::DecryptRequest::decode(body)?;
        let blob::Joined { ciphertext, key_version_id, wants_base64 } =
            blob::join(&request.iv, request.ciphertext_blob)?;
        let rpc = v1::DecryptRequest {
            key_id: key_reference(&request.key_id),
            ciphertext,
            aad: request.aad,
            algorithm: algorithm::cipher(&request.algorithm, &request.padding_mode)?.into(),
            key_version_id: key_version_id.unwrap_or_else(|| self.key_version()),
            ..Default::default()
        };
        let (id, done) = self.rpc(rpc).await.map_err(|mut error| {
            if error.code == Code::InvalidParameter {
                error.message.push_str(
                    ". CiphertextBlob, Iv and Aad must be those of an encryption by this cluster",
                );
            }
            error
        })?;
        let (algorithm, padding_mode) =
            algorithm::used_cipher(done.algorithm(), &request.algorithm)
                .map_err(|error| error.of_request(id))?;
        let response = messages::DecryptResponse {
            key_id: done.key_id,
            plaintext: match wants_base64 {
                true => Bytes::from_owner(Zeroizing::new(STANDARD.encode(done.plaintext))),
                false => done.plaintext,
            },
            request_id: id.to_string(),
            algorithm,
            padding_mode,
            key_version_id: done.key_version_id,
        };
        Ok(with_version(&response.key_version_id, &response))
    }
}
