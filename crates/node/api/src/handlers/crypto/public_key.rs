//! GetPublicKey: from the key version's record. Only a derived key is opened.

use twinkeep_core::lifecycle::KeyCertificate;
use twinkeep_core::record::Record as _;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::Work;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::parse::{checksum, field};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Crypto, KeyRequest, Version, check_derivation};
use crate::handlers::convert::algorithms;

impl Handle<op::GetPublicKey> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::GetPublicKeyRequest,
    ) -> Result<v1::GetPublicKeyResponse, CallError> {
        let authorized = call.on_key(field::key("key_id", &request.key_id)?)?;
        let key = authorized.resource().clone();
        authorized.check_enabled()?;
        let wanted = Version::named(&request.key_version_id, request.key_version)?;
        // Data that others encrypt to the public key needs the private key to be durable.
        let version = self.usable_version(call, &key, wanted).await?;
        call.audit_record().annotate(|fields| fields.version(key.id, version.number));
        call.charge(1)?;
        let Some(public_key) = &version.public_key else {
            let problem = format!("{} has spec {}, which has no public key", key.id, key.spec);
            return Err(Invalid::Text { field: "key_id", problem }.into());
        };
        authorized.use_public_key(&version)?;
        let public_key = if key.lifecycle.transit.is_some_and(|transit| transit.derived) {
            let key_request =
                KeyRequest { usage: key.usage, version: wanted, algorithm: 0, work: Work::Light };
            let ready = self.ready(&authorized, key_request).await?.select(
                &authorized,
                key.usage,
                &request.derivation_context,
            )?;
            ready.backend.public_key(ready.call, ready.handle()).await?.as_der().to_vec()
        } else {
            check_derivation(&authorized, &version, &request.derivation_context)?;
            public_key.clone()
        };
        let load = || KeyCertificate::load(&*call.records().control().view(), &key.id);
        let certificate = if request.include_certificate { load()? } else { None };
        let certificate = certificate.filter(|stored| stored.version == version.number);
        Ok(v1::GetPublicKeyResponse {
            certificate_pem: certificate.map(|stored| stored.pem).unwrap_or_default(),
            public_key_der_crc32c: checksum::of(&public_key),
            public_key_der: public_key.into(),
            key_version: version.number.get(),
            key_id: key.id.to_string(),
            key_version_id: version.id.to_string(),
            spec: key.spec.to_wire(),
            usage: key.usage.to_wire(),
            algorithms: algorithms(&key),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}
