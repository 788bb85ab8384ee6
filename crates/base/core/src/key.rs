//! Key specs, usages, algorithms, and the state machine of a key.
//!
//! All numbers here are stored and signed; they are never reused.

pub use crate::closed_set::UnknownName;
use crate::closed_set::closed_set;

closed_set! {
    /// The kind and size of a key's material.
    KeySpec, "key spec", {
        /// 32 bytes for envelope format 1.
        Aes256 = 1, "AES_256";
        /// 32 bytes for HMAC-SHA-256.
        Hmac256 = 2, "HMAC_256";
        /// 48 bytes for HMAC-SHA-384.
        Hmac384 = 3, "HMAC_384";
        /// 64 bytes for HMAC-SHA-512.
        Hmac512 = 4, "HMAC_512";
        /// RSA with a modulus of 2048 bits.
        Rsa2048 = 5, "RSA_2048";
        /// RSA with a modulus of 3072 bits.
        Rsa3072 = 6, "RSA_3072";
        /// RSA with a modulus of 4096 bits.
        Rsa4096 = 7, "RSA_4096";
        /// NIST P-256.
        EcP256 = 8, "EC_P256";
        /// NIST P-384.
        EcP384 = 9, "EC_P384";
        /// NIST P-521.
        EcP521 = 10, "EC_P521";
        /// SECG secp256k1.
        EcP256k1 = 11, "EC_P256K1";
        /// Edwards25519 (RFC 8032).
        Ed25519 = 12, "ED25519";
        /// 16 bytes for envelope format 1, in an HSM.
        Aes128 = 13, "AES_128";
        /// 24 bytes for envelope format 1, in an HSM.
        Aes192 = 14, "AES_192";
        /// 16 bytes for CBC and ECB, in an HSM.
        Aes128Raw = 15, "AES_128_RAW";
        /// 24 bytes for CBC and ECB, in an HSM.
        Aes192Raw = 16, "AES_192_RAW";
        /// 32 bytes for CBC and ECB, in an HSM.
        Aes256Raw = 17, "AES_256_RAW";
        /// 32 bytes for AES-GCM without an envelope.
        Aes256Gcm = 18, "AES_256_GCM";
        /// ML-DSA-44 (FIPS 204).
        MlDsa44 = 19, "ML_DSA_44";
        /// ML-DSA-65 (FIPS 204).
        MlDsa65 = 20, "ML_DSA_65";
        /// ML-DSA-87 (FIPS 204).
        MlDsa87 = 21, "ML_DSA_87";
        /// ML-KEM-512 (FIPS 203).
        MlKem512 = 22, "ML_KEM_512";
        /// ML-KEM-768 (FIPS 203).
        MlKem768 = 23, "ML_KEM_768";
        /// ML-KEM-1024 (FIPS 203).
        MlKem1024 = 24, "ML_KEM_1024";
        /// 28 bytes for HMAC-SHA-224.
        Hmac224 = 25, "HMAC_224";
    }
}

closed_set! {
    /// What a key is for. One key has one usage, fixed when it is created.
    KeyUsage, "key usage", {
        /// Encrypt, decrypt, data keys.
        EncryptDecrypt = 1, "ENCRYPT_DECRYPT";
        /// Sign and verify.
        SignVerify = 2, "SIGN_VERIFY";
        /// Generate and verify message authentication codes.
        GenerateVerifyMac = 3, "GENERATE_VERIFY_MAC";
        /// Derive shared secrets with ECDH.
        KeyAgreement = 4, "KEY_AGREEMENT";
        /// Encapsulate and decapsulate shared secrets.
        EncapsulateDecapsulate = 5, "ENCAPSULATE_DECAPSULATE";
    }
}

