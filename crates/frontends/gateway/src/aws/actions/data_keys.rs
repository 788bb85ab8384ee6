//! Data keys, data key pairs and random bytes.

use serde_json::json;
use twinkeep_proto::v1;

use super::values::{PAIR_SPECS, base64, material_id, name_of, with_secret};
use super::{Error, Params, Reply, Session, invalid, missing};

fn length(params: &Params) -> Result<u32, Error> {
    let by_spec = params.choice("KeySpec", &[("AES_256", 32), ("AES_128", 16)])?;
    let length = by_spec.xor(params.number("NumberOfBytes", 1..=1024)?);
    length.ok_or_else(|| invalid("one of KeySpec and NumberOfBytes", "given, but not both"))
}

/// Calls either RPC for a data key, and returns its response with the members that both have.
macro_rules! data_key {
    ($session:ident, $params:ident, $request:ident) => {{
        let length_bytes = length($params)?;
        let encryption_context = $params.context("EncryptionContext")?;
        let key_id = $session.key_or_alias("KeyId")?;
        let out = fast!($session, $request { key_id, length_bytes, encryption_context })?;
        let reply = json!({
            "KeyId": $session.arn(&out.key_id)?,
            "KeyMaterialId": material_id(&out.key_version_id),
            "CiphertextBlob": base64(&out.ciphertext),
        });
        (out, reply)
    }};
}

/// As `data_key!`, for a key pair.
macro_rules! key_pair {
    ($session:ident, $params:ident, $request:ident) => {{
        let key_pair_spec = $params.required_choice("KeyPairSpec", PAIR_SPECS)?.into();
        let encryption_context = $params.context("EncryptionContext")?;
        let key_id = $session.key_or_alias("KeyId")?;
        let out = rpc!($session, $request { key_id, key_pair_spec, encryption_context })?;
        let reply = json!({
            "KeyId": $session.arn(&out.key_id)?,
            "KeyMaterialId": material_id(&out.key_version_id),
            "KeyPairSpec": name_of(PAIR_SPECS, key_pair_spec),
            "PublicKey": base64(&out.public_key_der),
            "PrivateKeyCiphertextBlob": base64(&out.private_key_ciphertext),
        });
        (out, reply)
    }};
}

pub(super) async fn key(session: &Session<'_>, params: &Params) -> Reply {
    let (out, reply) = data_key!(session, params, GenerateDataKeyRequest);
    Ok(with_secret("Plaintext", &out.plaintext, reply))
}

pub(super) async fn encrypted_key(session: &Session<'_>, params: &Params) -> Reply {
    Ok(data_key!(session, params, GenerateDataKeyWithoutPlaintextRequest).1)
}

pub(super) async fn pair(session: &Session<'_>, params: &Params) -> Reply {
    let (out, reply) = key_pair!(session, params, GenerateDataKeyPairRequest);
    Ok(with_secret("PrivateKeyPlaintext", &out.private_key_plaintext, reply))
}

pub(super) async fn encrypted_pair(session: &Session<'_>, params: &Params) -> Reply {
    Ok(key_pair!(session, params, GenerateDataKeyPairWithoutPlaintextRequest).1)
}

pub(super) async fn random(session: &Session<'_>, params: &Params) -> Reply {
    let length_bytes =
        params.number("NumberOfBytes", 1..=1024)?.ok_or_else(|| missing("NumberOfBytes"))?;
    let out = fast!(session, GenerateRandomRequest { length_bytes })?;
    Ok(with_secret("Plaintext", &out.data, json!({})))
}
