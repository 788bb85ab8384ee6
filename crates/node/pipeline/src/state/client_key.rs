//! A client key, parsed once for all the signatures that it verifies.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256};
use twinkeep_core::access_point::ClientKey;

pub struct ParsedClientKey {
    pub record: ClientKey,
    /// Identifies the public key in audit records.
    pub sha256: [u8; 32],
    public_key: Option<ParsedPublicKey>,
}

/// Everything else is derived from the record.
impl PartialEq for ParsedClientKey {
    fn eq(&self, other: &Self) -> bool {
        self.record == other.record
    }
}

impl ParsedClientKey {
    pub fn of(record: ClientKey) -> Self {
        let der = &record.public_key;
        Self {
            sha256: digest(&SHA256, der).as_ref().try_into().expect("SHA-256 gives 32 bytes"),
            public_key: ParsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, der).ok(),
            record,
        }
    }

    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        self.public_key.as_ref().is_some_and(|key| key.verify_sig(message, signature).is_ok())
    }
}
