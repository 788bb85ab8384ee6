//! Crypto requests whose key may be named only in their ciphertext.

use super::in_code;

const DERIVATION: &str = "derivation-sha256";

in_code!(DecryptRequest, |m, a| {
    a.key_of(&m.key_id, &m.ciphertext);
    a.derivation(DERIVATION, &m.derivation_context);
});

// The record has the source context, which identifies the data that was decrypted.
in_code!(ReEncryptRequest, |m, a| {
    a.key_of(&m.source_key_id, &m.ciphertext);
    a.key(&m.destination_key_id);
    a.derivation(DERIVATION, &m.source_derivation_context);
    a.derivation("destination-derivation-sha256", &m.destination_derivation_context);
});

in_code!(ExportDataKeyRequest, |m, a| a.key_of(&m.key_id, &m.ciphertext));
