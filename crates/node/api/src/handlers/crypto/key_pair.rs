//! GenerateDataKeyPair, with and without the plaintext.

use bytes::Bytes;
use twinkeep_core::key::{Algorithm, KeySpec};
use twinkeep_crypto::{Call, Generated, Material};
use twinkeep_envelope::Context;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::field::ContextFields;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_pki::pem;
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::{Crypto, Target};
use crate::maintenance::material::new_template;

impl Handle<op::GenerateDataKeyPair> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::GenerateDataKeyPairRequest,
    ) -> Result<v1::GenerateDataKeyPairResponse, CallError> {
        let context =
            field::context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        self.key_pair(
            call,
            &request.key_id,
            request.key_pair_spec,
            request.private_key_pem,
            &context,
        )
        .await
    }
}

impl Handle<op::GenerateDataKeyPairWithoutPlaintext> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::GenerateDataKeyPairWithoutPlaintextRequest,
    ) -> Result<v1::GenerateDataKeyPairWithoutPlaintextResponse, CallError> {
        let context =
            field::context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        let pair = self
            .key_pair(
                call,
                &request.key_id,
                request.key_pair_spec,
                request.private_key_pem,
                &context,
            )
            .await?;
        Ok(v1::GenerateDataKeyPairWithoutPlaintextResponse {
            public_key_der: pair.public_key_der,
            private_key_ciphertext: pair.private_key_ciphertext,
            key_id: pair.key_id,
            key_version_id: pair.key_version_id,
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Crypto {
    async fn key_pair(
        &self,
        call: &AdmittedCall,
        key_id: &str,
        spec: i32,
        as_pem: bool,
        context: &Context<'_>,
    ) -> Result<v1::GenerateDataKeyPairResponse, CallError> {
        let spec = KeySpec::required("key_pair_spec", spec)?;
        if !spec.is_asymmetric() {
            let problem =
                format!("{spec} is symmetric; give an asymmetric spec, or call GenerateDataKey");
            return Err(Invalid::Text { field: "key_pair_spec", problem }.into());
        }
        // Before the generation, which can take seconds.
        call.on_key_with(field::key("key_id", key_id)?, context, false)?.check_enabled()?;
        let (limit, template) =
            (Call::until(call.deadline()).of(call.share()), new_template(spec, spec.usages()[0])?);
        let Generated { material: Material::Sealable(private_key), public_key: Some(public_key) } =
            self.backends.software.generate(limit, &template).await?
        else {
            return Err(CallError::Missing("the generated key pair".to_owned()));
        };
        let private_key = Zeroizing::new(if as_pem {
            pem::danger_pkcs8(private_key.danger_expose()).as_bytes().to_vec()
        } else {
            private_key.danger_expose().to_vec()
        });
        let (ciphertext, ready) = self
            .seal(
                call,
                Target::primary(key_id),
                Algorithm::SymmetricDefault.to_wire(),
                &private_key,
                context,
                false,
            )
            .await?;
        Ok(v1::GenerateDataKeyPairResponse {
            public_key_der: public_key.as_der().to_vec().into(),
            private_key_ciphertext: ciphertext.into(),
            private_key_plaintext: Bytes::from_owner(private_key),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}
