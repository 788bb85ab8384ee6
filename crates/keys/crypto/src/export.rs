//! Encrypting data keys to a recipient's RSA key with OAEP (RFC 8017, 7.1; MGF1 with the same hash,
//! no label).

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rsa::{
    OAEP_SHA256_MGF1SHA256, OAEP_SHA384_MGF1SHA384, OAEP_SHA512_MGF1SHA512, OaepAlgorithm,
    OaepPublicEncryptingKey, PublicEncryptingKey,
};
use twinkeep_core::key::Algorithm;

use crate::backend::{Error, Failure, InvalidInput, PublicKey};
use crate::limits;

/// A recipient's public key with the algorithm to use.
pub struct Recipient {
    key: OaepPublicEncryptingKey,
    oaep: &'static OaepAlgorithm,
    fingerprint: String,
}

impl Recipient {
    /// Parses `SubjectPublicKeyInfo` in DER.
    ///
    /// # Errors
    /// [`Error::InvalidInput`] for another kind of key or algorithm.
    pub fn new(der: &[u8], algorithm: Algorithm) -> Result<Self, Error> {
        let invalid_input = |field, problem| Error::from(InvalidInput::Unfit { field, problem });
        let oaep = match algorithm {
            Algorithm::RsaOaepSha256 => &OAEP_SHA256_MGF1SHA256,
            Algorithm::RsaOaepSha384 => &OAEP_SHA384_MGF1SHA384,
            Algorithm::RsaOaepSha512 => &OAEP_SHA512_MGF1SHA512,
            _ => {
                return Err(invalid_input(
                    "wrapping_algorithm",
                    "must be one of the RSAES_OAEP algorithms",
                ));
            }
        };
        limits::check("public_key_der", der.len(), PublicKey::LEN_MAX, "send one RSA public key")?;
        let key = PublicEncryptingKey::from_der(der)
            .ok()
            .filter(|key| matches!(key.key_size_bits(), 2048 | 3072 | 4096));
        let key = key.and_then(|key| OaepPublicEncryptingKey::new(key).ok()).ok_or_else(|| {
            invalid_input(
                "public_key_der",
                "must be an RSA key of 2048, 3072 or 4096 bits, as SubjectPublicKeyInfo in DER",
            )
        })?;
        let fingerprint =
            digest(&SHA256, der).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Self { key, oaep, fingerprint })
    }

    /// Returns the SHA-256 of the public key in hex, for the audit record.
    #[must_use]
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Encrypts a data key.
    ///
    /// # Errors
    /// [`Error::InvalidInput`] if it does not fit the RSA key.
    pub fn encrypt(&self, data_key: &[u8]) -> Result<Vec<u8>, Error> {
        let max = self.key.max_plaintext_size(self.oaep);
        limits::check(
            "data key",
            data_key.len(),
            max,
            "use a shorter data key or a longer RSA key",
        )?;
        let mut exported = vec![0; self.key.ciphertext_size()];
        let encrypted = self.key.encrypt(self.oaep, data_key, &mut exported, None);
        encrypted.map_err(|_| Failure::Library { operation: "RSA encryption" })?;
        Ok(exported)
    }
}
