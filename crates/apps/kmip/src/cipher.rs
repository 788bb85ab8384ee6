//! Encrypt and Decrypt with AES-CBC and PKCS#5 padding, which MongoDB's delegated mode uses.
//! Check tells whether an object may be used.
//!
//! A padding error tells a client nothing new, since the client may also fetch the key.

use aws_lc_rs::cipher::{
    AES_128, AES_192, AES_256, DecryptionContext, EncryptionContext, PaddedBlockDecryptingKey,
    PaddedBlockEncryptingKey, UnboundCipherKey,
};
use aws_lc_rs::error::Unspecified;
use zeroize::Zeroizing;

use crate::attribute::{ALGORITHM, PARAMETERS, USAGE_MASK};
use crate::object::Object;
use crate::spec::{AES, ObjectType, Reason, State, Tag};
use crate::ttlv::{Fields, Item};
use crate::{Error, Result, require};

const BLOCK_BYTES: usize = 16;
/// Leaves room for the padding and the IV, so that the ciphertext fits into a Decrypt request.
const PLAINTEXT_BYTES_MAX: usize = 60 << 10;
const CBC: u32 = 1;
const PKCS5: u32 = 3;
/// Bits of Cryptographic Usage Mask.
const ENCRYPT: i32 = 4;
const DECRYPT: i32 = 8;
/// The uses that protect no new data: Verify, Decrypt, Unwrap Key, Export and MAC Verify.
const PROCESS: i32 = 0x2 | DECRYPT | 0x20 | 0x40 | 0x100;

/// Returns the ciphertext, and the generated IV if the request has none.
pub fn encrypt(object: &Object, payload: Fields<'_>) -> Result<Vec<Item>> {
    let state = object.state();
    require!(state == State::Active, PermissionDenied, "a {state:?} key cannot encrypt");
    let key =
        PaddedBlockEncryptingKey::cbc_pkcs7(key(object, payload, ENCRYPT)?).map_err(failed)?;
    let (given, mut random) = (payload.optional(Tag::IvCounterNonce)?, [0; BLOCK_BYTES]);
    aws_lc_rs::rand::fill(&mut random).map_err(failed)?;
    let context = EncryptionContext::Iv128(given.map_or(Ok(random), iv)?.into());
    let plaintext: &[u8] = payload.one(Tag::Data)?;
    require!(
        plaintext.len() <= PLAINTEXT_BYTES_MAX,
        InvalidField,
        "Data is over {PLAINTEXT_BYTES_MAX} bytes"
    );
    let mut data = Zeroizing::new(Vec::with_capacity(plaintext.len() + BLOCK_BYTES));
    data.extend_from_slice(plaintext);
    key.less_safe_encrypt(&mut *data, context).map_err(failed)?;
    let generated = given.is_none().then(|| Tag::IvCounterNonce.is(random.as_slice()));
    Ok([Tag::Data.is(data.as_slice())].into_iter().chain(generated).collect())
}

/// Returns the plaintext. A revoked key still decrypts.
pub fn decrypt(object: &Object, payload: Fields<'_>) -> Result<Vec<Item>> {
    require!(object.state() != State::PreActive, PermissionDenied, "activate the key first");
    let key =
        PaddedBlockDecryptingKey::cbc_pkcs7(key(object, payload, DECRYPT)?).map_err(failed)?;
    let context = DecryptionContext::Iv128(iv(payload.one(Tag::IvCounterNonce)?)?.into());
    let mut data = Zeroizing::new(payload.one::<&[u8]>(Tag::Data)?.to_vec());
    let is_whole = !data.is_empty() && data.len().is_multiple_of(BLOCK_BYTES);
    require!(is_whole, InvalidField, "Data must be whole blocks of {BLOCK_BYTES} bytes");
    let plaintext: &[u8] = key.decrypt(&mut data, context).map_err(failed)?;
    Ok(vec![Tag::Data.is(plaintext)])
}

/// Responds to Check. Objects have no usage limits and need no lease, so only the mask matters.
pub fn check(object: &Object, payload: Fields<'_>) -> Result<()> {
    payload.only(&[
        Tag::UniqueIdentifier,
        Tag::UsageLimitsCount,
        Tag::CryptographicUsageMask,
        Tag::LeaseTime,
    ])?;
    let (usage, state) =
        (payload.optional(Tag::CryptographicUsageMask)?.unwrap_or(0), object.state());
    let is_allowed = match state {
        State::PreActive => usage == 0,
        State::Active => true,
        State::Deactivated | State::Compromised => usage & !PROCESS == 0,
    };
    require!(is_allowed, PermissionDenied, "the state {state:?} forbids this use");
    check_mask(object, usage)
}

fn check_mask(object: &Object, usage: i32) -> Result<()> {
    let is_allowed = object.value::<i32>(USAGE_MASK).is_none_or(|mask| mask & usage == usage);
    require!(is_allowed, PermissionDenied, "the key's {USAGE_MASK} forbids this operation");
    Ok(())
}

/// Checks the request's parameters and the key's usage.
fn key(object: &Object, payload: Fields<'_>, usage: i32) -> Result<UnboundCipherKey> {
    payload.only(&[
        Tag::UniqueIdentifier,
        Tag::CryptographicParameters,
        Tag::Data,
        Tag::IvCounterNonce,
    ])?;
    let parameters = payload.optional(Tag::CryptographicParameters)?;
    let parameters: Fields<'_> = parameters.or(object.value(PARAMETERS)).unwrap_or_default();
    let is_supported = object.object_type() == ObjectType::SymmetricKey
        && object.value(ALGORITHM) == Some(AES)
        && parameters.optional(Tag::CryptographicAlgorithm)?.unwrap_or(AES) == AES
        && parameters.optional(Tag::BlockCipherMode)? == Some(CBC)
        && parameters.optional(Tag::PaddingMethod)? == Some(PKCS5);
    require!(is_supported, FeatureNotSupported, "use an AES key, CBC mode and PKCS5 padding");
    check_mask(object, usage)?;
    object.check_length()?;
    let material = object.material()?;
    let algorithm = match material.len() {
        16 => &AES_128,
        24 => &AES_192,
        32 => &AES_256,
        _ => return Err(failed(Unspecified)),
    };
    UnboundCipherKey::new(algorithm, material).map_err(failed)
}

fn iv(bytes: &[u8]) -> Result<[u8; BLOCK_BYTES]> {
    bytes.try_into().map_err(|_| Reason::InvalidField.error("the IV must have 16 bytes"))
}

fn failed(_: Unspecified) -> Error {
    Reason::CryptographicFailure.error("the cipher failed; check the key, the IV and the data")
}
