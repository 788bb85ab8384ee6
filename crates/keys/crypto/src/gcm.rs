//! What all backends share of `AES_GCM`: a ciphertext is the IV, the encrypted bytes and the tag.

use twinkeep_envelope::Context;

use crate::{Error, InvalidInput};

/// Length of the IV in bytes.
pub const IV_LEN: usize = 12;
/// Length of the tag in bytes.
pub const TAG_LEN: usize = 16;

/// Returns GCM's associated data.
///
/// # Errors
/// [`Error::InvalidInput`] for an encryption context, which other implementations could not encode.
pub fn associated_data<'a>(context: &Context<'a>) -> Result<&'a [u8], Error> {
    let problem = "cannot be used with AES_GCM; send aad instead, or use an AES_256 key";
    context
        .as_raw()
        .ok_or_else(|| InvalidInput::Unfit { field: "encryption context", problem }.into())
}
