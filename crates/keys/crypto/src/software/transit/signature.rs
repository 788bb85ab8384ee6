//! The signatures that only transit keys offer: ECDSA with any hash, and PSS with any salt length.

use std::borrow::Cow;
use std::sync::LazyLock;

use aws_lc_rs::digest::{self, Digest, SHA256, SHA384, SHA512};
use aws_lc_rs::signature::{
    self, RsaParameters, RsaPssSaltLength, RsaSignatureEncoding, VerificationAlgorithm as _,
};
use twinkeep_core::key::{Algorithm, KeySpec};

use crate::backend::{Call, Error, KeyBackend, KeyHandle, Message, Verdict};
use crate::software::asymmetric::{imported_digest, invalid_input, library};
use crate::software::pair;

/// The length of a PSS salt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Salt {
    /// The longest that the key and the hash allow. This is Vault's default.
    Longest,
    /// This many bytes.
    Bytes(usize),
}

type Scheme = (RsaSignatureEncoding, RsaParameters);

/// PSS with SHA-256, SHA-384 and SHA-512 for each salt length. The library signs only with static
/// parameters.
static SCHEMES: LazyLock<Vec<[Scheme; 3]>> = LazyLock::new(|| {
    let with_salt = |salt: RsaPssSaltLength| {
        [
            (signature::RSA_PSS_SHA256, signature::RSA_PSS_2048_8192_SHA256),
            (signature::RSA_PSS_SHA384, signature::RSA_PSS_2048_8192_SHA384),
            (signature::RSA_PSS_SHA512, signature::RSA_PSS_2048_8192_SHA512),
        ]
        .map(|(sign, verify)| (sign.with_pss_salt_length(salt), verify.with_pss_salt_length(salt)))
    };
    (0..512).map(RsaPssSaltLength::Custom).map(with_salt).collect()
});

/// One PSS signature to compute. The software backend accepts it in place of a key, and runs it on
/// its worker threads.
pub(in crate::software) struct PssSigner {
    key: KeyHandle,
    encoding: &'static RsaSignatureEncoding,
    digest: Digest,
}

impl PssSigner {
    pub(in crate::software) fn sign(&self) -> Result<Vec<u8>, Error> {
        let key = pair(&self.key)?.rsa_signing().ok_or_else(|| library("choice of an RSA key"))?;
        key.sign_digest(self.encoding, &self.digest)
    }
}

/// Signs with a key from [`super::Version::key`]. A PSS salt has the digest's length by default.
///
/// # Errors
/// As [`KeyBackend::sign`]; [`Error::InvalidInput`] for a salt that is too long or not for PSS.
pub async fn sign(
    backend: &dyn KeyBackend,
    call: Call,
    key: &KeyHandle,
    algorithm: Algorithm,
    message: Message<'_>,
    salt: Option<Salt>,
) -> Result<Vec<u8>, Error> {
    if let Some(salt) = salt {
        let ((encoding, _), digest) = pss(key, algorithm, message, salt)?;
        let signer = PssSigner { key: key.clone(), encoding, digest };
        let signer = KeyHandle::new(*key.template(), signer);
        return backend.sign(call, &signer, algorithm, message).await;
    }
    match ecdsa_digest(key.template().spec, algorithm, message)? {
        Some((own, digest)) => backend.sign(call, key, own, Message::Digest(&digest)).await,
        None => backend.sign(call, key, algorithm, message).await,
    }
}

/// Verifies a signature. By default, a PSS salt may have the digest's length or the longest.
///
/// # Errors
/// As [`sign`].
pub async fn verify(
    backend: &dyn KeyBackend,
    call: Call,
    key: &KeyHandle,
    algorithm: Algorithm,
    message: Message<'_>,
    salt: Option<Salt>,
    signature: &[u8],
) -> Result<Verdict, Error> {
    if salt.is_some() || pss_hash(algorithm).is_some() {
        let ((_, scheme), digest) = pss(key, algorithm, message, salt.unwrap_or(Salt::Longest))?;
        let public_key = pair(key)?.public_key().as_der();
        let is_valid = scheme.verify_digest_sig(public_key, &digest, signature).is_ok();
        if is_valid || salt.is_some() {
            return Ok(Verdict::of(is_valid));
        }
    }
    match ecdsa_digest(key.template().spec, algorithm, message)? {
        Some((own, digest)) => {
            backend.verify(call, key, own, Message::Digest(&digest), signature).await
        }
        None => backend.verify(call, key, algorithm, message, signature).await,
    }
}

