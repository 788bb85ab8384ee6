//! The size limits of encryption. Symmetric transit keys have higher ones, because Vault has.

use twinkeep_core::record::KeyRecord;
use twinkeep_crypto::transit::INPUT_BYTES_MAX;
use twinkeep_pipeline::Authorized;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::{CIPHERTEXT_BYTES_MAX, PLAINTEXT_BYTES_MAX, check};
use twinkeep_pipeline::parse::field::{self, ContextFields};
use twinkeep_pipeline::state::records::Cached;

pub(super) fn takes_long_inputs(key: &KeyRecord) -> bool {
    key.lifecycle.transit.is_some() && key.spec.makes_envelopes()
}

pub(super) fn check_encryption(
    key: &Authorized<'_, Cached<KeyRecord>>,
    fields: ContextFields,
    plaintext: &[u8],
    aad: &[u8],
    derivation_context: &[u8],
) -> Result<(), CallError> {
    let hint = "encrypt the data with a data key (GenerateDataKey) and store the encrypted data \
                key with it";
    if takes_long_inputs(key.resource()) {
        let len = plaintext.len() + aad.len() + derivation_context.len();
        return Ok(check("plaintext with its contexts", len, INPUT_BYTES_MAX, hint)?);
    }
    check("plaintext", plaintext.len(), PLAINTEXT_BYTES_MAX, hint)?;
    field::context(fields, &[], aad).map(drop)
}

/// Only the request's size limits what a symmetric transit key decrypts.
pub(super) fn check_decryption(
    key: &KeyRecord,
    fields: ContextFields,
    ciphertext: &[u8],
    aad: &[u8],
) -> Result<(), CallError> {
    if takes_long_inputs(key) {
        return Ok(());
    }
    check_ciphertext(ciphertext)?;
    field::context(fields, &[], aad).map(drop)
}

pub(super) fn check_ciphertext(ciphertext: &[u8]) -> Result<(), CallError> {
    let hint = "only a symmetric transit key produces a longer ciphertext";
    Ok(check("ciphertext", ciphertext.len(), CIPHERTEXT_BYTES_MAX, hint)?)
}
