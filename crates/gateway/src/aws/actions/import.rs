//! Imports into AES and HMAC keys. An import token is `KEY_ID/IMPORT_ID/EXPIRY`.

use serde_json::json;
use twinkeep_core::clock::DAY_MS;
use twinkeep_core::id::KeyVersionId;
use twinkeep_proto::v1::{self, Origin};

use super::metadata::{current_material, load, origin, refuse_pending_deletion};
use super::values::{CIPHERTEXT_BYTES_MAX, PAIR_SPECS, base64, time};
use super::{Code, Error, Params, Reply, Session, invalid};

async fn imported_key(session: &Session<'_>, params: &Params) -> Result<v1::Key, Error> {
    let (key, _) = load(session, session.key("KeyId")?).await?;
    if origin(&key) != Origin::External {
        return Err(Code::UNSUPPORTED.with("the key was not created with the Origin EXTERNAL"));
    }
    if params.has("KeyMaterialId")
        && params.text("KeyMaterialId")? != current_material(&key).as_deref()
    {
        return Err(Code::NOT_FOUND.with("KeyMaterialId is not this key's; see ListKeyRotations"));
    }
    Ok(key)
}

pub(super) async fn parameters(session: &Session<'_>, params: &Params) -> Reply {
    params.required_choice("WrappingAlgorithm", &[("RSAES_OAEP_SHA_256", ())])?;
    let wrapping_key_spec = params.required_choice("WrappingKeySpec", &PAIR_SPECS[..3])?.into();
    let key = imported_key(session, params).await?;
    refuse_pending_deletion(&key)?;
    let out =
        rpc!(session, BeginImportRequest { instance_id: key.instance_id, wrapping_key_spec })?;
    let token = format!("{}/{}/{}", key.key_id, out.import_id, out.expires_unix_ms);
    Ok(json!({
        "KeyId": key.aws_arn,
        "ImportToken": base64(token.as_bytes()),
        "PublicKey": base64(&out.wrapping_key_der),
        "ParametersValidTo": time(out.expires_unix_ms),
    }))
}

pub(super) async fn import(session: &Session<'_>, params: &Params) -> Reply {
    let now_ms = session.operations().directory().unix_ms();
    let token = params.blob("ImportToken", CIPHERTEXT_BYTES_MAX)?;
    let wrapped_transport_key = params.blob("EncryptedKeyMaterial", CIPHERTEXT_BYTES_MAX)?;
    let material_expires_unix_ms = expiry(params, now_ms)?;
    // A key accepts only its first material, so the material itself decides the type.
    params.choice("ImportType", &[("NEW_KEY_MATERIAL", ()), ("EXISTING_KEY_MATERIAL", ())])?;
    let key = imported_key(session, params).await?;
    refuse_pending_deletion(&key)?;
    let (import_id, expires_ms) = read_token(&token, &key.key_id).ok_or_else(|| {
        Code::IMPORT_TOKEN.with("ImportToken is not from GetParametersForImport for this key")
    })?;
    if expires_ms < now_ms {
        return Err(Code(400, "ExpiredImportTokenException")
            .with("ImportToken has expired; call GetParametersForImport again"));
    }
    let (key_id, import_id) = (key.key_id.clone(), import_id.to_string());
    rpc!(
        session,
        ImportKeyRequest { key_id, import_id, wrapped_transport_key, material_expires_unix_ms }
    )?;
    Ok(json!({"KeyId": key.aws_arn, "KeyMaterialId": current_material(&key)}))
}

fn read_token(token: &[u8], key_id: &str) -> Option<(KeyVersionId, u64)> {
    let rest = str::from_utf8(token).ok()?.strip_prefix(key_id)?.strip_prefix('/')?;
    let (import_id, expires_ms) = rest.split_once('/')?;
    Some((import_id.parse().ok()?, expires_ms.parse().ok()?))
}

/// Returns when the material expires, or 0 for never.
fn expiry(params: &Params, now_ms: u64) -> Result<u64, Error> {
    let models = [("KEY_MATERIAL_EXPIRES", true), ("KEY_MATERIAL_DOES_NOT_EXPIRE", false)];
    match (params.choice("ExpirationModel", &models)?.unwrap_or(true), params.time("ValidTo")?) {
        (false, None) => Ok(0),
        (true, Some(at_ms)) if (now_ms..=now_ms + 365 * DAY_MS).contains(&at_ms) => Ok(at_ms),
        _ => Err(invalid(
            "ValidTo",
            "within the next 365 days, or left out with KEY_MATERIAL_DOES_NOT_EXPIRE",
        )),
    }
}

pub(super) async fn delete_material(session: &Session<'_>, params: &Params) -> Reply {
    let key = imported_key(session, params).await?;
    rpc!(session, DeleteKeyMaterialRequest { key_id: key.key_id.clone() })?;
    Ok(json!({"KeyId": key.aws_arn, "KeyMaterialId": current_material(&key)}))
}
