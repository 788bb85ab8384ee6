//! Encrypt, Decrypt and ReEncrypt. Ciphertexts are the same bytes as over gRPC.

use bytes::Bytes;
use serde_json::json;
use twinkeep_envelope::ciphertext::Header;
use twinkeep_proto::v1::{self, Algorithm};

use super::values::{
    CIPHERTEXT_BYTES_MAX, ENCRYPTION, PLAINTEXT_BYTES_MAX, base64, material_id, name_of,
    with_secret,
};
use super::{Code, Error, Params, Reply, Session, invalid};

const SYMMETRIC: i32 = Algorithm::SymmetricDefault as i32;

/// Reads an algorithm and its encryption context.
fn scheme(
    params: &Params,
    algorithm: &str,
    context: &str,
) -> Result<(i32, Vec<v1::ContextPair>), Error> {
    let algorithm = params.choice(algorithm, ENCRYPTION)?.map_or(SYMMETRIC, i32::from);
    let pairs = params.context(context)?;
    if algorithm != SYMMETRIC && !pairs.is_empty() {
        return Err(invalid(context, "left out for an asymmetric key"));
    }
    Ok((algorithm, pairs))
}

fn material(algorithm: i32, version_id: &str) -> Option<String> {
    (algorithm == SYMMETRIC).then(|| material_id(version_id))
}

/// A ciphertext, and the key that the request names for it.
struct Source {
    ciphertext: Bytes,
    key_id: String,
    algorithm: i32,
}

impl Source {
    fn of(
        session: &Session<'_>,
        params: &Params,
        key: &str,
        algorithm: i32,
    ) -> Result<Self, Error> {
        let is_named = params.has(key) || algorithm != SYMMETRIC;
        let key_id = if is_named { session.key_or_alias(key)? } else { String::new() };
        Ok(Self {
            ciphertext: params.blob("CiphertextBlob", CIPHERTEXT_BYTES_MAX)?,
            key_id,
            algorithm,
        })
    }

    /// Gives a malformed ciphertext, and one of another key, the error types that AWS does.
    fn explain(&self, session: &Session<'_>, error: Error) -> Error {
        let named = || {
            let home = session.signer.home().map(|home| home.instance);
            session.operations().directory().locate_key(&self.key_id, home)
        };
        let explained = match (error.code, Header::parse(&self.ciphertext)) {
            _ if self.algorithm != SYMMETRIC => return error,
            (Code::VALIDATION, Err(_)) => Code::CIPHERTEXT.with(
                "CiphertextBlob is not a symmetric ciphertext of Twinkeep; data that AWS \
                 encrypted must be decrypted there",
            ),
            (Code::CIPHERTEXT, Ok(header)) if named().is_some_and(|(_, id)| id != header.key()) => {
                Code::INCORRECT_KEY.with("another key encrypted CiphertextBlob; name that key")
            }
            _ => return error,
        };
        Error { request: error.request, ..explained }
    }
}

pub(super) async fn encrypt(session: &Session<'_>, params: &Params) -> Reply {
    let (algorithm, encryption_context) =
        scheme(params, "EncryptionAlgorithm", "EncryptionContext")?;
    let plaintext = params.blob("Plaintext", PLAINTEXT_BYTES_MAX)?;
    let key_id = session.key_or_alias("KeyId")?;
    let out = fast!(session, EncryptRequest { key_id, plaintext, encryption_context, algorithm })?;
    Ok(json!({
        "KeyId": session.arn(&out.key_id)?,
        "CiphertextBlob": base64(&out.ciphertext),
        "EncryptionAlgorithm": name_of(ENCRYPTION, algorithm),
    }))
}

pub(super) async fn decrypt(session: &Session<'_>, params: &Params) -> Reply {
    let (algorithm, encryption_context) =
        scheme(params, "EncryptionAlgorithm", "EncryptionContext")?;
    let source = Source::of(session, params, "KeyId", algorithm)?;
    let (key_id, ciphertext) = (source.key_id.clone(), source.ciphertext.clone());
    let out = fast!(session, DecryptRequest { key_id, ciphertext, encryption_context, algorithm })
        .map_err(|error| source.explain(session, error))?;
    let reply = json!({
        "KeyId": session.arn(&out.key_id)?,
        "EncryptionAlgorithm": name_of(ENCRYPTION, algorithm),
        "KeyMaterialId": material(algorithm, &out.key_version_id),
    });
    Ok(with_secret("Plaintext", &out.plaintext, reply))
}

pub(super) async fn re_encrypt(session: &Session<'_>, params: &Params) -> Reply {
    let (source_algorithm, source_encryption_context) =
        scheme(params, "SourceEncryptionAlgorithm", "SourceEncryptionContext")?;
    let (destination_algorithm, destination_encryption_context) =
        scheme(params, "DestinationEncryptionAlgorithm", "DestinationEncryptionContext")?;
    let source = Source::of(session, params, "SourceKeyId", source_algorithm)?;
    let out = fast!(
        session,
        ReEncryptRequest {
            ciphertext: source.ciphertext.clone(),
            source_key_id: source.key_id.clone(),
            source_encryption_context,
            source_algorithm,
            destination_key_id: session.key_or_alias("DestinationKeyId")?,
            destination_encryption_context,
            destination_algorithm,
        }
    )
    .map_err(|error| source.explain(session, error))?;
    Ok(json!({
        "CiphertextBlob": base64(&out.ciphertext),
        "SourceKeyId": session.arn(&out.source_key_id)?,
        "KeyId": session.arn(&out.destination_key_id)?,
        "SourceEncryptionAlgorithm": name_of(ENCRYPTION, source_algorithm),
        "DestinationEncryptionAlgorithm": name_of(ENCRYPTION, destination_algorithm),
        "SourceKeyMaterialId": material(source_algorithm, &out.source_key_version_id),
        "DestinationKeyMaterialId":
            material(destination_algorithm, &out.destination_key_version_id),
    }))
}
