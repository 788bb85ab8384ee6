//! Opens the stored credentials of buckets.

use twinkeep_core::audit::Bucket;
use twinkeep_core::id::DestinationId;
use twinkeep_core::state::Read;
use twinkeep_delivery::Access;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::KeyCustody;
use zeroize::Zeroizing;

/// Returns a stored bucket with the secret that is sealed under `id`.
pub fn stored(
    state: &dyn Read,
    custody: &dyn KeyCustody,
    id: DestinationId,
    bucket: &Bucket,
) -> Result<Access, CallError> {
    let secret = custody.open_bucket_secret(state, id)?;
    let secret = secret.map(|secret| String::from_utf8_lossy(secret.danger_expose()).into_owned());
    Ok(Access {
        url: field::parse("bucket", &bucket.url)?,
        access_key_id: bucket.access_key_id.clone(),
        secret: Zeroizing::new(secret.unwrap_or_default()),
        session_token: None,
        ca_pem: bucket.ca_pem.clone(),
    })
}
