//! Signatures, public keys and MACs. A signature or MAC that does not verify is an error.

use serde_json::json;
use twinkeep_proto::v1::{self, MessageType};

use super::metadata::with_capabilities;
use super::values::{CIPHERTEXT_BYTES_MAX, MAC, PLAINTEXT_BYTES_MAX, SIGNING, base64, name_of};
use super::{Code, Error, Params, Reply, Session};

/// Reads the algorithm and the message type.
fn scheme(params: &Params) -> Result<(i32, i32), Error> {
    use MessageType::{Digest, ExternalMu, Raw};
    let types = [("RAW", Raw), ("DIGEST", Digest), ("EXTERNAL_MU", ExternalMu)];
    let message_type = params.choice("MessageType", &types)?.unwrap_or(Raw);
    Ok((params.required_choice("SigningAlgorithm", SIGNING)?.into(), message_type.into()))
}

pub(super) async fn sign(session: &Session<'_>, params: &Params) -> Reply {
    let (algorithm, message_type) = scheme(params)?;
    let message = params.blob("Message", PLAINTEXT_BYTES_MAX)?;
    let key_id = session.key_or_alias("KeyId")?;
    let out = fast!(session, SignRequest { key_id, message, message_type, algorithm })?;
    Ok(json!({
        "KeyId": session.arn(&out.key_id)?,
        "Signature": base64(&out.signature),
        "SigningAlgorithm": name_of(SIGNING, algorithm),
    }))
}

pub(super) async fn verify(session: &Session<'_>, params: &Params) -> Reply {
    let (algorithm, message_type) = scheme(params)?;
    let message = params.blob("Message", PLAINTEXT_BYTES_MAX)?;
    let signature = params.blob("Signature", CIPHERTEXT_BYTES_MAX)?;
    let key_id = session.key_or_alias("KeyId")?;
    let out =
        fast!(session, VerifyRequest { key_id, message, message_type, signature, algorithm })?;
    if !out.valid {
        return Err(Code(400, "KMSInvalidSignatureException").with("the signature is not valid"));
    }
    Ok(json!({
        "KeyId": session.arn(&out.key_id)?,
        "SignatureValid": true,
        "SigningAlgorithm": name_of(SIGNING, algorithm),
    }))
}

pub(super) async fn public_key(session: &Session<'_>, _: &Params) -> Reply {
    let out = rpc!(session, GetPublicKeyRequest { key_id: session.key_or_alias("KeyId")? })?;
    let reply =
        json!({"KeyId": session.arn(&out.key_id)?, "PublicKey": base64(&out.public_key_der)});
    Ok(with_capabilities(reply, out.spec(), out.usage(), &out.algorithms))
}

pub(super) async fn generate_mac(session: &Session<'_>, params: &Params) -> Reply {
    let algorithm = params.required_choice("MacAlgorithm", MAC)?.into();
    let message = params.blob("Message", PLAINTEXT_BYTES_MAX)?;
    let key_id = session.key_or_alias("KeyId")?;
    let out = fast!(session, GenerateMacRequest { key_id, message, algorithm })?;
    Ok(json!({
        "KeyId": session.arn(&out.key_id)?,
        "Mac": base64(&out.mac),
        "MacAlgorithm": name_of(MAC, algorithm),
    }))
}

pub(super) async fn verify_mac(session: &Session<'_>, params: &Params) -> Reply {
    let algorithm = params.required_choice("MacAlgorithm", MAC)?.into();
    let message = params.blob("Message", PLAINTEXT_BYTES_MAX)?;
    let mac = params.blob("Mac", CIPHERTEXT_BYTES_MAX)?;
    let key_id = session.key_or_alias("KeyId")?;
    let out = fast!(session, VerifyMacRequest { key_id, message, mac, algorithm })?;
    if !out.valid {
        return Err(Code::MAC.with("the MAC is not valid"));
    }
    Ok(json!({
        "KeyId": session.arn(&out.key_id)?,
        "MacValid": true,
        "MacAlgorithm": name_of(MAC, algorithm),
    }))
}
