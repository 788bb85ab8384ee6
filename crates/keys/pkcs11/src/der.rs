//! Converts the raw integers of PKCS#11 to the DER that callers receive.

use ring::digest;
use twinkeep_core::key::{Algorithm, KeySpec};
use yasna::models::ObjectIdentifier;
use yasna::{DERWriter, DERWriterSeq, construct_der};

/// The hash of an algorithm that signs digests, or of OAEP.
#[derive(Clone, Copy)]
pub(crate) enum Hash {
    Sha256 = 1,
    Sha384 = 2,
    Sha512 = 3,
}

impl Hash {
    pub(crate) const fn of(algorithm: Algorithm) -> Option<Self> {
        use Algorithm as A;
        match algorithm {
            A::RsaOaepSha256 | A::RsaPssSha256 | A::RsaPkcs1Sha256 | A::EcdsaSha256 => {
                Some(Self::Sha256)
            }
            A::RsaOaepSha384 | A::RsaPssSha384 | A::RsaPkcs1Sha384 | A::EcdsaSha384 => {
                Some(Self::Sha384)
            }
            A::RsaOaepSha512 | A::RsaPssSha512 | A::RsaPkcs1Sha512 | A::EcdsaSha512 => {
                Some(Self::Sha512)
            }
            _ => None,
        }
    }

    pub(crate) fn function(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha384 => &digest::SHA384,
            Self::Sha512 => &digest::SHA512,
        }
    }

    /// Returns `DigestInfo` (RFC 8017, 9.2). The variants are numbered as the last arcs of their
    /// identifiers.
    pub(crate) fn digest_info(self, digest: &[u8]) -> Vec<u8> {
        sequence(|info| {
            info.next().write_sequence(|algorithm| {
                oid(algorithm.next(), &[2, 16, 840, 1, 101, 3, 4, 2, self as u64]);
                algorithm.next().write_null();
            });
            info.next().write_bytes(digest);
        })
    }
}

/// A named curve.
pub(crate) struct Curve {
    arcs: &'static [u64],
    point_len: usize,
    pub(crate) is_edwards: bool,
}

impl Curve {
    pub(crate) fn of(spec: KeySpec) -> Option<Self> {
        let (arcs, point_len): (&[u64], _) = match spec {
            KeySpec::EcP256 => (&[1, 2, 840, 10045, 3, 1, 7], 65),
            KeySpec::EcP384 => (&[1, 3, 132, 0, 34], 97),
            KeySpec::EcP521 => (&[1, 3, 132, 0, 35], 133),
            KeySpec::EcP256k1 => (&[1, 3, 132, 0, 10], 65),
            KeySpec::Ed25519 => (&[1, 3, 101, 112], 32),
            _ => return None,
        };
        Some(Self { arcs, point_len, is_edwards: spec == KeySpec::Ed25519 })
    }

    /// Returns `CKA_EC_PARAMS`.
    pub(crate) fn parameters(&self) -> Vec<u8> {
        construct_der(|out| oid(out, self.arcs))
    }

    /// Returns the `SubjectPublicKeyInfo` (RFC 5480, RFC 8410) of a `CKA_EC_POINT`. Tokens give
    /// that bare or in an octet string, which ends with it; whether it is a point is found out by
    /// use.
    pub(crate) fn public_key(&self, point: &[u8]) -> Vec<u8> {
        public_key_info(&point[point.len().saturating_sub(self.point_len)..], |algorithm| {
            if !self.is_edwards {
                oid(algorithm.next(), &[1, 2, 840, 10045, 2, 1]);
            }
            oid(algorithm.next(), self.arcs);
        })
    }
}

/// Returns the `SubjectPublicKeyInfo` of an RSA key (RFC 3279, 2.3.1).
pub(crate) fn rsa_public_key(modulus: &[u8], exponent: &[u8]) -> Vec<u8> {
    public_key_info(&two_integers(modulus, exponent), |algorithm| {
        oid(algorithm.next(), &[1, 2, 840, 113_549, 1, 1, 1]);
        algorithm.next().write_null();
    })
}

/// Returns the `Ecdsa-Sig-Value` (RFC 3279, 2.2.3) of `r || s`.
pub(crate) fn ecdsa_signature(raw: &[u8]) -> Vec<u8> {
    let (r, s) = raw.split_at(raw.len() / 2);
    two_integers(r, s)
}

fn public_key_info(key: &[u8], algorithm: impl FnOnce(&mut DERWriterSeq<'_>)) -> Vec<u8> {
    sequence(|info| {
        info.next().write_sequence(algorithm);
        info.next().write_bitvec_bytes(key, 8 * key.len());
    })
}

fn two_integers(first: &[u8], second: &[u8]) -> Vec<u8> {
    sequence(|both| {
        both.next().write_bigint_bytes(first, true);
        both.next().write_bigint_bytes(second, true);
    })
}

fn sequence(members: impl FnOnce(&mut DERWriterSeq<'_>)) -> Vec<u8> {
    construct_der(|out| out.write_sequence(members))
}

fn oid(out: DERWriter<'_>, arcs: &[u64]) {
    out.write_oid(&ObjectIdentifier::from_slice(arcs));
}

#[cfg(test)]
mod tests {
    /// One signature in 128 has a leading zero, so that tests by use would hardly meet one.
    #[test]
    fn integers_of_a_signature_are_minimal_and_positive() {
        let der = super::ecdsa_signature(&[0, 0, 0x7f, 0x80, 0, 1]);
        assert_eq!(der, [0x30, 9, 2, 1, 0x7f, 2, 4, 0, 0x80, 0, 1]);
    }
}
