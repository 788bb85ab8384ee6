//! Encodings of ML-DSA keys (RFC 9881) and ML-KEM keys (RFC 9935).
//!
//! A private key is stored as PKCS#8 in the `seed` form. The `both` form, which OpenSSL writes by
//! default, is accepted if its expanded key matches its seed. Each form has one fixed DER layout
//! per spec, so input is checked by encoding it again instead of parsing it.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use twinkeep_core::key::KeySpec;
use twinkeep_envelope::SecretBytes;
use twinkeep_sysmem::aws_lc::expand_seed;
use zeroize::Zeroizing;

use super::asymmetric::{invalid_input, library};
use crate::backend::{Error, PublicKey};
use crate::random;

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const SEED_TAG: u8 = 0x80;
const PKCS8_VERSION: [u8; 3] = [0x02, 1, 0];

/// Offset of the seed in the `seed` form.
const SEED_OFFSET: usize = 22;
/// Offset of the seed in the `both` form.
const BOTH_SEED_OFFSET: usize = 30;
/// Offset of the key in `SubjectPublicKeyInfo`.
const PUBLIC_KEY_OFFSET: usize = 22;

/// The encodings of one spec.
pub(super) struct Format {
    algorithm_identifier: [u8; 13],
    seed_bytes: usize,
}

impl Format {
    pub(super) fn of(spec: KeySpec) -> Result<Self, Error> {
        // The last two arcs of the identifier, under 2.16.840.1.101.3.4.
        let (family, member, seed_bytes) = match spec {
            KeySpec::MlDsa44 => (3, 17, 32),
            KeySpec::MlDsa65 => (3, 18, 32),
            KeySpec::MlDsa87 => (3, 19, 32),
            KeySpec::MlKem512 => (4, 1, 64),
            KeySpec::MlKem768 => (4, 2, 64),
            KeySpec::MlKem1024 => (4, 3, 64),
            _ => return Err(library("choice of a post-quantum key format")),
        };
        let algorithm_identifier =
            [SEQUENCE, 11, 0x06, 9, 0x60, 0x86, 0x48, 1, 101, 3, 4, family, member];
        Ok(Self { algorithm_identifier, seed_bytes })
    }

    /// Generates a private key.
    pub(super) fn generate(&self) -> Result<SecretBytes, Error> {
        Ok(self.seed_form(random::secret(self.seed_bytes)?.danger_expose()))
    }

    /// Checks a private key and returns it in the `seed` form.
    pub(super) fn normalize(&self, pkcs8: &[u8]) -> Result<SecretBytes, Error> {
        let seed_at = |offset: usize| pkcs8.get(offset..offset + self.seed_bytes);
        let is_input =
            |key: &SecretBytes| verify_slices_are_equal(key.danger_expose(), pkcs8).is_ok();
        let seed =
            seed_at(SEED_OFFSET).filter(|seed| is_input(&self.seed_form(seed))).or_else(|| {
                seed_at(BOTH_SEED_OFFSET)
                    .filter(|seed| self.both_form(seed).as_ref().is_some_and(is_input))
            });
        let problem = "is not a key of this spec in PKCS#8 DER with its seed; give the seed \
                       alone, or the seed and its expanded key";
        seed.map(|seed| self.seed_form(seed)).ok_or_else(|| invalid_input("key material", problem))
    }

    /// Encodes a raw public key.
    pub(super) fn public_key(&self, raw: &[u8]) -> PublicKey {
        let bits = der(BIT_STRING, &[&[0], raw]);
        PublicKey::from_der(der(SEQUENCE, &[&self.algorithm_identifier, &bits]).as_slice())
    }

    /// Returns the raw public key. The caller checks its length.
    pub(super) fn raw_public_key<'a>(&self, key: &'a PublicKey) -> Option<&'a [u8]> {
        key.as_der().get(PUBLIC_KEY_OFFSET..).filter(|raw| self.public_key(raw) == *key)
    }

    fn seed_form(&self, seed: &[u8]) -> SecretBytes {
        self.pkcs8(&der(SEED_TAG, &[seed]))
    }

    fn both_form(&self, seed: &[u8]) -> Option<SecretBytes> {
        let expanded = expand_seed(self.seed_form(seed).danger_expose())?;
        let (seed, expanded) = (der(OCTET_STRING, &[seed]), der(OCTET_STRING, &[&expanded]));
        Some(self.pkcs8(&der(SEQUENCE, &[&seed, &expanded])))
    }

    fn pkcs8(&self, private_key: &[u8]) -> SecretBytes {
        let private_key = der(OCTET_STRING, &[private_key]);
        SecretBytes::copy_of(&der(
            SEQUENCE,
            &[&PKCS8_VERSION, &self.algorithm_identifier, &private_key],
        ))
    }
}

/// Encodes a value of under 64 KiB. Unlike a DER library's buffer, this one never grows and is
/// wiped, so it leaves no copy of a seed.
fn der(tag: u8, parts: &[&[u8]]) -> Zeroizing<Vec<u8>> {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    let [.., high, low] = len.to_be_bytes();
    let header: &[u8] = match len {
        0..0x80 => &[tag, low],
        0x80..0x100 => &[tag, 0x81, low],
        _ => &[tag, 0x82, high, low],
    };
    Zeroizing::new([&[header], parts].concat().concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn formats() -> impl Iterator<Item = Format> {
        KeySpec::ALL
            .iter()
            .filter(|spec| spec.is_post_quantum())
            .map(|spec| Format::of(*spec).unwrap())
    }

    #[test]
    fn both_forms_are_stored_as_the_seed_and_fit_one_spec() {
        for format in formats() {
            let seed = vec![7; format.seed_bytes];
            for key in [format.seed_form(&seed), format.both_form(&seed).unwrap()] {
                let key = key.danger_expose();
                assert!(format.normalize(key).unwrap().same_as(&format.seed_form(&seed)));
                assert_eq!(formats().filter(|other| other.normalize(key).is_ok()).count(), 1);
                assert!(format.normalize(&[key, &[0]].concat()).is_err());
            }
        }
    }

    #[test]
    fn altered_or_truncated_key_is_refused() {
        for format in formats() {
            let key = format.both_form(&vec![7; format.seed_bytes]).unwrap();
            for at in (0..100).chain((100..key.len()).rev().step_by(97)) {
                let mut altered = key.danger_expose().to_vec();
                altered[at] ^= 1;
                assert!(format.normalize(&altered).is_err(), "byte {at}");
                assert!(format.normalize(&altered[..at]).is_err(), "{at} bytes");
            }
        }
    }

    #[test]
    fn expanded_key_without_its_seed_is_refused() {
        for format in formats() {
            let expanded = expand_seed(format.generate().unwrap().danger_expose()).unwrap();
            let key = format.pkcs8(&der(OCTET_STRING, &[&expanded]));
            let error = format.normalize(key.danger_expose()).unwrap_err().to_string();
            assert!(error.contains("with its seed"), "{error}");
        }
    }
}
