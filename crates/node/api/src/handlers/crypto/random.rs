//! GenerateRandom.

use bytes::Bytes;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{RANDOM_BYTES_MAX, check};
use twinkeep_pipeline::parse::checksum;
use twinkeep_pipeline::ports::Freshness;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Crypto;

/// Bytes per unit of cost. This overstates the work, so that a batch's response stays near 1 MiB.
const BYTES_PER_UNIT: usize = 64;

impl Handle<op::GenerateRandom> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::GenerateRandomRequest,
    ) -> Result<v1::GenerateRandomResponse, CallError> {
        let len = usize::try_from(request.length_bytes).unwrap_or(usize::MAX);
        if len == 0 {
            let (field, range) = ("length_bytes", "request 1 to 65536");
            return Err(Invalid::OutOfRange { field, number: 0, range }.into());
        }
        check("length_bytes", len, RANDOM_BYTES_MAX, "split the request into several calls")?;
        call.charge(u32::try_from(len.div_ceil(BYTES_PER_UNIT)).unwrap_or(u32::MAX))?;
        let data = twinkeep_crypto::random::bytes(len)?;
        // No key is used, but the response still reports the age of the roles that allowed the
        // call.
        if let Freshness::Stale { age: Some(age) } = call.records().control().freshness() {
            call.audit_record().stale(age);
        }
        call.observe(0);
        Ok(v1::GenerateRandomResponse {
            data_crc32c: checksum::of(&data),
            data: Bytes::from_owner(data),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}
