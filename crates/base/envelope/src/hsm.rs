//! The ciphertexts of keys in an HSM: format 1, suites 0x10 and 0x11. The bytes around the cipher;
//! the HSM does the rest.
//!
//! | size | field                                                  |
//! |-----:|--------------------------------------------------------|
//! | 24   | header as in [`crate::ciphertext`], with this suite    |
//! | 16   | salt, random; suite 0x11 only                          |
//! | 12   | IV, random                                             |
//! | n    | AES-GCM ciphertext                                     |
//! | 16   | tag                                                    |
//!
//! The associated data is `header || salt || h`, where `h` is the SHA-256 of the encoded
//! [`Context`]. Neither suite commits to its key: no derived byte may leave the HSM.

use ring::rand::{SecureRandom as _, SystemRandom};

use crate::ciphertext::{Header, InvalidCiphertext, LABEL, MAGIC};
use crate::context::Context;
use crate::frame::{PREFIX_LEN, VERSION};
use crate::secret::RandomnessFailed;

/// Length of the IV in bytes.
pub const IV_LEN: usize = 12;
/// Length of the tag in bytes.
pub const TAG_LEN: usize = 16;

/// How an HSM encrypts with a key version; fixed when that is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suite {
    /// Under the key itself, which bears a limited number of random IVs.
    Direct = 0x10,
    /// Under an AES-256 key for each message, derived in counter mode with AES-CMAC (NIST SP
    /// 800-108r1, 4.1).
    Derived = 0x11,
}

impl Suite {
    /// Returns the bytes that it adds to a plaintext.
    #[must_use]
    pub const fn overhead_bytes(self) -> usize {
        self.front_len() + IV_LEN + TAG_LEN
    }

    /// Returns the suite that a blob says it is of, if that is one of these.
    #[must_use]
    pub fn of(blob: &[u8]) -> Option<Self> {
        let [MAGIC, VERSION, number, ..] = blob else { return None };
        [Self::Direct, Self::Derived].into_iter().find(|suite| *suite as u8 == *number)
    }

    /// Length of header and salt.
    const fn front_len(self) -> usize {
        match self {
            Self::Direct => PREFIX_LEN,
            Self::Derived => PREFIX_LEN + 16,
        }
    }
}

/// What one message is bound to.
#[derive(Debug)]
pub struct Binding {
    suite: Suite,
    associated_data: Vec<u8>,
}

impl Binding {
    /// Begins a message.
    pub fn fresh(
        suite: Suite,
        header: &Header,
        context: &Context<'_>,
    ) -> Result<Self, RandomnessFailed> {
        let mut front = header.prefix().to_vec();
        front[2] = suite as u8;
        front.resize(suite.front_len(), 0);
        SystemRandom::new().fill(&mut front[PREFIX_LEN..]).map_err(|_| RandomnessFailed)?;
        Ok(Self::new(suite, &front, context))
    }

    /// Takes apart a blob of this very suite and key version; the second part is IV, ciphertext and
    /// tag.
    pub fn split<'a>(
        suite: Suite,
        header: &Header,
        context: &Context<'_>,
        blob: &'a [u8],
    ) -> Result<(Self, &'a [u8]), InvalidCiphertext> {
        if Suite::of(blob) != Some(suite) || Header::parse(blob) != Ok(*header) {
            return Err(InvalidCiphertext);
        }
        let (front, body) = blob.split_at(suite.front_len());
        Ok((Self::new(suite, front, context), body))
    }

    fn new(suite: Suite, front: &[u8], context: &Context<'_>) -> Self {
        Self { suite, associated_data: [front, &context.hash()].concat() }
    }

    /// Returns GCM's associated data.
    #[must_use]
    pub fn associated_data(&self) -> &[u8] {
        &self.associated_data
    }

    /// Returns what follows the 32-bit counter in the derivation: label, 0x00, associated data, 256
    /// as u32. `None` in suite 0x10.
    #[must_use]
    pub fn fixed_input(&self) -> Option<Vec<u8>> {
        let parts = [LABEL.as_bytes(), &[0], &self.associated_data, &256_u32.to_be_bytes()];
        (self.suite == Suite::Derived).then(|| parts.concat())
    }

    /// Returns the blob of IV, ciphertext and tag.
    #[must_use]
    pub fn join(&self, body: &[u8]) -> Vec<u8> {
        [&self.associated_data[..self.suite.front_len()], body].concat()
    }
}
