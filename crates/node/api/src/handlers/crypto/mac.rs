//! GenerateMac, VerifyMac.

use twinkeep_core::key::KeyUsage;
use twinkeep_core::record::KeyRecord;
use twinkeep_crypto::transit::INPUT_BYTES_MAX;
use twinkeep_envelope::Context;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::{MAC_BYTES_MAX, MESSAGE_BYTES_MAX, Work, check};
use twinkeep_pipeline::operation as op;
use twinkeep_pipeline::parse::checksum;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_proto::v1;

use super::single_key::{KeyName, Operands, SingleKey};
use super::{AuthorizedKey, KeyRequest, Version};

impl SingleKey for op::GenerateMac {
    fn validate(request: &v1::GenerateMacRequest) -> Result<Context<'_>, CallError> {
        checksum::verify("message", &request.message, request.message_crc32c)?;
        Ok(Context::NONE)
    }

    fn key_name(request: &v1::GenerateMacRequest) -> KeyName<'_> {
        KeyName::new(&request.key_id, &[])
    }

    fn key_request<'a>(
        request: &'a v1::GenerateMacRequest,
        key: &AuthorizedKey<'_>,
    ) -> Result<KeyRequest<'a>, CallError> {
        check_message(key.resource(), &request.message)?;
        Ok(KeyRequest {
            usage: KeyUsage::GenerateVerifyMac,
            version: Version::for_output(request.key_version),
            algorithm: request.algorithm,
            work: Work::Private,
        })
    }

    async fn compute(
        request: &v1::GenerateMacRequest,
        operands: Operands<'_>,
    ) -> Result<v1::GenerateMacResponse, CallError> {
        let ready = operands.ready;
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
            verified_message_crc32c: request.message_crc32c.is_some(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl SingleKey for op::VerifyMac {
    fn validate(request: &v1::VerifyMacRequest) -> Result<Context<'_>, CallError> {
        check("mac", request.mac.len(), MAC_BYTES_MAX, "send the MAC unmodified")?;
        checksum::verify("message", &request.message, request.message_crc32c)?;
        checksum::verify("mac", &request.mac, request.mac_crc32c)?;
        Ok(Context::NONE)
    }

    fn key_name(request: &v1::VerifyMacRequest) -> KeyName<'_> {
        KeyName::new(&request.key_id, &[])
    }

    fn key_request<'a>(
        request: &'a v1::VerifyMacRequest,
        key: &AuthorizedKey<'_>,
    ) -> Result<KeyRequest<'a>, CallError> {
        check_message(key.resource(), &request.message)?;
        Ok(KeyRequest {
            usage: KeyUsage::GenerateVerifyMac,
            version: Version::named(&request.key_version_id, request.key_version)?,
            algorithm: request.algorithm,
            work: Work::Private,
        })
    }

    async fn compute(
        request: &v1::VerifyMacRequest,
        operands: Operands<'_>,
    ) -> Result<v1::VerifyMacResponse, CallError> {
        let ready = operands.ready;
        let (handle, algorithm) = (ready.handle(), ready.algorithm);
        let (message, mac) = (&request.message, &request.mac);
        let verdict = match &ready.transit {
            Some(transit) => transit.verify_mac(algorithm, message, mac)?,
            None => ready.backend.verify_mac(ready.call, handle, algorithm, message, mac).await?,
        };
        let valid = verdict.is_valid();
        Ok(v1::VerifyMacResponse {
            valid,
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            algorithm: ready.algorithm.to_wire(),
            verified_message_crc32c: request.message_crc32c.is_some(),
            verified_mac_crc32c: request.mac_crc32c.is_some(),
            state_age_ms: 0,
            state_index: 0,
        })
    }

    fn verdict(response: &mut v1::VerifyMacResponse) -> Option<(bool, &mut String)> {
        Some((response.valid, &mut response.key_version_id))
    }
}

fn check_message(key: &KeyRecord, message: &[u8]) -> Result<(), CallError> {
    let max = if key.lifecycle.transit.is_some() { INPUT_BYTES_MAX } else { MESSAGE_BYTES_MAX };
    let hint = "authenticate a hash of the data";
    Ok(check("message", message.len(), max, hint)?)
}
