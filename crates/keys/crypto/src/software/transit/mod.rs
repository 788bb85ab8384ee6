//! The versions of transit keys (ADR 72). Each bundles an HMAC key with ordinary software keys.
//!
//! Sealed material is the byte 1, the HMAC key's length as u16 big-endian, the HMAC key, and the
//! main key: raw bytes for `AES_256`, nothing for `HMAC_256`, and PKCS#8 for key pairs.

mod signature;

use std::ops::RangeInclusive;
use std::sync::Arc;

use aws_lc_rs::encoding::AsBigEndian as _;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use aws_lc_rs::{aead, hmac};
use ring::hkdf;
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};
use twinkeep_core::transit::{Cipher, Transit};
use twinkeep_envelope::{Context, EnvelopeKey, OpenKey, SecretBytes};
use zeroize::Zeroizing;

pub(super) use self::signature::PssSigner;
pub use self::signature::{Salt, sign, verify};
use super::asymmetric::{invalid_input, library, to_pkcs8};
use super::key::{self, Key, symmetric};
use super::{ed25519, gcm};
use crate::backend::{
    Call, Error, Generated, InvalidInput, KeyBackend, KeyHandle, KeyTemplate, Material, Verdict,
};
use crate::{limits, random};

/// Most bytes of a plaintext, its associated data and its derivation context together. The request
/// that decrypts them must fit into 2 MiB in base64.
pub const INPUT_BYTES_MAX: usize = 1_500_000;
/// The lengths that an HMAC key can have.
pub const MAC_KEY_BYTES: RangeInclusive<usize> = 32..=512;

const FORMAT: u8 = 1;
/// Separates the keys of envelopes from the keys that Vault used, which it derives without a salt.
const ENVELOPE_SALT: &[u8] = b"twinkeep-transit-v1";

/// An open version of a transit key.
pub struct Version {
    template: KeyTemplate,
    derived: bool,
    cipher: Cipher,
    mac_key: SecretBytes,
    /// The input of key derivation; empty if nothing is derived from the main key.
    secret: SecretBytes,
    /// The main key for each of its usages; none if the key is derived.
    keys: Vec<KeyHandle>,
}

/// Generates the material of a version.
///
/// # Errors
/// As [`KeyBackend::generate`].
pub async fn generate(
    backend: &dyn KeyBackend,
    call: Call,
    template: &KeyTemplate,
    settings: Transit,
) -> Result<Generated, Error> {
    let main = match template.spec {
        KeySpec::Hmac256 => symmetric(SecretBytes::copy_of(&[])),
        _ => backend.generate(call, template).await?,
    };
    bundle(main, settings.hmac_key_bytes.map(|len| random::secret(len.into())).transpose()?)
}

/// Checks a version's keys from Vault, and returns its material. A missing HMAC key is generated.
///
/// # Errors
/// [`Error::InvalidInput`] for keys that do not suit the spec and cipher.
pub async fn import(
    backend: &dyn KeyBackend,
    call: Call,
    template: &KeyTemplate,
    cipher: Cipher,
    main: Option<SecretBytes>,
    mac_key: Option<SecretBytes>,
) -> Result<Generated, Error> {
    let main = main.unwrap_or_else(|| SecretBytes::copy_of(&[]));
    let (len, expected) = (main.len(), aead_of(cipher).key_len());
    let main = match template.spec {
        KeySpec::Hmac256 if len > 0 || mac_key.is_none() => {
            return Err(invalid_input(
                "key material",
                "of HMAC_256 belongs in wrapped_hmac_key only",
            ));
        }
        KeySpec::Aes256 if len != expected => {
            let (field, algorithm) = ("key material", cipher.as_str());
            return Err(InvalidInput::WrongLength { field, len, algorithm, expected }.into());
        }
        KeySpec::Hmac256 | KeySpec::Aes256 => symmetric(main),
        spec => backend.import(call, template, to_pkcs8(spec, main.danger_expose())).await?,
    };
    bundle(main, mac_key)
}

/// Opens a version's material. [`Version::of`] reads the handle; no backend accepts it.
///
/// # Errors
/// As [`KeyBackend::open`].
pub async fn open(
    backend: &dyn KeyBackend,
    call: Call,
    template: &KeyTemplate,
    Transit { derived, cipher, .. }: Transit,
    material: &SecretBytes,
) -> Result<KeyHandle, Error> {
    let (mac_key, main) = split(template.spec, material.danger_expose())
        .ok_or_else(|| invalid_input("key material", "is not that of a transit key"))?;
    let secret = match template.spec {
        KeySpec::Aes256 => SecretBytes::copy_of(main),
        KeySpec::Ed25519 if derived => {
            seed_and_public_key(main).ok_or_else(|| library("Ed25519 key decoding"))?
        }
        _ if derived => return Err(invalid_input("spec", "does not support derivation")),
        _ => SecretBytes::copy_of(&[]),
    };
    let mac_key = SecretBytes::copy_of(mac_key);
    let mut version =
        Version { template: *template, derived, cipher, mac_key, secret, keys: Vec::new() };
    for usage in [KeyUsage::EncryptDecrypt, KeyUsage::SignVerify] {
        if derived || !template.spec.usages().contains(&usage) {
            continue;
        }
        let key = if template.spec.is_asymmetric() {
            let pkcs8 = Material::Sealable(SecretBytes::copy_of(main));
            backend.open(call, &KeyTemplate { usage, ..*template }, pkcs8).await?
        } else {
            version.envelope_key(&[])
        };
        version.keys.push(key);
    }
    Ok(KeyHandle::new(*template, Arc::new(version)))
}