/// Returns a PSS algorithm's column in [`SCHEMES`], and its hash.
fn pss_hash(algorithm: Algorithm) -> Option<(usize, &'static digest::Algorithm)> {
    match algorithm {
        Algorithm::RsaPssSha256 => Some((0, &SHA256)),
        Algorithm::RsaPssSha384 => Some((1, &SHA384)),
        Algorithm::RsaPssSha512 => Some((2, &SHA512)),
        _ => None,
    }
}

fn pss(
    key: &KeyHandle,
    algorithm: Algorithm,
    message: Message<'_>,
    salt: Salt,
) -> Result<(&'static Scheme, Digest), Error> {
    let (column, hash) = pss_hash(algorithm)
        .ok_or_else(|| invalid_input("pss_salt_length", "applies to RSASSA_PSS only; omit it"))?;
    key.template().check(algorithm)?;
    let modulus =
        key.template().spec.modulus_bytes().ok_or_else(|| library("choice of an RSA key"))?;
    // RFC 8017, 9.1.1, step 3.
    let longest = modulus - hash.output_len() - 2;
    let len = match salt {
        Salt::Longest => longest,
        Salt::Bytes(len) if len <= longest => len,
        Salt::Bytes(_) => {
            let problem =
                "is too long: give at most the key's length in bytes, less the digest's, less 2";
            return Err(invalid_input("pss_salt_length", problem));
        }
    };
    let digest = imported_digest(&hashed(message, hash)?, hash, algorithm)?;
    Ok((&SCHEMES[len][column], digest))
}

/// Returns the curve's own algorithm, and an equivalent digest of that algorithm's length; `None`
/// unless both the key and the algorithm are ECDSA.
///
/// ECDSA reads a digest's leftmost bits, as many as the curve's order has, as an integer (FIPS
/// 186-5, 6.4.1). Truncating a longer digest or left-padding a shorter one keeps that integer.
fn ecdsa_digest(
    spec: KeySpec,
    algorithm: Algorithm,
    message: Message<'_>,
) -> Result<Option<(Algorithm, Vec<u8>)>, Error> {
    let (own, len): (_, usize) = match spec {
        KeySpec::EcP256 => (Algorithm::EcdsaSha256, 32),
        KeySpec::EcP384 => (Algorithm::EcdsaSha384, 48),
        KeySpec::EcP521 => (Algorithm::EcdsaSha512, 64),
        _ => return Ok(None),
    };
    let digest = match algorithm {
        Algorithm::EcdsaSha256 => hashed(message, &SHA256)?,
        Algorithm::EcdsaSha384 => hashed(message, &SHA384)?,
        Algorithm::EcdsaSha512 => hashed(message, &SHA512)?,
        _ => return Ok(None),
    };
    if !(20..=64).contains(&digest.len()) {
        return Err(invalid_input("digest", "must have 20 to 64 bytes"));
    }
    let mut fitted = vec![0; len.saturating_sub(digest.len())];
    fitted.extend(digest.iter().take(len));
    Ok(Some((own, fitted)))
}

fn hashed<'a>(
    message: Message<'a>,
    hash: &'static digest::Algorithm,
) -> Result<Cow<'a, [u8]>, Error> {
    match message {
        Message::Raw(bytes) => Ok(digest::digest(hash, bytes).as_ref().to_vec().into()),
        Message::Digest(bytes) => Ok(bytes.into()),
        Message::ExternalMu(_) => Err(invalid_input("message type", "must be RAW or DIGEST")),
    }
}
