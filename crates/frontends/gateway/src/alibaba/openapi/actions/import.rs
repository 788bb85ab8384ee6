//! Imports into symmetric software keys. An import token is the key id, `/` and the import id, in
//! base64.

use serde_json::json;
use twinkeep_proto::v1;

use super::key_metadata::load;
use super::values::{base64, revoked, time};
use super::{Code, Params, Reply, Session, invalid};

/// The end of the year 9999.
const LATEST_S: u64 = 253_402_300_799;

pub(super) async fn parameters(session: &Session<'_>, params: &Params<'_>) -> Reply {
    params.required_choice("WrappingAlgorithm", &[("RSAES_OAEP_SHA_256", ())])?;
    params.required_choice("WrappingKeySpec", &[("RSA_2048", ())])?;
    let (key, _) = load(session, params.key()?).await?;
    if key.primary_version.is_none_or(|version| version.origin() != v1::Origin::External) {
        return Err(Code::ORIGIN.with("the key was not created with the Origin EXTERNAL"));
    }
    let import = rpc!(
        session,
        BeginImportRequest {
            instance_id: key.instance_id,
            key_id: key.key_id.clone(),
            rsa_2048: true
        }
    )?;
    Ok(json!({
        "KeyId": key.key_id,
        "ImportToken": base64(format!("{}/{}", key.key_id, import.import_id).as_bytes()),
        "PublicKey": base64(&import.wrapping_key_der),
        "TokenExpireTime": time(import.expires_unix_ms),
    }))
}

pub(super) async fn import(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (token, wrapped_transport_key) =
        (params.base64("ImportToken")?, params.base64("EncryptedKeyMaterial")?);
    let material_expires_unix_ms =
        params.number("KeyMaterialExpireUnix", 0..=LATEST_S)?.unwrap_or(0) * 1000;
    if (1..session.client.operations().directory().unix_ms()).contains(&material_expires_unix_ms) {
        return Err(invalid("KeyMaterialExpireUnix", "in the future, or 0 for never"));
    }
    let key_id = load(session, params.key()?).await?.0.key_id;
    let import_id = match String::from_utf8_lossy(&token).split_once('/') {
        Some((key, import)) if key == key_id => import.to_owned(),
        _ => {
            return Err(Code::IMPORT_TOKEN
                .with("ImportToken is not from GetParametersForImport for this key"));
        }
    };
    rpc!(
        session,
        ImportKeyRequest { key_id, import_id, wrapped_transport_key, material_expires_unix_ms }
    )?;
    Ok(json!({}))
}

pub(super) async fn delete_material(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let out = rpc!(session, DeleteKeyMaterialRequest { key_id: params.key()? })?;
    Ok(revoked(out.effective_everywhere))
}