/// Returns a transit key's default algorithm for a usage; `None` if it lacks that usage.
#[must_use]
pub fn default_algorithm(spec: KeySpec, usage: KeyUsage) -> Option<Algorithm> {
    if matches!(usage, KeyUsage::EncryptDecrypt | KeyUsage::SignVerify) {
        return spec.algorithms(usage).first().copied();
    }
    (usage == KeyUsage::GenerateVerifyMac).then_some(Algorithm::HmacSha256)
}

/// Encrypts more bytes than a backend takes, with a symmetric key from [`Version::key`].
///
/// # Errors
/// As [`KeyBackend::encrypt`].
pub fn encrypt_long(
    key: &KeyHandle,
    algorithm: Algorithm,
    plaintext: &[u8],
    context: &Context<'_>,
) -> Result<Vec<u8>, Error> {
    limits::check_plaintext(plaintext.len(), INPUT_BYTES_MAX)?;
    super::symmetric::seal(key.template(), aes(key, algorithm)?, plaintext, context, None)
}

/// Reverses [`encrypt_long`].
///
/// # Errors
/// As [`KeyBackend::decrypt`].
pub fn decrypt_long(
    key: &KeyHandle,
    algorithm: Algorithm,
    ciphertext: &[u8],
    context: &Context<'_>,
) -> Result<Zeroizing<Vec<u8>>, Error> {
    super::symmetric::open(key.template(), aes(key, algorithm)?, ciphertext, context)
}

fn aes(key: &KeyHandle, algorithm: Algorithm) -> Result<&EnvelopeKey, Error> {
    key.template().check(algorithm)?;
    match key.key()? {
        Key::Aes(open) => Ok(open),
        _ => Err(library("choice of an AES key")),
    }
}

impl Version {
    /// Returns the version in a handle that [`open`] created.
    #[must_use]
    pub fn of(handle: &KeyHandle) -> Option<&Arc<Self>> {
        handle.key().ok()
    }

    /// Returns the software key that encrypts or signs. Only a derived key reads the context.
    ///
    /// # Errors
    /// [`Error::InvalidInput`] for a missing or oversized context; [`Error::Unsupported`].
    pub fn key(&self, usage: KeyUsage, context: &[u8]) -> Result<KeyHandle, Error> {
        if !self.derived {
            let key = self.keys.iter().find(|key| key.template().usage == usage);
            let KeyTemplate { spec, usage: own, .. } = self.template;
            return key.cloned().ok_or_else(|| Error::unsupported(spec, own, usage.as_str()));
        }
        if context.is_empty() {
            return Err(invalid_input(
                "derivation_context",
                "is missing; a derived key needs a context with each call",
            ));
        }
        limits::check("derivation_context", context.len(), INPUT_BYTES_MAX, "send its hash")?;
        if self.template.spec == KeySpec::Aes256 {
            return Ok(self.envelope_key(context));
        }
        let pkcs8 = ed25519::from_seed(self.derive(&[], context).danger_expose())?;
        key::open(&self.template, Material::Sealable(pkcs8))
    }

    /// Decrypts what Vault encrypted: a 12-byte nonce, the encrypted bytes and a 16-byte tag.
    ///
    /// # Errors
    /// [`Error::InvalidCiphertext`], also with context pairs, which Vault cannot have bound.
    pub fn decrypt_imported(
        &self,
        ciphertext: &[u8],
        aad: &Context<'_>,
        derivation_context: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let algorithm = aead_of(self.cipher);
        let subkey = self.derived.then(|| self.derive(&[], derivation_context));
        let key = match &subkey {
            Some(subkey) => &subkey.danger_expose()[..algorithm.key_len()],
            None => self.secret.danger_expose(),
        };
        let key = aead::UnboundKey::new(algorithm, key).map_err(|_| Error::InvalidCiphertext)?;
        let aad = aad.as_raw().ok_or(Error::InvalidCiphertext)?;
        gcm::open(&aead::LessSafeKey::new(key), ciphertext, aad)
    }

    /// Computes a MAC.
    ///
    /// # Errors
    /// [`Error::InvalidInput`] for an algorithm other than HMAC.
    pub fn mac(&self, algorithm: Algorithm, message: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(hmac::sign(&self.hmac_key(algorithm)?, message).as_ref().to_vec())
    }

    /// Verifies a MAC of full length in constant time.
    ///
    /// # Errors
    /// As [`Self::mac`].
    pub fn verify_mac(
        &self,
        algorithm: Algorithm,
        message: &[u8],
        mac: &[u8],
    ) -> Result<Verdict, Error> {
        Ok(Verdict::of(hmac::verify(&self.hmac_key(algorithm)?, message, mac).is_ok()))
    }

