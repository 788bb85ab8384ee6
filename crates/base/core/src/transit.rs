//! Transit keys, which behave like the keys of Vault's transit engine (ADR 72).

use crate::closed_set::closed_set;
use crate::id::KeyVersionNumber;
use crate::key::KeySpec;

/// The specs that a transit key can have.
pub const SPECS: [KeySpec; 9] = [
    KeySpec::Aes256,
    KeySpec::Hmac256,
    KeySpec::Rsa2048,
    KeySpec::Rsa3072,
    KeySpec::Rsa4096,
    KeySpec::EcP256,
    KeySpec::EcP384,
    KeySpec::EcP521,
    KeySpec::Ed25519,
];

/// The highest number of an imported version. Later rotations must not reach the numbers of the
/// next incarnation.
pub const IMPORTED_NUMBER_MAX: u32 = 4095;

/// Returns how many versions a key can be imported with. They must fit into one command.
#[must_use]
pub const fn imported_versions_max(spec: KeySpec) -> usize {
    if spec.is_asymmetric() { 256 } else { 2048 }
}

closed_set! {
    /// The cipher that Vault used with the imported versions of a symmetric key.
    Cipher, "cipher", {
        /// AES-256-GCM. Also the value for keys of other specs.
        Aes256Gcm = 0, "AES_256_GCM";
        /// AES-128-GCM.
        Aes128Gcm = 1, "AES_128_GCM";
        /// ChaCha20-Poly1305 (RFC 8439).
        ChaCha20Poly1305 = 2, "CHACHA20_POLY1305";
    }
}

/// The fields that only a transit key has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Transit {
    /// Whether callers select a subkey with a derivation context.
    #[n(0)]
    pub derived: bool,
    /// The cipher of Vault's ciphertexts.
    #[n(1)]
    pub cipher: Cipher,
    /// The oldest version that exists.
    #[n(2)]
    pub first: KeyVersionNumber,
    /// The oldest version that may be used at all.
    #[n(3)]
    pub min_decryption: KeyVersionNumber,
    /// The oldest version that may encrypt, sign and generate MACs. Never below `min_decryption`.
    #[n(4)]
    pub min_encryption: Option<KeyVersionNumber>,
    /// The length of generated HMAC keys, unless it is 32.
    #[n(5)]
    pub hmac_key_bytes: Option<u16>,
}

/// A change of the minimum versions. `None` keeps a minimum, and 0 removes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct MinVersions {
    /// For [`Transit::min_decryption`].
    #[n(0)]
    pub decryption: Option<u32>,
    /// For [`Transit::min_encryption`].
    #[n(1)]
    pub encryption: Option<u32>,
}

impl Transit {
    /// Returns the fields of a key that starts at version 1.
    #[must_use]
    pub const fn new(derived: bool, cipher: Cipher) -> Self {
        let first = KeyVersionNumber::FIRST;
        Self {
            derived,
            cipher,
            first,
            min_decryption: first,
            min_encryption: None,
            hmac_key_bytes: None,
        }
    }

    /// Applies a change; `None` unless decryption <= encryption <= `primary` holds afterwards.
    #[must_use]
    pub fn with(mut self, change: MinVersions, primary: KeyVersionNumber) -> Option<Self> {
        let first = self.first;
        let existing = |number| KeyVersionNumber::new(number).ok().map(|n| n.max(first));
        if let Some(number) = change.decryption {
            self.min_decryption = existing(number).unwrap_or(first);
        }
        if let Some(number) = change.encryption {
            self.min_encryption = existing(number);
        }
        (self.min_decryption..=primary).contains(&self.oldest_encrypting()).then_some(self)
    }

    /// Returns the oldest version that may encrypt, sign and generate MACs.
    #[must_use]
    pub fn oldest_encrypting(&self) -> KeyVersionNumber {
        self.min_encryption.unwrap_or(self.min_decryption)
    }

    /// Raises the minimums to those of `later`, but not above `primary`.
    pub fn at_least(self, later: Self, primary: KeyVersionNumber) -> Self {
        let min_decryption = self.min_decryption.max(later.min_decryption).min(primary);
        let min_encryption = self.min_encryption.max(later.min_encryption);
        let min_encryption = min_encryption.map(|number| number.clamp(min_decryption, primary));
        Self { min_decryption, min_encryption, ..self }
    }
}
