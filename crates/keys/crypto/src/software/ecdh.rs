//! ECDH on P-256, P-384 and P-521 (NIST SP 800-56A, 5.7.1.2), by aws-lc.
//!
//! Keys have the same encodings as ECDSA keys. Every backend takes the peer's key as a validated
//! [`Peer`]: an HSM that multiplies a point of another curve can reveal its private key.

use aws_lc_rs::agreement::{self, ParsedPublicKey, UnparsedPublicKey};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::encoding::{AsDer as _, PublicKeyX509Der};
use twinkeep_core::key::KeySpec;
use zeroize::Zeroizing;

use super::asymmetric::{invalid_input, library};
use crate::backend::{Error, SharedSecret};

struct Curve {
    spec: KeySpec,
    algorithm: &'static agreement::Algorithm,
    /// The bytes of `SubjectPublicKeyInfo` before an uncompressed point (RFC 5480).
    header: &'static [u8],
}

static CURVES: [Curve; 3] = [
    Curve {
        spec: KeySpec::EcP256,
        algorithm: &agreement::ECDH_P256,
        header: &[
            0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06,
            0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
        ],
    },
    Curve {
        spec: KeySpec::EcP384,
        algorithm: &agreement::ECDH_P384,
        header: &[
            0x30, 0x76, 0x30, 0x10, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06,
            0x05, 0x2b, 0x81, 0x04, 0x00, 0x22, 0x03, 0x62, 0x00,
        ],
    },
    Curve {
        spec: KeySpec::EcP521,
        algorithm: &agreement::ECDH_P521,
        header: &[
            0x30, 0x81, 0x9b, 0x30, 0x10, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01,
            0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x23, 0x03, 0x81, 0x86, 0x00,
        ],
    },
];

/// First byte of an uncompressed point (SEC 1, 2.3.3).
const UNCOMPRESSED: u8 = 4;

/// The other party's public key, whose point is on its curve.
#[derive(Clone)]
pub struct Peer {
    curve: &'static Curve,
    key: ParsedPublicKey,
}

impl Peer {
    /// Parses `SubjectPublicKeyInfo` in DER.
    ///
    /// # Errors
    /// [`Error::InvalidInput`] unless it names a NIST curve and has an uncompressed point on it.
    pub fn parse(der: &[u8]) -> Result<Self, Error> {
        let on_curve = |curve: &'static Curve| {
            let point = der
                .strip_prefix(curve.header)
                .filter(|point| point.starts_with(&[UNCOMPRESSED]))?;
            Some(Self {
                curve,
                key: UnparsedPublicKey::new(curve.algorithm, point).try_into().ok()?,
            })
        };
        let problem = "must be a valid P-256, P-384 or P-521 key, as SubjectPublicKeyInfo in DER \
                       with a named curve and an uncompressed point";
        CURVES.iter().find_map(on_curve).ok_or_else(|| invalid_input("public_key_der", problem))
    }

    /// Returns the uncompressed point, for use with a private key of `spec`.
    ///
    /// # Errors
    /// [`Error::InvalidInput`] if the curves differ.
    pub fn point_on(&self, spec: KeySpec) -> Result<&[u8], Error> {
        if self.curve.spec != spec {
            return Err(invalid_input("public_key_der", "must be on the same curve as the key"));
        }
        Ok(self.key.as_ref())
    }

    /// Returns the SHA-256 of `SubjectPublicKeyInfo` in hex, for the audit record.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let hash = digest(&SHA256, &[self.curve.header, self.key.as_ref()].concat());
        hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Returns an ephemeral public key and the secret that this peer's private key must derive
    /// from it, for the pairwise consistency test.
    ///
    /// # Errors
    /// [`Error::Internal`] if the library fails.
    pub fn challenge(&self) -> Result<(Self, SharedSecret), Error> {
        let failed = |_| library("ECDH key generation");
        let key = agreement::PrivateKey::generate(self.curve.algorithm).map_err(failed)?;
        let public: PublicKeyX509Der<'_> =
            key.compute_public_key().and_then(|key| key.as_der()).map_err(failed)?;
        Ok((Self::parse(public.as_ref())?, PrivateKey { key, spec: self.curve.spec }.derive(self)?))
    }
}

/// A private key.
pub(super) struct PrivateKey {
    key: agreement::PrivateKey,
    spec: KeySpec,
}

impl PrivateKey {
    /// Loads PKCS#8 that [`super::ec`] has checked.
    pub(super) fn open(spec: KeySpec, pkcs8: &[u8]) -> Result<Self, Error> {
        let curve = CURVES.iter().find(|curve| curve.spec == spec);
        let key = curve.and_then(|curve| {
            agreement::PrivateKey::from_private_key_der(curve.algorithm, pkcs8).ok()
        });
        Ok(Self { key: key.ok_or_else(|| library("ECDH key parsing"))?, spec })
    }

    pub(super) fn derive(&self, peer: &Peer) -> Result<SharedSecret, Error> {
        peer.point_on(self.spec)?;
        let copy = |secret: &[u8]| Ok(Zeroizing::new(secret.to_vec()));
        agreement::agree(&self.key, peer.key.clone(), library("ECDH"), copy)
    }
}
