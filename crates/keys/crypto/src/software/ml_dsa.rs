//! Pure ML-DSA (FIPS 204) with randomized signatures, by aws-lc.
//!
//! A raw message is signed with an empty context string. For another context or a large message,
//! the caller computes μ.

use aws_lc_rs::signature::{
    self, KeyPair as _, ParsedPublicKey, PqdsaKeyPair, PqdsaSigningAlgorithm,
    PqdsaVerificationAlgorithm,
};
use twinkeep_core::key::KeySpec;
use twinkeep_envelope::SecretBytes;
use twinkeep_sysmem::aws_lc::{MU_BYTES, sign_mu, verify_mu};

use super::asymmetric::{invalid_input, library, parse_canonical};
use super::seed_key::Format;
use crate::backend::{Error, InvalidInput, Message, PublicKey, Verdict};

/// A private key.
pub(super) struct SigningKey {
    pair: PqdsaKeyPair,
    pkcs8: SecretBytes,
}

/// A public key.
pub(super) struct VerifyingKey(ParsedPublicKey);

impl SigningKey {
    pub(super) fn open(
        spec: KeySpec,
        pkcs8: &[u8],
    ) -> Result<(Self, VerifyingKey, PublicKey), Error> {
        let format = Format::of(spec)?;
        let pkcs8 = format.normalize(pkcs8)?;
        let pair = PqdsaKeyPair::from_pkcs8(algorithms(spec)?.0, pkcs8.danger_expose())
            .map_err(|_| library("ML-DSA key expansion"))?;
        let public = format.public_key(pair.public_key().as_ref());
        Ok((Self { pair, pkcs8 }, VerifyingKey::open(spec, &public)?, public))
    }

    pub(super) fn sign(&self, message: Message<'_>) -> Result<Vec<u8>, Error> {
        let signature = match message {
            Message::Raw(message) => {
                let mut signature = vec![0; self.pair.algorithm().signature_len()];
                self.pair.sign(message, &mut signature).ok().map(|_| signature)
            }
            Message::ExternalMu(bytes) => sign_mu(self.pkcs8.danger_expose(), mu(bytes)?),
            Message::Digest(_) => return Err(digest_refused()),
        };
        signature.ok_or_else(|| library("ML-DSA signing"))
    }
}

impl VerifyingKey {
    pub(super) fn open(spec: KeySpec, key: &PublicKey) -> Result<Self, Error> {
        parse_canonical(algorithms(spec)?.1, key).map(Self)
    }

    pub(super) fn verify(&self, message: Message<'_>, signature: &[u8]) -> Result<Verdict, Error> {
        Ok(Verdict::of(match message {
            Message::Raw(message) => self.0.verify_sig(message, signature).is_ok(),
            Message::ExternalMu(bytes) => verify_mu(self.0.as_ref(), mu(bytes)?, signature)
                .ok_or_else(|| library("ML-DSA verification"))?,
            Message::Digest(_) => return Err(digest_refused()),
        }))
    }
}

fn algorithms(
    spec: KeySpec,
) -> Result<(&'static PqdsaSigningAlgorithm, &'static PqdsaVerificationAlgorithm), Error> {
    Ok(match spec {
        KeySpec::MlDsa44 => (&signature::ML_DSA_44_SIGNING, &signature::ML_DSA_44),
        KeySpec::MlDsa65 => (&signature::ML_DSA_65_SIGNING, &signature::ML_DSA_65),
        KeySpec::MlDsa87 => (&signature::ML_DSA_87_SIGNING, &signature::ML_DSA_87),
        _ => return Err(library("choice of an ML-DSA parameter set")),
    })
}

fn mu(bytes: &[u8]) -> Result<&[u8; MU_BYTES], InvalidInput> {
    bytes.try_into().map_err(|_| InvalidInput::WrongLength {
        field: "message",
        len: bytes.len(),
        algorithm: "EXTERNAL_MU",
        expected: MU_BYTES,
    })
}

fn digest_refused() -> Error {
    invalid_input("message type", "DIGEST cannot be used with ML-DSA; use RAW or EXTERNAL_MU")
}
