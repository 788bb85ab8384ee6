//! Cryptographic actions. `CiphertextBlob` is the gRPC ciphertext in base64.

use std::collections::BTreeMap;

use ::base64::Engine as _;
use bytes::Bytes;
use serde_json::{Value, json};
use twinkeep_envelope::text;
use twinkeep_pipeline::EncryptMode;
use twinkeep_proto::v1::{self, Algorithm};

use super::values::base64;
use super::{Code, Error, Params, Reply, Session, invalid, missing};
use crate::alibaba::arn::key_reference;
use crate::encoding::BASE64;

const OAEP: &[(&str, i32)] = &[("RSAES_OAEP_SHA_256", Algorithm::RsaesOaepSha256 as i32)];
const SIGNATURES: &[(&str, i32)] = &[
    ("RSA_PSS_SHA_256", Algorithm::RsassaPssSha256 as i32),
    ("RSA_PKCS1_SHA_256", Algorithm::RsassaPkcs1V15Sha256 as i32),
    ("ECDSA_SHA_256", Algorithm::EcdsaSha256 as i32),
];
const MACS: &[(&str, i32)] = &[
    ("HMAC_SHA_256", Algorithm::HmacSha256 as i32),
    ("HMAC_SHA_224", Algorithm::HmacSha224 as i32),
    ("HMAC_SHA_384", Algorithm::HmacSha384 as i32),
    ("HMAC_SHA_512", Algorithm::HmacSha512 as i32),
];
/// Decrypt has no `KeyId`, so only ciphertexts that name their key may be produced.
const ENVELOPE: i32 = Algorithm::SymmetricDefault as i32;
const DIGEST: i32 = v1::MessageType::Digest as i32;

