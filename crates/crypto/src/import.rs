//! Wrapping material for import, and unwrapping it in a software instance.
//!
//! A fresh AES-256 key is encrypted to the import's RSA key with OAEP (RFC 8017, 7.1; MGF1 with the
//! same hash, no label) and wraps the material: a symmetric key by RFC 3394, which every token has;
//! PKCS#8, whose length varies, by RFC 5649.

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
        let problem = "is not a supported private key: RSA 2048, 3072 or 4096 with exponent 65537, P-256, P-384, P-521, \
                       secp256k1, Ed25519, or ML-DSA or ML-KEM with its seed, unencrypted, as PKCS#8, PKCS#1 or SEC 1";
        found.ok_or_else(|| InvalidInput::Unfit { field: "key material", problem }.into())
    }

    /// Wraps it.
    ///
    /// # Errors
    /// [`Error::Internal`] where the wrapping key is no RSA key, or there is no randomness.
    pub fn wrap(&self, to: &WrappingKey) -> Result<Wrapped, Error> {
        let transport = random::secret(32)?;
        let wrapped = self.wrap_with(transport.danger_expose(), to);
        wrapped.map_err(|Unspecified| Failure::Library { operation: "wrapping" }.into())
    }

    fn wrap_with(&self, transport: &[u8], to: &WrappingKey) -> Result<Wrapped, Unspecified> {
        let rsa =
            OaepPublicEncryptingKey::new(PublicEncryptingKey::from_der(to.public_key.as_der())?)?;
        let oaep = if to.sha1 { &OAEP_SHA1_MGF1SHA1 } else { &OAEP_SHA256_MGF1SHA256 };
        let mut transport_key = vec![0; rsa.ciphertext_size()];
        rsa.encrypt(oaep, transport, &mut transport_key, None)?;
        let (kek, secret) = (AesKek::new(&AES_256, transport)?, self.secret.danger_expose());
        let mut room = vec![0; secret.len() + 16];
        let material = match self.public_key {
            Some(_) => kek.wrap_with_padding(secret, &mut room)?,
            None => kek.wrap(secret, &mut room)?,
        };
        Ok(Wrapped {
            transport_key,
            material: material.to_vec(),
            public_key: self.public_key.clone(),
        })
    }
}

/// Unwraps material with the decrypted transport key. `None` for every failure.
#[must_use]
pub fn unwrap_material(spec: KeySpec, transport: &[u8], wrapped: &[u8]) -> Option<SecretBytes> {
    // Two blocks are the least that either RFC produces.
    if wrapped.len() < 16 {
        return None;
    }
    let kek = AesKek::new(&AES_256, transport).ok()?;
    let mut buffer = Zeroizing::new(vec![0; wrapped.len()]);
    let material = if spec.is_asymmetric() {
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

/// Compares fingerprints in constant time.
#[must_use]
pub fn is_same(one: &SecretBytes, other: &SecretBytes) -> bool {
    verify_slices_are_equal(one.danger_expose(), other.danger_expose()).is_ok()
}
