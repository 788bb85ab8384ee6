//! The text flag of a ciphertext of any suite.
//!
//! Alibaba's OpenAPI returns a plaintext in base64, unless its ciphertext has this flag. A flagged
//! ciphertext is an ordinary one under [`Context::for_text`](crate::Context::for_text), whose
//! fourth byte is then set to 1. The context authenticates the flag: a ciphertext whose flag was
//! set or cleared afterwards is decrypted under the wrong context, and fails.

use crate::ciphertext::{FLAGS_AT, Header, NO_FLAGS, TEXT_FLAG};

/// Sets the flag of a ciphertext that was encrypted under a text context.
pub fn set_flag(blob: &mut [u8]) {
    if let Some(flags) = blob.get_mut(FLAGS_AT) {
        *flags = TEXT_FLAG;
    }
}

/// Tells whether a ciphertext has the flag. Only a successful decryption makes that trustworthy.
#[must_use]
pub fn has_flag(blob: &[u8]) -> bool {
    Header::parse(blob).is_ok() && blob[FLAGS_AT] == TEXT_FLAG
}

/// Returns what to decrypt under the text context, or `None` if the ciphertext has no flag.
#[must_use]
pub fn without_flag(blob: &[u8]) -> Option<Vec<u8>> {
    has_flag(blob).then(|| {
        let mut blob = blob.to_vec();
        blob[FLAGS_AT] = NO_FLAGS;
        blob
    })
}
