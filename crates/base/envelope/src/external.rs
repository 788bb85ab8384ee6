//! The ciphertexts of external keys: format 1, suite 0x20. Decrypting needs both the external key
//! and the key version's inner key.
//!
//! | size | field                                                                     |
//! |-----:|---------------------------------------------------------------------------|
//! | 24   | header as in [`crate::ciphertext`], with this suite                       |
//! | 1    | m, the length of the proxy's metadata: 0 to 20                            |
//! | 1    | v, the length of the proxy's IV: 12 or 16                                 |
//! | m+v  | metadata and IV                                                           |
//! | 48   | a random share of 32 bytes, encrypted by the proxy, and its tag           |
//! | 76+n | salt, commitment, IV, ciphertext and tag as in suite 1, under the data key |
//!
//! `data key = KDF(inner key, "kms-external-v1", all bytes before the salt || share)`. The proxy's
//! associated data is the header. The proxy sees only the share, which is useless without the inner
//! key, and learns neither the plaintext's size nor its context.

use zeroize::Zeroizing;

use crate::ciphertext::{Header, InvalidCiphertext, LABEL, MAGIC};
use crate::context::Context;
use crate::frame::{self, PREFIX_LEN, Randomness, SealError, VERSION};
use crate::kdf;
use crate::secret::{ExposeKey, OpenKey};

const SUITE: u8 = 0x20;
const DATA_KEY_LABEL: &str = "kms-external-v1";
const METADATA_LEN_MAX: usize = 20;
const IV_LENS: [usize; 2] = [12, 16];
const TAG_LEN: usize = 16;
const FIXED_LEN: usize = frame::OVERHEAD_BYTES + 2 + OpenKey::LEN + TAG_LEN;

/// Fewest bytes that the suite adds to a plaintext.
pub const OVERHEAD_BYTES_MIN: usize = FIXED_LEN + IV_LENS[0];
/// Most bytes that the suite adds to a plaintext.
pub const OVERHEAD_BYTES_MAX: usize = FIXED_LEN + IV_LENS[1] + METADATA_LEN_MAX;

/// Tells whether a blob claims to be of this suite.
pub(crate) fn is_suite_of(blob: &[u8]) -> bool {
    matches!(blob, [MAGIC, VERSION, SUITE, ..])
}

/// Returns the associated data under which the proxy encrypts a key version's shares.
#[must_use]
pub fn associated_data(header: &Header) -> [u8; PREFIX_LEN] {
    let mut prefix = header.prefix();
    prefix[2] = SUITE;
    prefix
}

/// A share as the proxy encrypted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wrapped<'a> {
    /// The proxy's own bytes.
    pub metadata: &'a [u8],
    /// The IV.
    pub iv: &'a [u8],
    /// The encrypted share.
    pub ciphertext: &'a [u8],
    /// The tag.
    pub tag: &'a [u8],
}

impl Wrapped<'_> {
    /// Tells whether all parts have lengths that the format allows.
    #[must_use]
    pub fn is_well_formed(&self) -> bool {
        self.metadata.len() <= METADATA_LEN_MAX
            && IV_LENS.contains(&self.iv.len())
            && self.ciphertext.len() == OpenKey::LEN
            && self.tag.len() == TAG_LEN
    }
}

/// Encrypts a message.
///
/// # Panics
/// Unless `wrapped` is well-formed.
pub fn seal(
    inner: &impl ExposeKey,
    header: &Header,
    (share, wrapped): (&OpenKey, &Wrapped<'_>),
    context: &Context<'_>,
    plaintext: &[u8],
) -> Result<Vec<u8>, SealError> {
    seal_with(inner, header, (share, wrapped), context, plaintext, Randomness::fresh()?)
}

pub(crate) fn seal_with(
    inner: &impl ExposeKey,
    header: &Header,
    (share, wrapped): (&OpenKey, &Wrapped<'_>),
    context: &Context<'_>,
    plaintext: &[u8],
    randomness: Randomness,
) -> Result<Vec<u8>, SealError> {
    assert!(wrapped.is_well_formed(), "the proxy's response was checked");
    let Wrapped { metadata, iv, ciphertext, tag } = *wrapped;
    let prefix = associated_data(header);
    let mut blob =
        [&prefix[..], &[metadata.len() as u8, iv.len() as u8], metadata, iv, ciphertext, tag]
            .concat();
    let sealed = frame::seal(
        &data_key(inner, &blob, share),
        LABEL,
        &prefix,
        &context.hash(),
        randomness,
        plaintext,
    )?;
    blob.extend_from_slice(&sealed[PREFIX_LEN..]);
    Ok(blob)
}

fn data_key(inner: &impl ExposeKey, front: &[u8], share: &OpenKey) -> OpenKey {
    OpenKey::build(|out| kdf::expand(inner, DATA_KEY_LABEL, &[front, share.danger_expose()], out))
}

/// A ciphertext, taken apart.
#[derive(Debug)]
pub struct Parts<'a> {
    /// What the proxy has to decrypt.
    pub wrapped: Wrapped<'a>,
    front: &'a [u8],
    body: &'a [u8],
}

impl<'a> Parts<'a> {
    /// Takes apart a blob of this suite and key version.
    pub fn of(header: &Header, blob: &'a [u8]) -> Result<Self, InvalidCiphertext> {
        let Some([metadata_len, iv_len, rest @ ..]) = blob.strip_prefix(&associated_data(header))
        else {
            return Err(InvalidCiphertext);
        };
        let mut rest = rest;
        let mut take = |len: usize| rest.split_off(..len).ok_or(InvalidCiphertext);
        let wrapped = Wrapped {
            metadata: take((*metadata_len).into())?,
            iv: take((*iv_len).into())?,
            ciphertext: take(OpenKey::LEN)?,
            tag: take(TAG_LEN)?,
        };
        if !wrapped.is_well_formed() || PREFIX_LEN + rest.len() < frame::OVERHEAD_BYTES {
            return Err(InvalidCiphertext);
        }
        Ok(Self { wrapped, front: &blob[..blob.len() - rest.len()], body: rest })
    }

    /// Decrypts the message with the share that the proxy returned.
    pub fn open(
        &self,
        inner: &impl ExposeKey,
        share: &OpenKey,
        context: &Context<'_>,
    ) -> Result<Zeroizing<Vec<u8>>, InvalidCiphertext> {
        let sealed = [&self.front[..PREFIX_LEN], self.body].concat();
        frame::open(&data_key(inner, self.front, share), LABEL, &context.hash(), &sealed)
            .map_err(|_| InvalidCiphertext)
    }
}
