//! Buffers for payloads that may be secret.

use bytes::Bytes;
use zeroize::Zeroize as _;

/// Returns bytes that are wiped when their last handle is dropped.
#[must_use]
pub fn wiped(bytes: Vec<u8>) -> Bytes {
    Bytes::from_owner(Payload(bytes))
}

/// `Zeroizing` wipes a vector byte by byte, and a slice in bulk.
struct Payload(Vec<u8>);

impl AsRef<[u8]> for Payload {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Payload {
    fn drop(&mut self) {
        self.0.as_mut_slice().zeroize();
        self.0.spare_capacity_mut().zeroize();
    }
}