closed_set! {
    /// An algorithm that a caller can name in a request.
    Algorithm, "algorithm", {
        /// Envelope format 1: AES-GCM, in the suite of the key's backend.
        SymmetricDefault = 1, "SYMMETRIC_DEFAULT";
        /// RSAES-OAEP with SHA-256 (RFC 8017, 7.1).
        RsaOaepSha256 = 2, "RSAES_OAEP_SHA_256";
        /// RSAES-OAEP with SHA-384.
        RsaOaepSha384 = 3, "RSAES_OAEP_SHA_384";
        /// RSAES-OAEP with SHA-512.
        RsaOaepSha512 = 4, "RSAES_OAEP_SHA_512";
        /// RSASSA-PSS with SHA-256, salt as long as the digest (RFC 8017, 8.1).
        RsaPssSha256 = 5, "RSASSA_PSS_SHA_256";
        /// RSASSA-PSS with SHA-384.
        RsaPssSha384 = 6, "RSASSA_PSS_SHA_384";
        /// RSASSA-PSS with SHA-512.
        RsaPssSha512 = 7, "RSASSA_PSS_SHA_512";
        /// RSASSA-PKCS1-v1_5 with SHA-256 (RFC 8017, 8.2).
        RsaPkcs1Sha256 = 8, "RSASSA_PKCS1_V1_5_SHA_256";
        /// RSASSA-PKCS1-v1_5 with SHA-384.
        RsaPkcs1Sha384 = 9, "RSASSA_PKCS1_V1_5_SHA_384";
        /// RSASSA-PKCS1-v1_5 with SHA-512.
        RsaPkcs1Sha512 = 10, "RSASSA_PKCS1_V1_5_SHA_512";
        /// ECDSA with SHA-256, DER signature (FIPS 186-5).
        EcdsaSha256 = 11, "ECDSA_SHA_256";
        /// ECDSA with SHA-384, DER signature.
        EcdsaSha384 = 12, "ECDSA_SHA_384";
        /// ECDSA with SHA-512, DER signature.
        EcdsaSha512 = 13, "ECDSA_SHA_512";
        /// PureEdDSA on edwards25519 (RFC 8032, 5.1).
        Ed25519 = 14, "ED25519_SHA_512";
        /// HMAC with SHA-256 (FIPS 198-1).
        HmacSha256 = 15, "HMAC_SHA_256";
        /// HMAC with SHA-384.
        HmacSha384 = 16, "HMAC_SHA_384";
        /// HMAC with SHA-512.
        HmacSha512 = 17, "HMAC_SHA_512";
        /// AES-CBC (NIST SP 800-38A, 6.2) with padding (RFC 5652, 6.3). Not authenticated.
        AesCbcPkcs7 = 18, "AES_CBC_PKCS7";
        /// AES-CBC of whole blocks. Not authenticated.
        AesCbc = 19, "AES_CBC";
        /// AES-ECB (NIST SP 800-38A, 6.1) with padding. Not authenticated, and equal blocks show.
        AesEcbPkcs7 = 20, "AES_ECB_PKCS7";
        /// AES-ECB of whole blocks. Not authenticated, and equal blocks show.
        AesEcb = 21, "AES_ECB";
        /// AES-GCM (NIST SP 800-38D) under the key itself: a random IV of 12 bytes, the ciphertext,
        /// a tag of 16 bytes.
        AesGcm = 22, "AES_GCM";
        /// Pure ML-DSA (FIPS 204), with randomized signatures.
        MlDsaShake256 = 23, "ML_DSA_SHAKE_256";
        /// ML-KEM (FIPS 203).
        MlKem = 24, "ML_KEM";
        /// ECDH (NIST SP 800-56A, 5.7.1.2), without a key derivation function.
        Ecdh = 25, "ECDH";
        /// RSAES-OAEP with SHA-1. Only software keys have it, so [`KeySpec::algorithms`] omits it.
        RsaOaepSha1 = 26, "RSAES_OAEP_SHA_1";
        /// HMAC with SHA-224.
        HmacSha224 = 40, "HMAC_SHA_224";
    }
}

