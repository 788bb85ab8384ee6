//! The certificate that is stored with a key. It has its own row, because every call reads the
//! key's record.

use crate::id::{KeyId, KeyVersionNumber};
use crate::record::Record;
use crate::state::Table;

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

impl Record for KeyCertificate {
    const TABLE: Table = Table::Cluster;
    type Id = KeyId;

    fn row(key: &KeyId) -> Vec<u8> {
        [Self::PREFIX, key.as_bytes().as_slice()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&self.key)
    }
}
