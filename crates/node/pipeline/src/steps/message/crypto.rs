//! Messages of the crypto service.

use super::{product, request};

const DERIVATION: &str = "derivation-sha256";

request!(EncryptRequest, |m, a| {
    a.key(&m.key_id);
    a.derivation(DERIVATION, &m.derivation_context);
    a.context(&m.encryption_context, &m.aad);
    a.algorithm(m.algorithm);
    a.input_bytes = m.plaintext.len();
});
product!(EncryptResponse, |m| m.ciphertext.len());

request!(DecryptRequest, |m, a| {
    a.key_of(&m.key_id, &m.ciphertext);
    a.derivation(DERIVATION, &m.derivation_context);
    a.context(&m.encryption_context, &m.aad);
    a.algorithm(m.algorithm);
    a.input_bytes = m.ciphertext.len();
});
product!(DecryptResponse, |m| m.plaintext.len());

// The record has the source context, which identifies the data that was decrypted.
request!(ReEncryptRequest, |m, a| {
    a.key_of(&m.source_key_id, &m.ciphertext);
    a.key(&m.destination_key_id);
    a.derivation(DERIVATION, &m.source_derivation_context);
    a.derivation("destination-derivation-sha256", &m.destination_derivation_context);
    a.context(&m.source_encryption_context, &m.source_aad);
    a.algorithm(m.source_algorithm);
    a.input_bytes = m.ciphertext.len();
});
product!(ReEncryptResponse, |m| m.ciphertext.len());

request!(GenerateDataKeyRequest, |m, a| {
    a.key(&m.key_id);
    a.derivation(DERIVATION, &m.derivation_context);
    a.context(&m.encryption_context, &m.aad);
});
product!(GenerateDataKeyResponse, |m| m.plaintext.len() + m.ciphertext.len());

request!(GenerateDataKeyWithoutPlaintextRequest, |m, a| {
    a.key(&m.key_id);
    a.derivation(DERIVATION, &m.derivation_context);
    a.context(&m.encryption_context, &m.aad);
});
product!(GenerateDataKeyWithoutPlaintextResponse, |m| m.ciphertext.len());

request!(SignRequest, |m, a| {
    a.key(&m.key_id);
    a.derivation(DERIVATION, &m.derivation_context);
    a.algorithm(m.algorithm);
    a.input_bytes = m.message.len();
});
product!(SignResponse, |m| m.signature.len());

request!(VerifyRequest, |m, a| {
    a.key(&m.key_id);
    a.derivation(DERIVATION, &m.derivation_context);
    a.algorithm(m.algorithm);
    a.input_bytes = m.message.len() + m.signature.len();
});
product!(VerifyResponse);

request!(GenerateMacRequest, |m, a| {
    a.key(&m.key_id);
    a.algorithm(m.algorithm);
    a.input_bytes = m.message.len();
});
product!(GenerateMacResponse, |m| m.mac.len());

request!(VerifyMacRequest, |m, a| {
    a.key(&m.key_id);
    a.algorithm(m.algorithm);
    a.input_bytes = m.message.len() + m.mac.len();
});
product!(VerifyMacResponse);

request!(GetPublicKeyRequest, |m, a| {
    a.key(&m.key_id);
    a.derivation(DERIVATION, &m.derivation_context);
});
product!(GetPublicKeyResponse, |m| m.public_key_der.len());

request!(GenerateRandomRequest, |_m, _a| ());
product!(GenerateRandomResponse, |m| m.data.len());

request!(GenerateDataKeyPairRequest, |m, a| {
    a.key(&m.key_id);
    a.context(&m.encryption_context, &m.aad);
    a.choice("spec", m.key_pair_spec().as_str_name(), "KEY_SPEC_");
});
product!(GenerateDataKeyPairResponse, |m| m.private_key_plaintext.len()
    + m.private_key_ciphertext.len());

request!(GenerateDataKeyPairWithoutPlaintextRequest, |m, a| {
    a.key(&m.key_id);
    a.context(&m.encryption_context, &m.aad);
    a.choice("spec", m.key_pair_spec().as_str_name(), "KEY_SPEC_");
});
product!(GenerateDataKeyPairWithoutPlaintextResponse, |m| m.private_key_ciphertext.len());

request!(GenerateAndExportDataKeyRequest, |m, a| {
    a.key(&m.key_id);
    a.context(&m.encryption_context, &m.aad);
});
product!(GenerateAndExportDataKeyResponse, |m| m.exported_data_key.len() + m.ciphertext.len());

request!(ExportDataKeyRequest, |m, a| {
    a.key_of(&m.key_id, &m.ciphertext);
    a.context(&m.encryption_context, &m.aad);
    a.input_bytes = m.ciphertext.len();
});
product!(ExportDataKeyResponse, |m| m.exported_data_key.len());

request!(DeriveSharedSecretRequest, |m, a| {
    a.key(&m.key_id);
    a.algorithm(m.algorithm);
    a.input_bytes = m.public_key_der.len();
});
product!(DeriveSharedSecretResponse, |m| m.shared_secret.len());

request!(EncapsulateRequest, |m, a| {
    a.key(&m.key_id);
    a.algorithm(m.algorithm);
});
product!(EncapsulateResponse, |m| m.shared_secret.len() + m.ciphertext.len());

request!(DecapsulateRequest, |m, a| {
    a.key(&m.key_id);
    a.algorithm(m.algorithm);
    a.input_bytes = m.ciphertext.len();
});
product!(DecapsulateResponse, |m| m.shared_secret.len());
