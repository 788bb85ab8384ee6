//! Wrapping material for import, and unwrapping it in a software instance.
//!
//! A fresh AES-256 key is encrypted to the import's RSA key with OAEP (RFC 8017, 7.1; MGF1 with the
//! same hash, no label) and wraps the material: a symmetric key by RFC 3394, which every token has;
//! PKCS#8, and HMAC keys whose length is no multiple of 8, by RFC 5649.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, SHA256};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrap as _, KeyWrapPadded as _};
use aws_lc_rs::rsa::{
    OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OaepPublicEncryptingKey, PublicEncryptingKey,
};
use twinkeep_core::id::{KeyId, KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::KeySpec;
use twinkeep_envelope::SecretBytes;
use zeroize::Zeroizing;

use crate::backend::{Error, Failure, InvalidInput, KeyTemplate, PublicKey};
use crate::random;
use crate::software::{check_raw, import_pair, to_pkcs8};

/// The public half of a key pair that unwraps inside an HSM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrappingKey {
    /// An RSA key.
    pub public_key: PublicKey,
    /// Whether the HSM has OAEP with SHA-1 only; otherwise it takes SHA-256. OAEP does not rest on
    /// collisions being hard.
    pub sha1: bool,
}

/// Material that only one HSM cluster can read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wrapped {
    /// The AES key under the RSA key.
    pub transport_key: Vec<u8>,
    /// The material under the AES key.
    pub material: Vec<u8>,
    /// The public half of a key pair. It is believed only once it has been seen to fit the private
    /// one.
    pub public_key: Option<PublicKey>,
}

/// Material that is of its spec.
#[derive(Debug)]
pub struct Checked {
    secret: SecretBytes,
    public_key: Option<PublicKey>,
}

impl Checked {
    /// Takes raw bytes for AES and HMAC, PKCS#8 DER for the rest.
    ///
    /// # Errors
    /// [`Error::InvalidInput`] for material that is not of the spec.
    pub fn new(spec: KeySpec, secret: SecretBytes) -> Result<Self, Error> {
        if let Some(len) = spec.secret_bytes() {
            check_raw(spec, len, &secret)?;
            return Ok(Self { secret, public_key: None });
        }
        let unnamed = KeyTemplate {
            key_id: KeyId::from_bytes([0; 16]),
            version: KeyVersionNumber::FIRST,
            version_id: KeyVersionId::from_random([0; 16]),
            spec,
            usage: spec.usages()[0],
        };
        let (secret, public_key) = import_pair(&unnamed, secret.danger_expose())?;
        Ok(Self { secret, public_key: Some(public_key) })
    }

    /// Takes a private key in DER as PKCS#8, PKCS#1 or SEC 1. Without `spec`, the key decides it.
    ///
    /// # Errors
    /// [`Error::InvalidInput`] for anything else.
    pub fn private_key(spec: Option<KeySpec>, der: &[u8]) -> Result<(KeySpec, Self), Error> {
        let read = |spec| Ok((spec, Self::new(spec, to_pkcs8(spec, der))?));
        if let Some(spec) = spec {
            return read(spec);
        }
        let found = KeySpec::ALL
            .iter()
            .filter(|spec| spec.is_asymmetric())
            .find_map(|spec| read(*spec).ok());
        let problem = "is not a supported private key: RSA 2048, 3072 or 4096 with exponent \
                       65537, P-256, P-384, P-521, secp256k1, Ed25519, or ML-DSA or ML-KEM with \
                       its seed, unencrypted, as PKCS#8, PKCS#1 or SEC 1";
        found.ok_or_else(|| InvalidInput::Unfit { field: "key material", problem }.into())
    }

    /// Wraps it.
    ///
    /// # Errors
    /// [`Error::Internal`] where the wrapping key is no RSA key, or there is no randomness.
    pub fn wrap(&self, to: &WrappingKey) -> Result<Wrapped, Error> {
        let transport = TransportKey::generate()?;
        let is_padded = self.public_key.is_some() || !self.secret.len().is_multiple_of(8);
        Ok(Wrapped {
            transport_key: transport.encrypt_to(to)?,
            material: transport.wrap_as(self.secret.danger_expose(), is_padded)?,
            public_key: self.public_key.clone(),
        })
    }
}