fn context(params: &Params<'_>, name: &str) -> Result<Vec<v1::ContextPair>, Error> {
    let pairs: BTreeMap<String, String> =
        params.json(name, r#"{"tenant":"acme"}, with strings as values"#)?;
    Ok(pairs.into_iter().map(|(key, value)| v1::ContextPair { key, value }).collect())
}

fn reply<const N: usize>(key_id: String, version_id: String, data: [(&str, Bytes); N]) -> Value {
    let data = data.map(|(name, bytes)| (name, base64(&bytes)));
    [("KeyId", key_id), ("KeyVersionId", version_id)].into_iter().chain(data).collect()
}

/// `NumberOfBytes` takes precedence over `KeySpec`, as at Alibaba.
fn data_key_length(params: &Params<'_>) -> Result<u32, Error> {
    let of_spec = params.choice("KeySpec", &[("AES_256", 32), ("AES_128", 16)])?;
    Ok(params.number("NumberOfBytes", 1..=1024)?.or(of_spec).unwrap_or(32))
}

/// Returns `PublicKeyBlob` if it has the size that `WrappingKeySpec` names.
fn recipient(params: &Params<'_>) -> Result<Bytes, Error> {
    /// What SubjectPublicKeyInfo adds to the modulus, by the size of the exponent.
    const OVERHEAD: std::ops::Range<usize> = 32..64;
    let modulus_bytes = params.required_choice(
        "WrappingKeySpec",
        &[("RSA_2048", 256), ("RSA_3072", 384), ("RSA_4096", 512)],
    )?;
    let der = params.base64("PublicKeyBlob")?;
    match OVERHEAD.contains(&der.len().saturating_sub(modulus_bytes)) {
        true => Ok(der),
        false => Err(invalid(
            "PublicKeyBlob",
            "a SubjectPublicKeyInfo in DER of the size in WrappingKeySpec",
        )),
    }
}

/// An asymmetric key has one version, so Encrypt and Sign take no version id.
fn check_version(params: &Params<'_>, used: &str) -> Result<(), Error> {
    match params.get("KeyVersionId") {
        Some(wanted) if wanted != used => {
            Err(Code::NO_KEY_VERSION.with("KeyVersionId is not a version of this key"))
        }
        _ => Ok(()),
    }
}

/// Reads Encrypt's `Plaintext`, which Decrypt must return unchanged. Only canonical base64 can be
/// decoded without losing anything.
fn plaintext_of(params: &Params<'_>) -> Result<(Bytes, EncryptMode), Error> {
    let given = params.get("Plaintext").ok_or_else(|| missing("Plaintext"))?;
    Ok(match BASE64.decode(given) {
        Ok(decoded) => (decoded.into(), EncryptMode::Plain),
        Err(_) => (Bytes::copy_from_slice(given.as_bytes()), EncryptMode::Text),
    })
}

pub(super) async fn encrypt(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (key_id, (plaintext, mode)) = (params.key()?, plaintext_of(params)?);
    let encryption_context = context(params, "EncryptionContext")?;
    let request = v1::EncryptRequest {
        key_id,
        plaintext,
        encryption_context,
        algorithm: ENVELOPE,
        ..Default::default()
    };
    let client = session.client.clone().with_encrypt_mode(mode);
    let out = session.fast_as(&client, request).await?;
    Ok(reply(out.key_id, out.key_version_id, [("CiphertextBlob", out.ciphertext)]))
}

pub(super) async fn decrypt(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let ciphertext = params.base64("CiphertextBlob")?;
    // Alibaba's ciphertexts start with a version id of 36 characters.
    if ciphertext.get(..36).is_some_and(|start| start.iter().all(u8::is_ascii_graphic)) {
        return Err(Code::INVALID.with(
            "CiphertextBlob is not from this API; a ciphertext of Alibaba Cloud KMS or of the \
             transfer client must be decrypted there and encrypted again",
        ));
    }
    let encryption_context = context(params, "EncryptionContext")?;
    let has_flag = text::has_flag(&ciphertext);
    let out = fast!(session, DecryptRequest { ciphertext, encryption_context })?;
    if has_flag && out.algorithm == ENVELOPE {
        let plaintext = str::from_utf8(&out.plaintext)
            .map_err(|_| invalid("CiphertextBlob", "a ciphertext that Encrypt returned"))?;
        return Ok(json!({
            "KeyId": out.key_id, "KeyVersionId": out.key_version_id, "Plaintext": plaintext,
        }));
    }
    Ok(reply(out.key_id, out.key_version_id, [("Plaintext", out.plaintext)]))
}

pub(super) async fn re_encrypt(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let out = fast!(
        session,
        ReEncryptRequest {
            ciphertext: params.base64("CiphertextBlob")?,
            source_key_id: key_reference(&params.text("SourceKeyId")),
            source_key_version_id: params.text("SourceKeyVersionId"),
            source_algorithm: params.choice("SourceEncryptionAlgorithm", OAEP)?.unwrap_or(0),
            source_encryption_context: context(params, "SourceEncryptionContext")?,
            destination_key_id: key_reference(&params.required("DestinationKeyId")?),
            destination_encryption_context: context(params, "DestinationEncryptionContext")?,
            destination_algorithm: ENVELOPE,
        }
    )?;
    Ok(reply(
        out.destination_key_id,
        out.destination_key_version_id,
        [("CiphertextBlob", out.ciphertext)],
    ))
}

pub(super) async fn data_key(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (key_id, length_bytes) = (params.key()?, data_key_length(params)?);
    let encryption_context = context(params, "EncryptionContext")?;
    let out = fast!(session, GenerateDataKeyRequest { key_id, length_bytes, encryption_context })?;
    let data = [("CiphertextBlob", out.ciphertext), ("Plaintext", out.plaintext)];
    Ok(reply(out.key_id, out.key_version_id, data))
}

pub(super) async fn encrypted_data_key(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (key_id, length_bytes) = (params.key()?, data_key_length(params)?);
    let encryption_context = context(params, "EncryptionContext")?;
    let out = fast!(
        session,
        GenerateDataKeyWithoutPlaintextRequest { key_id, length_bytes, encryption_context }
    )?;
    Ok(reply(out.key_id, out.key_version_id, [("CiphertextBlob", out.ciphertext)]))
}

pub(super) async fn generate_and_export(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let out = rpc!(
        session,
        GenerateAndExportDataKeyRequest {
            key_id: params.key()?,
            length_bytes: data_key_length(params)?,
            encryption_context: context(params, "EncryptionContext")?,
            public_key_der: recipient(params)?,
            wrapping_algorithm: params.required_choice("WrappingAlgorithm", OAEP)?,
        }
    )?;
    let data = [("CiphertextBlob", out.ciphertext), ("ExportedDataKey", out.exported_data_key)];
    Ok(reply(out.key_id, out.key_version_id, data))
}

pub(super) async fn export(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let out = rpc!(
        session,
        ExportDataKeyRequest {
            ciphertext: params.base64("CiphertextBlob")?,
            encryption_context: context(params, "EncryptionContext")?,
            public_key_der: recipient(params)?,
            wrapping_algorithm: params.required_choice("WrappingAlgorithm", OAEP)?,
        }
    )?;
    Ok(reply(out.key_id, out.key_version_id, [("ExportedDataKey", out.exported_data_key)]))
}

pub(super) async fn asymmetric_encrypt(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (key_id, plaintext) = (params.key()?, params.base64_data("Plaintext")?);
    let algorithm = params.required_choice("Algorithm", OAEP)?;
    let out = fast!(session, EncryptRequest { key_id, plaintext, algorithm })?;
    check_version(params, &out.key_version_id)?;
    Ok(reply(out.key_id, out.key_version_id, [("CiphertextBlob", out.ciphertext)]))
}

pub(super) async fn asymmetric_decrypt(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (key_id, key_version_id) = (params.key()?, params.text("KeyVersionId"));
    let ciphertext = params.base64("CiphertextBlob")?;
    let algorithm = params.required_choice("Algorithm", OAEP)?;
    let out = fast!(session, DecryptRequest { key_id, key_version_id, ciphertext, algorithm })?;
    Ok(reply(out.key_id, out.key_version_id, [("Plaintext", out.plaintext)]))
}

pub(super) async fn sign(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (key_id, message) = (params.key()?, params.base64("Digest")?);
    let algorithm = params.required_choice("Algorithm", SIGNATURES)?;
    let out = fast!(session, SignRequest { key_id, message, algorithm, message_type: DIGEST })?;
    check_version(params, &out.key_version_id)?;
    Ok(reply(out.key_id, out.key_version_id, [("Value", out.signature)]))
}

pub(super) async fn verify(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let out = fast!(
        session,
        VerifyRequest {
            key_id: params.key()?,
            key_version_id: params.text("KeyVersionId"),
            message: params.base64("Digest")?,
            message_type: DIGEST,
            signature: params.base64("Value")?,
            algorithm: params.required_choice("Algorithm", SIGNATURES)?,
        }
    )?;
    Ok(json!({ "KeyId": out.key_id, "KeyVersionId": out.key_version_id, "Value": out.valid }))
}

pub(super) async fn public_key(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (key_id, key_version_id) = (params.key()?, params.text("KeyVersionId"));
    let out = rpc!(session, GetPublicKeyRequest { key_id, key_version_id })?;
    let pem = twinkeep_pki::pem::public_key(&out.public_key_der);
    Ok(json!({ "KeyId": out.key_id, "KeyVersionId": out.key_version_id, "PublicKey": pem }))
}

pub(super) async fn generate_mac(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (key_id, message) = (params.key()?, params.base64_data("Message")?);
    let algorithm = params.required_choice("Algorithm", MACS)?;
    let out = fast!(session, GenerateMacRequest { key_id, message, algorithm })?;
    Ok(json!({
        "KeyId": out.key_id, "Algorithm": params.get("Algorithm"), "Mac": base64(&out.mac),
    }))
}

pub(super) async fn verify_mac(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (key_id, message, mac) =
        (params.key()?, params.base64_data("Message")?, params.base64("Mac")?);
    let algorithm = params.required_choice("Algorithm", MACS)?;
    let out = fast!(session, VerifyMacRequest { key_id, message, mac, algorithm })?;
    Ok(json!({ "KeyId": out.key_id, "Algorithm": params.get("Algorithm"), "Value": out.valid }))
}
