//! Translates mechanisms and their input into Twinkeep's algorithms.

use cryptoki_sys::*;
use ring::digest;

use crate::object::Kind;
use crate::{Result, der, ensure, explain};

pub(crate) struct Hash {
    pub(crate) algorithm: &'static digest::Algorithm,
    mechanism: CK_MECHANISM_TYPE,
    mgf: CK_RSA_PKCS_MGF_TYPE,
    /// The DigestInfo up to the digest (RFC 8017, 9.2).
    prefix: &'static [u8],
}

static HASHES: [Hash; 3] = [
    Hash {
        algorithm: &digest::SHA256,
        mechanism: CKM_SHA256,
        mgf: CKG_MGF1_SHA256,
        prefix: b"\x30\x31\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01\x05\x00\x04\x20",
    },
    Hash {
        algorithm: &digest::SHA384,
        mechanism: CKM_SHA384,
        mgf: CKG_MGF1_SHA384,
        prefix: b"\x30\x41\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x02\x05\x00\x04\x30",
    },
    Hash {
        algorithm: &digest::SHA512,
        mechanism: CKM_SHA512,
        mgf: CKG_MGF1_SHA512,
        prefix: b"\x30\x51\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x03\x05\x00\x04\x40",
    },
];

/// Only for OAEP, where it is the default of OpenSSL and Java.
static SHA_1: Hash = Hash {
    algorithm: &digest::SHA1_FOR_LEGACY_USE_ONLY,
    mechanism: CKM_SHA_1,
    mgf: CKG_MGF1_SHA1,
    prefix: b"",
};

