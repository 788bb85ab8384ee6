//! The certificate that is stored with a key. It has its own row, because every call reads the
//! key's record.

use crate::id::{KeyId, KeyVersionNumber};
use crate::record::impl_record;

/// The certificate chain of a key. Row: `key-certificate/`, key id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct KeyCertificate {
    /// The key.
    #[n(0)]
    pub key: KeyId,
    /// The version whose public key the first certificate contains.
    #[n(1)]
    pub version: KeyVersionNumber,
    /// The certificate, followed by its issuers.
    #[n(2)]
    pub pem: String,
}

impl KeyCertificate {
    /// The prefix of all rows of this kind.
    pub const PREFIX: &[u8] = b"key-certificate/";
}

impl_record!(KeyCertificate in Cluster, key: KeyId => [Self::PREFIX, key.as_bytes()]);
