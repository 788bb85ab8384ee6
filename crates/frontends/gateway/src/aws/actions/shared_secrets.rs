//! ECDH and ML-KEM.

use serde_json::json;
use twinkeep_proto::v1;

use super::values::{AGREEMENT, CIPHERTEXT_BYTES_MAX, ENCAPSULATION, base64, name_of, with_secret};
use super::{Params, Reply, Session};

const PUBLIC_KEY_BYTES_MAX: usize = 8192;

pub(super) async fn derive(session: &Session<'_>, params: &Params) -> Reply {
    let algorithm = params.required_choice("KeyAgreementAlgorithm", AGREEMENT)?.into();
    let public_key_der = params.blob("PublicKey", PUBLIC_KEY_BYTES_MAX)?;
    let key_id = session.key_or_alias("KeyId")?;
    let out = rpc!(session, DeriveSharedSecretRequest { key_id, algorithm, public_key_der })?;
    let is_imported = session.operations().directory().is_imported(&out.key_id);
    let reply = json!({
        "KeyId": session.arn(&out.key_id)?,
        "KeyAgreementAlgorithm": name_of(AGREEMENT, algorithm),
        "KeyOrigin": is_imported.map(|imported| if imported { "EXTERNAL" } else { "AWS_KMS" }),
    });
    Ok(with_secret("SharedSecret", &out.shared_secret, reply))
}

pub(super) async fn encapsulate(session: &Session<'_>, params: &Params) -> Reply {
    let algorithm = params.required_choice("EncapsulationAlgorithm", ENCAPSULATION)?.into();
    let key_id = session.key_or_alias("KeyId")?;
    let out = rpc!(session, EncapsulateRequest { key_id, algorithm })?;
    let reply = json!({
        "KeyId": session.arn(&out.key_id)?,
        "SharedSecretCiphertextBlob": base64(&out.ciphertext),
        "EncapsulationAlgorithm": name_of(ENCAPSULATION, algorithm),
    });
    Ok(with_secret("SharedSecret", &out.shared_secret, reply))
}

pub(super) async fn decapsulate(session: &Session<'_>, params: &Params) -> Reply {
    let algorithm = params.required_choice("EncapsulationAlgorithm", ENCAPSULATION)?.into();
    let ciphertext = params.blob("SharedSecretCiphertextBlob", CIPHERTEXT_BYTES_MAX)?;
    let key_id = session.key_or_alias("KeyId")?;
    let out = rpc!(session, DecapsulateRequest { key_id, algorithm, ciphertext })?;
    let reply = json!({
        "KeyId": session.arn(&out.key_id)?,
        "EncapsulationAlgorithm": name_of(ENCAPSULATION, algorithm),
    });
    Ok(with_secret("SharedSecret", &out.shared_secret, reply))
}