/// The AES-256 key that wraps the material of one import.
#[derive(Debug)]
pub struct TransportKey(SecretBytes);

impl TransportKey {
    /// Generates a key.
    ///
    /// # Errors
    /// [`Failure::Randomness`].
    pub fn generate() -> Result<Self, Error> {
        random::secret(32).map(Self)
    }

    /// Encrypts the key to an import's wrapping key.
    ///
    /// # Errors
    /// [`Error::Internal`] if that is not an RSA key.
    pub fn encrypt_to(&self, to: &WrappingKey) -> Result<Vec<u8>, Error> {
        let rsa = PublicEncryptingKey::from_der(to.public_key.as_der()).map_err(Unspecified::from);
        let rsa = rsa.and_then(OaepPublicEncryptingKey::new).map_err(wrapping_failed)?;
        let oaep = if to.sha1 { &OAEP_SHA1_MGF1SHA1 } else { &OAEP_SHA256_MGF1SHA256 };
        let mut encrypted = vec![0; rsa.ciphertext_size()];
        rsa.encrypt(oaep, self.0.danger_expose(), &mut encrypted, None).map_err(wrapping_failed)?;
        Ok(encrypted)
    }

    /// Wraps a secret of a transit key's version, by RFC 5649. An empty secret stays empty.
    ///
    /// # Errors
    /// [`Error::Internal`] if the library fails.
    pub fn wrap(&self, secret: &[u8]) -> Result<Vec<u8>, Error> {
        if secret.is_empty() { Ok(Vec::new()) } else { self.wrap_as(secret, true) }
    }

    fn wrap_as(&self, secret: &[u8], is_padded: bool) -> Result<Vec<u8>, Error> {
        let kek = AesKek::new(&AES_256, self.0.danger_expose()).map_err(wrapping_failed)?;
        let mut room = vec![0; secret.len() + 16];
        let wrapped = if is_padded {
            kek.wrap_with_padding(secret, &mut room)
        } else {
            kek.wrap(secret, &mut room)
        };
        Ok(wrapped.map_err(wrapping_failed)?.to_vec())
    }
}

fn wrapping_failed(_: Unspecified) -> Error {
    Failure::Library { operation: "wrapping" }.into()
}

/// Unwraps material with the decrypted transport key. `None` for every failure.
#[must_use]
pub fn unwrap_material(spec: KeySpec, transport: &[u8], wrapped: &[u8]) -> Option<SecretBytes> {
    // The two RFCs have different integrity values, so at most one of them fits.
    let unpadded = if spec.is_asymmetric() { None } else { unwrap_as(transport, wrapped, false) };
    unpadded.or_else(|| unwrap_padded(transport, wrapped))
}

/// Reverses [`TransportKey::wrap`]. `None` for every failure.
#[must_use]
pub fn unwrap_padded(transport: &[u8], wrapped: &[u8]) -> Option<SecretBytes> {
    unwrap_as(transport, wrapped, true)
}

fn unwrap_as(transport: &[u8], wrapped: &[u8], is_padded: bool) -> Option<SecretBytes> {
    // Two blocks are the least that either RFC produces.
    if wrapped.len() < 16 {
        return None;
    }
    let kek = AesKek::new(&AES_256, transport).ok()?;
    let mut buffer = Zeroizing::new(vec![0; wrapped.len()]);
    let material = if is_padded {
        kek.unwrap_with_padding(wrapped, &mut buffer)
    } else {
        kek.unwrap(wrapped, &mut buffer)
    };
    material.ok().map(|material| SecretBytes::copy_of(material))
}

/// Hashes what identifies a key's material: the public key of a pair, or the secret key.
#[must_use]
pub fn fingerprint(identifying: &[u8]) -> SecretBytes {
    let mut hash = Context::new(&SHA256);
    hash.update(b"twinkeep-import-v1\0");
    hash.update(identifying);
    SecretBytes::copy_of(hash.finish().as_ref())
}

/// Returns the position of a fingerprint among concatenated ones. Each comparison takes constant
/// time.
#[must_use]
pub fn find_fingerprint(known: &[u8], wanted: &SecretBytes) -> Option<usize> {
    known
        .chunks(SHA256.output_len)
        .position(|one| verify_slices_are_equal(one, wanted.danger_expose()).is_ok())
}
