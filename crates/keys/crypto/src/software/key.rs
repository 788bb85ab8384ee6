//! The software backend's key material and handles. All functions here are synchronous, however
//! slow; the caller chooses the thread.

use twinkeep_core::key::KeySpec;
use twinkeep_envelope::{EnvelopeKey, OpenKey, SecretBytes};

use super::asymmetric::{self, Pair, invalid_input};
use crate::backend::{Error, Generated, InvalidInput, KeyHandle, KeyTemplate, Material, PublicKey};
use crate::{limits, random};

/// What a handle of this backend holds.
pub(super) enum Key {
    Aes(EnvelopeKey),
    Gcm(OpenKey),
    Hmac(SecretBytes),
    Pair(Pair),
}

/// Tells whether keys of a spec are made here. Short AES keys and modes without authentication are
/// for who has to have an HSM's.
pub(super) const fn is_offered(spec: KeySpec) -> bool {
    use KeySpec::{Aes128, Aes128Raw, Aes192, Aes192Raw, Aes256Raw};
    !matches!(spec, Aes128 | Aes192 | Aes128Raw | Aes192Raw | Aes256Raw)
}

fn check_offered(template: &KeyTemplate) -> Result<(), Error> {
    template.check_usage()?;
    if is_offered(template.spec) {
        return Ok(());
    }
    Err(invalid_input("spec", "is for hardware instances only; use AES_256"))
}

pub(crate) fn check_raw(
    spec: KeySpec,
    expected: usize,
    material: &SecretBytes,
) -> Result<(), Error> {
    let (len, algorithm) = (material.len(), spec.as_str());
    if spec.is_hmac() && len > expected {
        let hint = "import its hash instead, which gives the same MACs (RFC 2104, section 2)";
        return limits::check("key material", len, limits::HMAC_KEY_BYTES_MAX, hint);
    }
    if len == expected {
        return Ok(());
    }
    Err(InvalidInput::WrongLength { field: "key material", len, algorithm, expected }.into())
}

pub(super) fn symmetric(material: SecretBytes) -> Generated {
    Generated { material: Material::Sealable(material), public_key: None }
}

fn asymmetric((pkcs8, public): (SecretBytes, PublicKey)) -> Generated {
    Generated { material: Material::Sealable(pkcs8), public_key: Some(public) }
}

/// Makes material.
pub(super) fn generate(template: &KeyTemplate) -> Result<Generated, Error> {
    check_offered(template)?;
    match template.spec.secret_bytes() {
        Some(len) => random::secret(len).map(symmetric),
        None => asymmetric::generate(template).map(asymmetric),
    }
}

/// Checks material from elsewhere.
pub(super) fn import(template: &KeyTemplate, material: SecretBytes) -> Result<Generated, Error> {
    check_offered(template)?;
    if let Some(len) = template.spec.secret_bytes() {
        check_raw(template.spec, len, &material)?;
        return Ok(symmetric(material));
    }
    let hint = "send one key in PKCS#8 DER";
    limits::check("key material", material.len(), limits::IMPORT_BYTES_MAX, hint)?;
    asymmetric::import(template, material.danger_expose()).map(asymmetric)
}

/// Makes a handle.
pub(super) fn open(template: &KeyTemplate, material: Material) -> Result<KeyHandle, Error> {
    check_offered(template)?;
    let key = match (material, template.spec.secret_bytes()) {
        (Material::Sealable(raw), Some(len)) => {
            check_raw(template.spec, len, &raw)?;
            match (template.spec, OpenKey::from_slice(raw.danger_expose())) {
                (KeySpec::Aes256, Some(key)) => Key::Aes(key.into()),
                (KeySpec::Aes256Gcm, Some(key)) => Key::Gcm(key),
                _ => Key::Hmac(raw),
            }
        }
        (Material::Sealable(pkcs8), None) => {
            Key::Pair(Pair::open(template, pkcs8.danger_expose())?)
        }
        (Material::Public(public), None) => Key::Pair(Pair::open_public(template, public)?),
        (Material::Public(_), Some(_)) => {
            return Err(invalid_input(
                "key material",
                "is a public key, and keys of this spec have none",
            ));
        }
        (Material::Kept(_), _) => {
            return Err(invalid_input(
                "key material",
                "is a reference to a key in another backend",
            ));
        }
    };
    Ok(KeyHandle::new(*template, key))
}