impl KeySpec {
    /// Returns the usages that a key of this spec can be created for, the usual one first.
    #[must_use]
    pub const fn usages(self) -> &'static [KeyUsage] {
        match self {
            Self::Aes128 | Self::Aes192 | Self::Aes256 | Self::Aes256Gcm => {
                &[KeyUsage::EncryptDecrypt]
            }
            Self::Aes128Raw | Self::Aes192Raw | Self::Aes256Raw => &[KeyUsage::EncryptDecrypt],
            Self::Hmac224 | Self::Hmac256 | Self::Hmac384 | Self::Hmac512 => {
                &[KeyUsage::GenerateVerifyMac]
            }
            Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096 => {
                &[KeyUsage::SignVerify, KeyUsage::EncryptDecrypt]
            }
            Self::EcP256 | Self::EcP384 | Self::EcP521 => {
                &[KeyUsage::SignVerify, KeyUsage::KeyAgreement]
            }
            Self::EcP256k1 | Self::Ed25519 => &[KeyUsage::SignVerify],
            Self::MlDsa44 | Self::MlDsa65 | Self::MlDsa87 => &[KeyUsage::SignVerify],
            Self::MlKem512 | Self::MlKem768 | Self::MlKem1024 => {
                &[KeyUsage::EncapsulateDecapsulate]
            }
        }
    }

    /// Returns the usage of a key that is created without one; `None` for RSA, which needs a
    /// choice.
    #[must_use]
    pub const fn default_usage(self) -> Option<KeyUsage> {
        if self.modulus_bytes().is_some() { None } else { Some(self.usages()[0]) }
    }

    /// Tells whether this is an ML-DSA or ML-KEM spec.
    #[must_use]
    pub const fn is_post_quantum(self) -> bool {
        matches!(self, Self::MlDsa44 | Self::MlDsa65 | Self::MlDsa87)
            || matches!(self, Self::MlKem512 | Self::MlKem768 | Self::MlKem1024)
    }

    /// Returns the algorithms of a key of this spec and usage, the default first; none where the
    /// two do not go together.
    #[must_use]
    pub const fn algorithms(self, usage: KeyUsage) -> &'static [Algorithm] {
        use Algorithm as A;
        match (self, usage) {
            (Self::Aes128 | Self::Aes192 | Self::Aes256, KeyUsage::EncryptDecrypt) => {
                &[A::SymmetricDefault]
            }
            // Never beside GCM: who may encrypt single blocks computes its key stream and its hash
            // key.
            (Self::Aes128Raw | Self::Aes192Raw | Self::Aes256Raw, KeyUsage::EncryptDecrypt) => {
                &[A::AesCbcPkcs7, A::AesCbc, A::AesEcbPkcs7, A::AesEcb]
            }
            (Self::Aes256Gcm, KeyUsage::EncryptDecrypt) => &[A::AesGcm],
            (Self::Hmac224, KeyUsage::GenerateVerifyMac) => &[A::HmacSha224],
            (Self::Hmac256, KeyUsage::GenerateVerifyMac) => &[A::HmacSha256],
            (Self::Hmac384, KeyUsage::GenerateVerifyMac) => &[A::HmacSha384],
            (Self::Hmac512, KeyUsage::GenerateVerifyMac) => &[A::HmacSha512],
            (Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096, KeyUsage::SignVerify) => &[
                A::RsaPssSha256,
                A::RsaPssSha384,
                A::RsaPssSha512,
                A::RsaPkcs1Sha256,
                A::RsaPkcs1Sha384,
                A::RsaPkcs1Sha512,
            ],
            (Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096, KeyUsage::EncryptDecrypt) => {
                &[A::RsaOaepSha256, A::RsaOaepSha384, A::RsaOaepSha512]
            }
            (Self::EcP256 | Self::EcP256k1, KeyUsage::SignVerify) => &[A::EcdsaSha256],
            (Self::EcP384, KeyUsage::SignVerify) => &[A::EcdsaSha384],
            (Self::EcP521, KeyUsage::SignVerify) => &[A::EcdsaSha512],
            (Self::Ed25519, KeyUsage::SignVerify) => &[A::Ed25519],
            (Self::EcP256 | Self::EcP384 | Self::EcP521, KeyUsage::KeyAgreement) => &[A::Ecdh],
            (Self::MlDsa44 | Self::MlDsa65 | Self::MlDsa87, KeyUsage::SignVerify) => {
                &[A::MlDsaShake256]
            }
            (
                Self::MlKem512 | Self::MlKem768 | Self::MlKem1024,
                KeyUsage::EncapsulateDecapsulate,
            ) => &[A::MlKem],
            _ => &[],
        }
    }

    /// Tells whether the key has a public half that `GetPublicKey` can hand out.
    #[must_use]
    pub const fn is_asymmetric(self) -> bool {
        self.secret_bytes().is_none()
    }

    /// Tells whether its ciphertexts are envelopes, which name their key and are authenticated.
    #[must_use]
    pub const fn makes_envelopes(self) -> bool {
        matches!(self, Self::Aes128 | Self::Aes192 | Self::Aes256)
    }

    /// Tells whether a software key of this spec and usage also has [`Algorithm::RsaOaepSha1`].
    #[must_use]
    pub const fn has_oaep_sha1(self, usage: KeyUsage) -> bool {
        self.modulus_bytes().is_some() && matches!(usage, KeyUsage::EncryptDecrypt)
    }

    /// Tells whether this is an HMAC spec.
    #[must_use]
    pub const fn is_hmac(self) -> bool {
        matches!(self.usages()[0], KeyUsage::GenerateVerifyMac)
    }

    /// Returns the length of a generated symmetric key in bytes; `None` for key pairs.
    #[must_use]
    pub const fn secret_bytes(self) -> Option<usize> {
        match self {
            Self::Aes128 | Self::Aes128Raw => Some(16),
            Self::Aes192 | Self::Aes192Raw => Some(24),
            Self::Aes256 | Self::Aes256Raw | Self::Aes256Gcm | Self::Hmac256 => Some(32),
            Self::Hmac224 => Some(28),
            Self::Hmac384 => Some(48),
            Self::Hmac512 => Some(64),
            Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096 => None,
            Self::EcP256 | Self::EcP384 | Self::EcP521 | Self::EcP256k1 | Self::Ed25519 => None,
            Self::MlDsa44 | Self::MlDsa65 | Self::MlDsa87 => None,
            Self::MlKem512 | Self::MlKem768 | Self::MlKem1024 => None,
        }
    }

    /// Returns the length of an RSA key's modulus in bytes; `None` for other keys.
    #[must_use]
    pub const fn modulus_bytes(self) -> Option<usize> {
        match self {
            Self::Rsa2048 => Some(256),
            Self::Rsa3072 => Some(384),
            Self::Rsa4096 => Some(512),
            _ => None,
        }
    }
}