    fn hmac_key(&self, algorithm: Algorithm) -> Result<hmac::Key, Error> {
        let hash = match algorithm {
            Algorithm::HmacSha224 => hmac::HMAC_SHA224,
            Algorithm::HmacSha256 => hmac::HMAC_SHA256,
            Algorithm::HmacSha384 => hmac::HMAC_SHA384,
            Algorithm::HmacSha512 => hmac::HMAC_SHA512,
            _ => return Err(invalid_input("algorithm", "must be HMAC_SHA_224, 256, 384 or 512")),
        };
        Ok(hmac::Key::new(hash, self.mac_key.danger_expose()))
    }

    fn envelope_key(&self, context: &[u8]) -> KeyHandle {
        KeyHandle::new(self.template, Key::Aes(self.derive(ENVELOPE_SALT, context).into()))
    }

    /// HKDF-SHA-256 (RFC 5869).
    fn derive(&self, salt: &[u8], info: &[u8]) -> OpenKey {
        let prk = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(self.secret.danger_expose());
        OpenKey::build(|key| {
            prk.expand(&[info], hkdf::HKDF_SHA256)
                .and_then(|okm| okm.fill(key))
                .expect("a key is as long as a SHA-256 digest");
        })
    }
}

fn aead_of(cipher: Cipher) -> &'static aead::Algorithm {
    match cipher {
        Cipher::Aes256Gcm => &aead::AES_256_GCM,
        Cipher::Aes128Gcm => &aead::AES_128_GCM,
        Cipher::ChaCha20Poly1305 => &aead::CHACHA20_POLY1305,
    }
}

/// Returns the 64 bytes from which Vault derives the seeds of an Ed25519 key's subkeys.
fn seed_and_public_key(pkcs8: &[u8]) -> Option<SecretBytes> {
    let pair = Ed25519KeyPair::from_pkcs8(pkcs8).ok()?;
    let seed = pair.seed().ok()?.as_be_bytes().ok()?;
    Some(SecretBytes::from_vec([seed.as_ref(), pair.public_key().as_ref()].concat()))
}

fn bundle(main: Generated, mac_key: Option<SecretBytes>) -> Result<Generated, Error> {
    let mac_key = mac_key.map_or_else(|| random::secret(*MAC_KEY_BYTES.start()), Ok)?;
    if !MAC_KEY_BYTES.contains(&mac_key.len()) {
        return Err(invalid_input("HMAC key", "must have 32 to 512 bytes"));
    }
    let Material::Sealable(key) = &main.material else { return Err(library("key generation")) };
    let [.., high, low] = mac_key.len().to_be_bytes();
    let bytes = [&[FORMAT, high, low], mac_key.danger_expose(), key.danger_expose()].concat();
    Ok(Generated { material: Material::Sealable(SecretBytes::from_vec(bytes)), ..main })
}

/// Returns the HMAC key and the main key.
fn split(spec: KeySpec, material: &[u8]) -> Option<(&[u8], &[u8])> {
    let [FORMAT, high, low, keys @ ..] = material else { return None };
    let (mac_key, main) = keys.split_at_checked(u16::from_be_bytes([*high, *low]).into())?;
    let is_whole = spec != KeySpec::Aes256 || matches!(main.len(), 16 | 32);
    (is_whole && MAC_KEY_BYTES.contains(&mac_key.len())).then_some((mac_key, main))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::software::{SoftwareBackend, probe_template};

    fn golden() -> Vec<u8> {
        [&[1, 0, 32][..], &[2; 32], &[1; 32]].concat()
    }

    #[tokio::test]
    async fn material_and_envelope_key_keep_their_format() {
        let bundled =
            bundle(symmetric(SecretBytes::copy_of(&[1; 32])), Some(SecretBytes::copy_of(&[2; 32])));
        let Material::Sealable(material) = bundled.unwrap().material else { unreachable!() };
        assert_eq!(material.danger_expose(), golden());

        let (backend, call) = (SoftwareBackend::new().unwrap(), Call::within(Call::BUDGET_MAX));
        let settings = Transit::new(true, Cipher::Aes256Gcm);
        let opened = open(&backend, call, &probe_template(), settings, &material).await.unwrap();
        let key = Version::of(&opened).unwrap().key(KeyUsage::EncryptDecrypt, b"tenant").unwrap();
        let Key::Aes(key) = key.key().unwrap() else { unreachable!() };
        // Computed with Python's hmac module.
        assert_eq!(
            hex::encode(twinkeep_envelope::ExposeKey::danger_expose(key)),
            "43a92ed38b68f3ab846bbe24f2bb5beeaaed001d311651d466e2904ead623d8f"
        );
    }

    #[test]
    fn truncated_material_is_refused_unless_an_aes_128_key_remains() {
        let golden = golden();
        let is_accepted = |len: &usize| split(KeySpec::Aes256, &golden[..*len]).is_some();
        assert_eq!((0..=golden.len()).filter(is_accepted).collect::<Vec<_>>(), [51, 67]);
    }
}
