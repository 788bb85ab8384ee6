//! AWS's names for specs and algorithms, its size limits, and the encoding of values and pages.

use base64::Engine as _;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use twinkeep_proto::v1::{Algorithm as A, KeySpec as S, KeyUsage as U};

use super::{Code, Error, Params, Reply, invalid};
use crate::encoding::BASE64;

/// The limit of plaintexts and messages.
pub(super) const PLAINTEXT_BYTES_MAX: usize = 4096;
/// The limit of ciphertexts, signatures and MACs.
pub(super) const CIPHERTEXT_BYTES_MAX: usize = 6144;

pub(super) type Names<T> = &'static [(&'static str, T)];

pub(super) const SPECS: Names<S> = &[
    ("SYMMETRIC_DEFAULT", S::Aes256),
    ("HMAC_224", S::Hmac224),
    ("HMAC_256", S::Hmac256),
    ("HMAC_384", S::Hmac384),
    ("HMAC_512", S::Hmac512),
    ("RSA_2048", S::Rsa2048),
    ("RSA_3072", S::Rsa3072),
    ("RSA_4096", S::Rsa4096),
    ("ECC_NIST_P256", S::EcP256),
    ("ECC_NIST_P384", S::EcP384),
    ("ECC_NIST_P521", S::EcP521),
    ("ECC_SECG_P256K1", S::EcP256k1),
    ("ECC_NIST_EDWARDS25519", S::Ed25519),
    ("ML_DSA_44", S::MlDsa44),
    ("ML_DSA_65", S::MlDsa65),
    ("ML_DSA_87", S::MlDsa87),
    ("ML_KEM_512", S::MlKem512),
    ("ML_KEM_768", S::MlKem768),
    ("ML_KEM_1024", S::MlKem1024),
];
/// From `RSA_2048`.
pub(super) const PAIR_SPECS: Names<S> = SPECS.split_at(5).1;
/// The values of the deprecated `CustomerMasterKeySpec`: up to `ECC_SECG_P256K1`.
pub(super) const LEGACY_SPECS: Names<S> = SPECS.split_at(12).0;

pub(super) const USAGES: Names<U> = &[
    ("ENCRYPT_DECRYPT", U::EncryptDecrypt),
    ("SIGN_VERIFY", U::SignVerify),
    ("GENERATE_VERIFY_MAC", U::GenerateVerifyMac),
    ("KEY_AGREEMENT", U::KeyAgreement),
    ("ENCAPSULATE_DECAPSULATE", U::EncapsulateDecapsulate),
];

pub(super) const ENCRYPTION: Names<A> = &[
    ("SYMMETRIC_DEFAULT", A::SymmetricDefault),
    ("RSAES_OAEP_SHA_256", A::RsaesOaepSha256),
    ("RSAES_OAEP_SHA_1", A::RsaesOaepSha1),
];
/// In AWS's order: cosign signs with a key's first algorithm, and expects PKCS #1 v1.5.
pub(super) const SIGNING: Names<A> = &[
    ("RSASSA_PKCS1_V1_5_SHA_256", A::RsassaPkcs1V15Sha256),
    ("RSASSA_PKCS1_V1_5_SHA_384", A::RsassaPkcs1V15Sha384),
    ("RSASSA_PKCS1_V1_5_SHA_512", A::RsassaPkcs1V15Sha512),
    ("RSASSA_PSS_SHA_256", A::RsassaPssSha256),
    ("RSASSA_PSS_SHA_384", A::RsassaPssSha384),
    ("RSASSA_PSS_SHA_512", A::RsassaPssSha512),
    ("ECDSA_SHA_256", A::EcdsaSha256),
    ("ECDSA_SHA_384", A::EcdsaSha384),
    ("ECDSA_SHA_512", A::EcdsaSha512),
    ("ED25519_SHA_512", A::Ed25519Sha512),
    ("ML_DSA_SHAKE_256", A::MlDsaShake256),
];
pub(super) const MAC: Names<A> = &[
    ("HMAC_SHA_224", A::HmacSha224),
    ("HMAC_SHA_256", A::HmacSha256),
    ("HMAC_SHA_384", A::HmacSha384),
    ("HMAC_SHA_512", A::HmacSha512),
];
pub(super) const AGREEMENT: Names<A> = &[("ECDH", A::Ecdh)];
pub(super) const ENCAPSULATION: Names<A> = &[("ML_KEM", A::MlKem)];

pub(super) fn name_of<T: Copy + Into<i32>>(names: Names<T>, number: i32) -> Option<&'static str> {
    names.iter().find(|(_, value)| (*value).into() == number).map(|(name, _)| *name)
}

pub(super) fn base64(bytes: &[u8]) -> Value {
    BASE64.encode(bytes).into()
}

/// Adds a secret to a response. `json!` would leave a copy that nothing wipes.
pub(super) fn with_secret(name: &str, secret: &[u8], mut reply: Value) -> Value {
    reply[name] = base64(secret);
    reply
}

/// Returns seconds since 1970, or nothing for 0.
pub(super) fn time(unix_ms: u64) -> Option<f64> {
    (unix_ms != 0).then(|| unix_ms as f64 / 1e3)
}

/// Returns the 64 hex digits that identify a key version.
pub(super) fn material_id(version_id: &str) -> String {
    hex::encode(digest(&SHA256, version_id.as_bytes()))
}

/// Reads the size and the token of a page.
pub(super) fn paging(params: &Params, default_size: u32) -> Result<(u32, String), Error> {
    let size = params.number("Limit", 1..=1000)?.unwrap_or(default_size);
    let marker = params.text("Marker")?.unwrap_or_default();
    if marker.len() > 1024 {
        return Err(invalid("Marker", "at most 1024 bytes long"));
    }
    Ok((size, marker.to_owned()))
}

pub(super) fn page(name: &str, entries: impl Iterator<Item = Value>, next_token: &str) -> Value {
    let marker = Some(next_token).filter(|token| !token.is_empty());
    json!({name: entries.collect::<Value>(), "Truncated": marker.is_some(), "NextMarker": marker})
}

/// Returns a page of a list that an RPC returned whole. Its marker is an offset.
pub(super) fn page_of(
    params: &Params,
    name: &str,
    all: impl ExactSizeIterator<Item = Value>,
) -> Reply {
    let (size, marker) = paging(params, 100)?;
    let start = if marker.is_empty() { Ok(0) } else { marker.parse::<u16>() };
    let start = start.map_err(|_| Code::MARKER.with("Marker must be an earlier NextMarker"))?;
    let end = usize::from(start) + size as usize;
    let next = if end < all.len() { end.to_string() } else { String::new() };
    Ok(page(name, all.take(end).skip(start.into()), &next))
}