closed_set! {
    /// The lifecycle state of a key or key version.
    KeyState, "key state", {
        /// In use.
        Enabled = 1, "ENABLED";
        /// Refuses use until it is enabled again.
        Disabled = 2, "DISABLED";
        /// Refuses use; its material is destroyed when the waiting time is over.
        PendingDeletion = 3, "PENDING_DELETION";
        /// Its material is permanently destroyed; the id stays reserved.
        Destroyed = 4, "DESTROYED";
        /// Refuses use until its imported material is imported again.
        PendingImport = 5, "PENDING_IMPORT";
    }
}

closed_set! {
    /// What can happen to a key.
    KeyEvent, "key event", {
        /// An administrator lets the key be used.
        Enable = 1, "ENABLE";
        /// An administrator stops the use of the key.
        Disable = 2, "DISABLE";
        /// An administrator has the key deleted after a waiting time.
        ScheduleDeletion = 3, "SCHEDULE_DELETION";
        /// An administrator changes their mind within the waiting time.
        CancelDeletion = 4, "CANCEL_DELETION";
        /// The waiting time is over by the replicated clock.
        DeletionDue = 5, "DELETION_DUE";
    }
}

/// An event that the state of the key does not allow.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode,
)]
#[error("the key is {from}, which does not allow {event}")]
pub struct IllegalTransition {
    /// The state that the key is in.
    #[n(0)]
    pub from: KeyState,
    /// What was asked of it.
    #[n(1)]
    pub event: KeyEvent,
}

impl IllegalTransition {
    /// Tells whether the key is already where the event would bring it: who asked has what they
    /// want.
    #[must_use]
    pub const fn is_redundant(&self) -> bool {
        use KeyEvent::{Disable, Enable, ScheduleDeletion};
        use KeyState::{Disabled, Enabled, PendingDeletion};
        matches!(
            (self.from, self.event),
            (Enabled, Enable) | (Disabled, Disable) | (PendingDeletion, ScheduleDeletion)
        )
    }
}

impl KeyState {
    /// Returns the state after an event: the one table of all legal moves.
    ///
    /// # Errors
    /// [`IllegalTransition`] for every pair that the table does not list.
    pub fn on(self, event: KeyEvent) -> Result<Self, IllegalTransition> {
        use KeyEvent::{CancelDeletion, DeletionDue, Disable, Enable, ScheduleDeletion};
        use KeyState::{Destroyed, Disabled, Enabled, PendingDeletion, PendingImport};
        Ok(match (self, event) {
            (Enabled, Disable) => Disabled,
            (Disabled, Enable) => Enabled,
            (Enabled | Disabled | PendingImport, ScheduleDeletion) => PendingDeletion,
            // Or the state before the deletion was scheduled: see `Lifecycle::idle_state`.
            (PendingDeletion, CancelDeletion) => Enabled,
            (PendingDeletion, DeletionDue) => Destroyed,
            (from, event) => return Err(IllegalTransition { from, event }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifecycle_matrix_has_exactly_these_legal_moves() {
        let mut matrix = String::new();
        for from in KeyState::ALL {
            for event in KeyEvent::ALL {
                if let Ok(to) = from.on(*event) {
                    matrix += &format!("{from} --{event}--> {to}\n");
                }
            }
        }
        assert_eq!(
            matrix,
            "ENABLED --DISABLE--> DISABLED\nENABLED --SCHEDULE_DELETION--> \
             PENDING_DELETION\nDISABLED --ENABLE--> ENABLED\nDISABLED --SCHEDULE_DELETION--> \
             PENDING_DELETION\nPENDING_DELETION --CANCEL_DELETION--> ENABLED\nPENDING_DELETION \
             --DELETION_DUE--> DESTROYED\nPENDING_IMPORT --SCHEDULE_DELETION--> PENDING_DELETION\n"
        );
    }

    #[test]
    fn every_spec_has_algorithms_for_each_of_its_usages_and_no_other() {
        for spec in KeySpec::ALL {
            for usage in KeyUsage::ALL {
                let listed = spec.usages().contains(usage);
                assert_eq!(listed, !spec.algorithms(*usage).is_empty(), "{spec} for {usage}");
            }
        }
    }

    #[test]
    fn unknown_name_error_lists_the_known_names() {
        let error = "AES_257".parse::<KeySpec>().unwrap_err().to_string();
        assert!(
            error.starts_with(
                "`AES_257` is not a valid key spec; possible values: AES_256, HMAC_256"
            ),
            "{error}"
        );
    }
}
