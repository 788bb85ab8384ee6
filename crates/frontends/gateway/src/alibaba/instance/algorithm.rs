//! The API's names of algorithms, padding modes, message types and key pair specs.

use twinkeep_proto::v1::{Algorithm, KeySpec, MessageType};

use super::error::{Code, Error};

pub(super) const AES_GCM: &str = "AES_GCM";

/// The algorithms with their names and padding modes. The first row of a name is its default.
const CIPHERS: [(Algorithm, &str, &str); 9] = [
    (Algorithm::SymmetricDefault, AES_GCM, ""),
    (Algorithm::AesGcm, AES_GCM, ""),
    (Algorithm::AesCbcPkcs7, "AES_CBC", "PKCS7_PADDING"),
    (Algorithm::AesCbc, "AES_CBC", "NO_PADDING"),
    (Algorithm::AesEcbPkcs7, "AES_ECB", "PKCS7_PADDING"),
    (Algorithm::AesEcb, "AES_ECB", "NO_PADDING"),
    (Algorithm::RsaesOaepSha256, "RSAES_OAEP_SHA_256", ""),
    (Algorithm::RsaesOaepSha384, "RSAES_OAEP_SHA_384", ""),
    (Algorithm::RsaesOaepSha512, "RSAES_OAEP_SHA_512", ""),
];

/// The vendor has only those with SHA-256. The others are the defaults of key specs that it lacks.
const SIGNATURES: [(Algorithm, &str); 8] = [
    (Algorithm::Unspecified, ""),
    (Algorithm::RsassaPssSha256, "RSA_PSS_SHA_256"),
    (Algorithm::RsassaPkcs1V15Sha256, "RSA_PKCS1_SHA_256"),
    (Algorithm::EcdsaSha256, "ECDSA_SHA_256"),
    (Algorithm::EcdsaSha384, "ECDSA_SHA_384"),
    (Algorithm::EcdsaSha512, "ECDSA_SHA_512"),
    (Algorithm::Ed25519Sha512, "ED25519_SHA_512"),
    (Algorithm::MlDsaShake256, "ML_DSA_SHAKE_256"),
];

/// Returns the error for a value that is unknown, or that only the vendor supports.
pub(super) fn refuse(field: &str, value: &str, supported: &str) -> Error {
    let is_vendors =
        ["SM2", "SM4", "EC_SM2", "RSAES_OAEP_SHA_1"].iter().any(|start| value.starts_with(start));
    let code = if is_vendors { Code::Unsupported } else { Code::InvalidParameter };
    code.because(format!("{field}: this value is not supported; give {supported}"))
}

/// Returns the algorithm to ask for. `AES_GCM` names two, so the key decides, and the caller must
/// check the response.
pub(super) fn cipher(name: &str, padding: &str) -> Result<Algorithm, Error> {
    let mut named = CIPHERS.iter().filter(|row| row.1 == name).peekable();
    match (name, padding) {
        ("", "") | (AES_GCM, "" | "NO_PADDING") => Ok(Algorithm::Unspecified),
        _ if named.peek().is_none() && !name.is_empty() => {
            Err(refuse("Algorithm", name, "AES_GCM, AES_CBC, AES_ECB or RSAES_OAEP_SHA_256"))
        }
        _ => named.find(|row| padding.is_empty() || row.2 == padding).map(|row| row.0).ok_or_else(
            || {
                refuse(
                    "PaddingMode",
                    "",
                    "PKCS7_PADDING or NO_PADDING, and only with AES_CBC or AES_ECB",
                )
            },
        ),
    }
}

/// Returns the name and padding mode of the algorithm that was used, unless another one was asked
/// for.
pub(super) fn used_cipher(used: Algorithm, requested: &str) -> Result<(String, String), Error> {
    let row =
        CIPHERS.iter().find(|row| row.0 == used && (requested.is_empty() || row.1 == requested));
    let (_, name, padding) = row.ok_or_else(|| {
        Code::Unsupported.because(format!("Algorithm: the key does not support {requested}"))
    })?;
    Ok(((*name).to_owned(), (*padding).to_owned()))
}

pub(super) fn signature(name: &str) -> Result<Algorithm, Error> {
    let row = SIGNATURES.iter().find(|row| row.1 == name);
    row.map(|row| row.0).ok_or_else(|| {
        refuse("Algorithm", name, "RSA_PSS_SHA_256, RSA_PKCS1_SHA_256 or ECDSA_SHA_256")
    })
}

pub(super) fn signature_name(used: Algorithm) -> String {
    SIGNATURES.iter().find(|row| row.0 == used).map_or("", |row| row.1).to_owned()
}

pub(super) fn message_type_name(kind: MessageType) -> String {
    if kind == MessageType::Digest { "DIGEST" } else { "RAW" }.to_owned()
}

pub(super) fn key_pair_spec(name: &str) -> Result<KeySpec, Error> {
    Ok(match name {
        "" => KeySpec::Unspecified,
        "RSA_2048" => KeySpec::Rsa2048,
        "RSA_3072" => KeySpec::Rsa3072,
        "RSA_4096" => KeySpec::Rsa4096,
        "EC_P256" => KeySpec::EcP256,
        "EC_P256K" => KeySpec::EcP256k1,
        _ => {
            return Err(refuse(
                "KeyPairSpec",
                name,
                "RSA_2048, RSA_3072, RSA_4096, EC_P256 or EC_P256K",
            ));
        }
    })
}
