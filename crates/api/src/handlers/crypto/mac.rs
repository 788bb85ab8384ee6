//! GenerateMac, VerifyMac.

use twinkeep_core::key::KeyUsage;
use twinkeep_core::record::KeyRecord;
use twinkeep_crypto::transit::INPUT_BYTES_MAX;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::{MAC_BYTES_MAX, MESSAGE_BYTES_MAX, Work, check};
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::parse::{checksum, field};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::version::Candidates;
use super::{Crypto, KeyRequest, Version};

impl Handle<op::GenerateMac> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::GenerateMacRequest,
    ) -> Result<v1::GenerateMacResponse, CallError> {
        let verified = checksum::verify("message", &request.message, request.message_crc32c)?;
        let key = call.on_key(field::key("key_id", &request.key_id)?)?;
        check_message(key.resource(), &request.message)?;
        let key_request = KeyRequest {
            usage: KeyUsage::GenerateVerifyMac,
            version: Version::for_output(request.key_version),
            algorithm: request.algorithm,
            work: Work::Private,
        };
        let ready = self.ready(&key, key_request).await?;
        let (handle, algorithm) = (ready.handle(), ready.algorithm);
        let mac = match &ready.transit {
            Some(transit) => transit.mac(algorithm, &request.message)?,
            None => ready.backend.mac(ready.call, handle, algorithm, &request.message).await?,
        };
        Ok(v1::GenerateMacResponse {
            mac_crc32c: checksum::of(&mac),
            mac: mac.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            key_version: ready.version.number.get(),
            algorithm: ready.algorithm.to_wire(),
            verified_message_crc32c: verified,
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Handle<op::VerifyMac> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::VerifyMacRequest,
    ) -> Result<v1::VerifyMacResponse, CallError> {
        check("mac", request.mac.len(), MAC_BYTES_MAX, "send the MAC unmodified")?;
        let verified = checksum::verify("message", &request.message, request.message_crc32c)?;
        let verified_mac = checksum::verify("mac", &request.mac, request.mac_crc32c)?;
        let key = call.on_key(field::key("key_id", &request.key_id)?)?;
        check_message(key.resource(), &request.message)?;
        let version = Version::named(&request.key_version_id, request.key_version)?;
        let mut candidates = Candidates::new(call, version);
        loop {
            let key_request = KeyRequest {
                usage: KeyUsage::GenerateVerifyMac,
                version: candidates.version,
                algorithm: request.algorithm,
                work: Work::Private,
            };
            let ready = self.ready(&key, key_request).await?;
            let (handle, algorithm) = (ready.handle(), ready.algorithm);
            let (message, mac) = (&request.message, &request.mac);
            let verdict = match &ready.transit {
                Some(transit) => transit.verify_mac(algorithm, message, mac)?,
                None => {
                    ready.backend.verify_mac(ready.call, handle, algorithm, message, mac).await?
                }
            };
            let valid = verdict.is_valid();
            let concluded = candidates.conclude(call, key.resource(), &ready.version, valid)?;
            let Some(version_id) = concluded else { continue };
            return Ok(v1::VerifyMacResponse {
                valid,
                key_id: ready.key_id(),
                key_version_id: version_id.to_string(),
                algorithm: ready.algorithm.to_wire(),
                verified_message_crc32c: verified,
                verified_mac_crc32c: verified_mac,
                state_age_ms: 0,
                state_index: 0,
            });
        }
    }
}

fn check_message(key: &KeyRecord, message: &[u8]) -> Result<(), CallError> {
    let max = if key.lifecycle.transit.is_some() { INPUT_BYTES_MAX } else { MESSAGE_BYTES_MAX };
    let hint = "authenticate a hash of the data";
    Ok(check("message", message.len(), max, hint)?)
}