impl Hash {
    fn of(mechanism: CK_MECHANISM_TYPE) -> Option<&'static Self> {
        HASHES.iter().find(|hash| hash.mechanism == mechanism)
    }

    fn bytes(&self) -> usize {
        self.algorithm.output_len()
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scheme {
    Pkcs1,
    Pss,
    Ecdsa,
    Eddsa,
    Oaep,
}

/// Each mechanism, its scheme, and the hash that the module applies to its input.
pub(crate) const MECHANISMS: [(CK_MECHANISM_TYPE, Scheme, Option<CK_MECHANISM_TYPE>); 14] = [
    (CKM_RSA_PKCS, Scheme::Pkcs1, None),
    (CKM_SHA256_RSA_PKCS, Scheme::Pkcs1, Some(CKM_SHA256)),
    (CKM_SHA384_RSA_PKCS, Scheme::Pkcs1, Some(CKM_SHA384)),
    (CKM_SHA512_RSA_PKCS, Scheme::Pkcs1, Some(CKM_SHA512)),
    (CKM_RSA_PKCS_PSS, Scheme::Pss, None),
    (CKM_SHA256_RSA_PKCS_PSS, Scheme::Pss, Some(CKM_SHA256)),
    (CKM_SHA384_RSA_PKCS_PSS, Scheme::Pss, Some(CKM_SHA384)),
    (CKM_SHA512_RSA_PKCS_PSS, Scheme::Pss, Some(CKM_SHA512)),
    (CKM_ECDSA, Scheme::Ecdsa, None),
    (CKM_ECDSA_SHA256, Scheme::Ecdsa, Some(CKM_SHA256)),
    (CKM_ECDSA_SHA384, Scheme::Ecdsa, Some(CKM_SHA384)),
    (CKM_ECDSA_SHA512, Scheme::Ecdsa, Some(CKM_SHA512)),
    (CKM_EDDSA, Scheme::Eddsa, None),
    (CKM_RSA_PKCS_OAEP, Scheme::Oaep, None),
];

impl Scheme {
    pub(crate) const fn key_type(self) -> CK_KEY_TYPE {
        match self {
            Self::Pkcs1 | Self::Pss | Self::Oaep => CKK_RSA,
            Self::Ecdsa => CKK_EC,
            Self::Eddsa => CKK_EC_EDWARDS,
        }
    }

    pub(crate) fn usage(self) -> CK_FLAGS {
        if self == Self::Oaep { CKF_DECRYPT } else { CKF_SIGN }
    }
}

pub(crate) fn allowed_for(kind: Kind) -> impl Iterator<Item = CK_MECHANISM_TYPE> {
    MECHANISMS.into_iter().filter_map(move |(number, scheme, _)| {
        (scheme.key_type() == kind.key_type && scheme.usage() == kind.usage).then_some(number)
    })
}

pub(crate) enum Parameters {
    None,
    Pss(CK_RSA_PKCS_PSS_PARAMS),
    Oaep(CK_RSA_PKCS_OAEP_PARAMS),
    Eddsa(CK_EDDSA_PARAMS),
}

#[derive(Clone, Copy)]
pub(crate) struct Mechanism {
    pub(crate) scheme: Scheme,
    /// The hash that the module applies to the input.
    pub(crate) input_hash: Option<&'static Hash>,
    /// The hash that the parameters name.
    padding_hash: Option<&'static Hash>,
}

impl Mechanism {
    pub(crate) fn of(number: CK_MECHANISM_TYPE) -> Result<Self> {
        let row = MECHANISMS.into_iter().find(|row| row.0 == number);
        let (_, scheme, hash) = row.ok_or(CKR_MECHANISM_INVALID)?;
        Ok(Self { scheme, input_hash: hash.and_then(Hash::of), padding_hash: None })
    }

    pub(crate) fn with(self, parameters: &Parameters) -> Result<Self> {
        let refuse = |cause| explain(CKR_MECHANISM_PARAM_INVALID, cause);
        let (hash, mgf) = match parameters {
            Parameters::None => return Ok(self),
            Parameters::Eddsa(given) if given.phFlag == 0 && given.ulContextDataLen == 0 => {
                return Ok(self);
            }
            Parameters::Eddsa(_) => return Err(refuse("Ed25519 takes no prehash and no context")),
            Parameters::Oaep(given) if given.ulSourceDataLen != 0 => {
                return Err(refuse("OAEP takes no label"));
            }
            // OpenSSL's provider sends 0 for an unset hash, so OpenSSL's defaults apply.
            Parameters::Oaep(given) => {
                let hash = if given.hashAlg == 0 { CKM_SHA_1 } else { given.hashAlg };
                let same = Hash::of(hash).unwrap_or(&SHA_1).mgf;
                (hash, if given.mgf == 0 { same } else { given.mgf })
            }
            Parameters::Pss(given) => (given.hashAlg, given.mgf),
        };
        let agrees = self.input_hash.is_none_or(|own| own.mechanism == hash);
        let legacy = (self.scheme == Scheme::Oaep && hash == CKM_SHA_1).then_some(&SHA_1);
        let hash = Hash::of(hash).or(legacy).filter(|hash| agrees && hash.mgf == mgf).ok_or_else(
            || refuse("use SHA-256, SHA-384 or SHA-512, with the same hash for MGF1"),
        )?;
        if matches!(parameters, Parameters::Pss(given) if given.sLen != hash.bytes() as CK_ULONG) {
            return Err(refuse(
                "the PSS salt must be as long as the digest (rsa_pss_saltlen:digest)",
            ));
        }
        Ok(Self { padding_hash: Some(hash), ..self })
    }

    /// Returns the algorithm and the bytes to send. `input_hash` has been applied to the input.
    pub(crate) fn translate(self, kind: Kind, input: &[u8]) -> Result<(String, Vec<u8>)> {
        let hash_bytes = self.input_hash.or(self.padding_hash).map_or(0, Hash::bytes);
        let (name, hash_bytes, input) = match self.scheme {
            Scheme::Pkcs1 => {
                let digest = self.input_hash.map(|_| input).or_else(|| split_digest_info(input));
                let cause = "CKM_RSA_PKCS signs only a DigestInfo of SHA-256, SHA-384 or SHA-512";
                let digest = digest.ok_or_else(|| explain(CKR_DATA_INVALID, cause))?;
                ("RSASSA_PKCS1_V1_5", digest.len(), digest.to_vec())
            }
            Scheme::Pss => {
                ensure(input.len() == hash_bytes, CKR_DATA_LEN_RANGE)?;
                ("RSASSA_PSS", hash_bytes, input.to_vec())
            }
            // A key accepts one digest length. ECDSA reads a digest's leftmost bits as a number
            // (FIPS 186-5, 6.4.1), so truncating it or adding leading zeros changes nothing.
            Scheme::Ecdsa => {
                ensure(!input.is_empty(), CKR_DATA_LEN_RANGE)?;
                let order_bytes = kind.output_bytes / 2;
                let width = order_bytes.min(digest::SHA512_OUTPUT_LEN);
                let digest = der::left_padded(&input[..input.len().min(order_bytes)], width);
                ("ECDSA", width, digest.ok_or(CKR_DATA_LEN_RANGE)?)
            }
            Scheme::Eddsa => ("ED25519", digest::SHA512_OUTPUT_LEN, input.to_vec()),
            Scheme::Oaep => ("RSAES_OAEP", hash_bytes, input.to_vec()),
        };
        let sha = if hash_bytes == SHA_1.bytes() { 1 } else { 8 * hash_bytes };
        Ok((format!("ALGORITHM_{name}_SHA_{sha}"), input))
    }
}

/// Returns the digest in a DigestInfo.
pub(crate) fn split_digest_info(input: &[u8]) -> Option<&[u8]> {
    HASHES
        .iter()
        .find_map(|hash| input.strip_prefix(hash.prefix).filter(|rest| rest.len() == hash.bytes()))
}
