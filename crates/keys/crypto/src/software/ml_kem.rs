//! ML-KEM (FIPS 203), by aws-lc.

use aws_lc_rs::kem;
use twinkeep_core::key::KeySpec;
use twinkeep_sysmem::aws_lc::expand_seed;
use zeroize::Zeroizing;

use super::asymmetric::{invalid_input, library};
use super::seed_key::Format;
use crate::backend::{Encapsulated, Error, InvalidInput, PublicKey, SharedSecret};

/// A private key.
pub(super) struct DecapsulationKey {
    key: kem::DecapsulationKey,
    spec: KeySpec,
}

/// A public key.
pub(super) struct EncapsulationKey(kem::EncapsulationKey);

/// A parameter set (FIPS 203, tables 2 and 3).
struct Parameters {
    algorithm: &'static kem::Algorithm,
    k: usize,
    ciphertext_bytes: usize,
}

fn parameters(spec: KeySpec) -> Result<Parameters, Error> {
    let (algorithm, k, ciphertext_bytes) = match spec {
        KeySpec::MlKem512 => (&kem::ML_KEM_512, 2, 768),
        KeySpec::MlKem768 => (&kem::ML_KEM_768, 3, 1088),
        KeySpec::MlKem1024 => (&kem::ML_KEM_1024, 4, 1568),
        _ => return Err(library("choice of an ML-KEM parameter set")),
    };
    Ok(Parameters { algorithm, k, ciphertext_bytes })
}

impl DecapsulationKey {
    pub(super) fn open(
        spec: KeySpec,
        pkcs8: &[u8],
    ) -> Result<(Self, EncapsulationKey, PublicKey), Error> {
        let (format, Parameters { algorithm, k, .. }) = (Format::of(spec)?, parameters(spec)?);
        let failed = || library("ML-KEM key expansion");
        let expanded = expand_seed(format.normalize(pkcs8)?.danger_expose()).ok_or_else(failed)?;
        let key = kem::DecapsulationKey::new(algorithm, &expanded).map_err(|_| failed())?;
        // The expanded key contains the public key (FIPS 203, algorithm 18).
        let public = format.public_key(expanded.get(384 * k..768 * k + 32).ok_or_else(failed)?);
        Ok((Self { key, spec }, EncapsulationKey::open(spec, &public)?, public))
    }

    pub(super) fn decapsulate(&self, ciphertext: &[u8]) -> Result<SharedSecret, Error> {
        let (len, expected) = (ciphertext.len(), parameters(self.spec)?.ciphertext_bytes);
        if len != expected {
            let (field, algorithm) = ("ciphertext", self.spec.as_str());
            return Err(InvalidInput::WrongLength { field, len, algorithm, expected }.into());
        }
        let secret =
            self.key.decapsulate(ciphertext.into()).map_err(|_| library("ML-KEM decapsulation"))?;
        Ok(Zeroizing::new(secret.as_ref().to_vec()))
    }
}

impl EncapsulationKey {
    pub(super) fn open(spec: KeySpec, key: &PublicKey) -> Result<Self, Error> {
        let refused =
            || invalid_input("public key", "is not a key of this spec in SubjectPublicKeyInfo DER");
        let raw = Format::of(spec)?.raw_public_key(key).ok_or_else(refused)?;
        kem::EncapsulationKey::new(parameters(spec)?.algorithm, raw)
            .map(Self)
            .map_err(|_| refused())
    }

    pub(super) fn encapsulate(&self) -> Result<Encapsulated, Error> {
        let (ciphertext, secret) =
            self.0.encapsulate().map_err(|_| library("ML-KEM encapsulation"))?;
        Ok(Encapsulated {
            ciphertext: ciphertext.as_ref().to_vec(),
            shared_secret: Zeroizing::new(secret.as_ref().to_vec()),
        })
    }
}
