//! Wrapping material for an HSM. This runs where the material is, not on a node.
//!
//! A fresh AES-256 key is encrypted to the HSM's RSA key with OAEP (RFC 8017, 7.1; MGF1 with the same hash, no label) and wraps
//! the material: a symmetric key by RFC 3394, which every token has; PKCS#8, whose length varies, by RFC 5649.

use aws_lc_rs::error::Unspecified;
use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrap as _, KeyWrapPadded as _};
use aws_lc_rs::rsa::{
    OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OaepPublicEncryptingKey, PublicEncryptingKey,
};
use twinkeep_core::id::{KeyId, KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::KeySpec;
use twinkeep_envelope::SecretBytes;

use crate::backend::{Error, Failure, KeyTemplate, PublicKey};
use crate::random;
use crate::software::{check_raw, import_pair};

/// The public half of a key pair that unwraps inside an HSM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrappingKey {
    /// An RSA key.
    pub public_key: PublicKey,
    /// Whether the HSM has OAEP with SHA-1 only; otherwise it takes SHA-256. OAEP does not rest on collisions being hard.
    pub sha1: bool,
}

/// Material that only one HSM cluster can read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wrapped {
    /// The AES key under the RSA key.
    pub transport_key: Vec<u8>,
    /// The material under the AES key.
    pub material: Vec<u8>,
    /// The public half of a key pair. It is believed only once it has been seen to fit the private one.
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
