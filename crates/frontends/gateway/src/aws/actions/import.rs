//! Imports into software keys.

use serde_json::{Value, json};
use twinkeep_core::clock::DAY_MS;
use twinkeep_proto::v1::{self, KeySpec, Origin};

use super::import_token::{ImportToken, WRAPPINGS};
use super::metadata::{has_rotations, imported_materials, load, origin, refuse_pending_deletion};
use super::values::{CIPHERTEXT_BYTES_MAX, Names, PAIR_SPECS, base64, material_id, name_of, time};
use super::{Code, Error, Params, Reply, Session, invalid, revoked};

const RSA_SPECS: Names<KeySpec> = PAIR_SPECS.split_at(3).0;

async fn imported_key(session: &Session<'_>) -> Result<v1::Key, Error> {
    let (key, _) = load(session, session.key("KeyId")?).await?;
    if origin(&key) != Origin::External {
        return Err(Code::UNSUPPORTED.with("the key was not created with the Origin EXTERNAL"));
    }
    Ok(key)
}

/// Returns the id of the version that `KeyMaterialId` names.
fn named_version(params: &Params, key: &v1::Key) -> Result<Option<String>, Error> {
    let Some(id) = params.text("KeyMaterialId")? else { return Ok(None) };
    if id.len() != 64 || !id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return Err(invalid("KeyMaterialId", "64 lower-case hex digits"));
    }
    let mut versions = imported_materials(key).into_iter().map(|one| one.version_id);
    let unknown = || Code::NOT_FOUND.with("KeyMaterialId is not this key's; see ListKeyRotations");
    versions.find(|version| material_id(version) == id).map(Some).ok_or_else(unknown)
}

fn reply(key: &v1::Key, version_id: &str) -> Value {
    let material = has_rotations(key).then(|| material_id(version_id));
    json!({"KeyId": key.aws_arn, "KeyMaterialId": material})
}

pub(super) async fn parameters(session: &Session<'_>, params: &Params) -> Reply {
    let wrapping = params.required_choice("WrappingAlgorithm", WRAPPINGS)?;
    let spec = params.required_choice("WrappingKeySpec", RSA_SPECS)?;
    let key = imported_key(session).await?;
    refuse_pending_deletion(&key)?;
    let is_long = name_of(RSA_SPECS, key.spec).is_some()
        || (key.spec(), spec) == (KeySpec::EcP521, KeySpec::Rsa2048);
    if is_long && !wrapping.uses_aes {
        return Err(Code::UNSUPPORTED.with(
            "WrappingAlgorithm: this private key is too long for RSA alone; use \
             RSA_AES_KEY_WRAP_SHA_256",
        ));
    }
    let (instance_id, key_id) = (key.instance_id, key.key_id.clone());
    let out =
        rpc!(session, BeginImportRequest { instance_id, key_id, wrapping_key_spec: spec.into() })?;
    let (algorithm, spec) =
        (params.required("WrappingAlgorithm")?, params.required("WrappingKeySpec")?);
    Ok(json!({
        "KeyId": key.aws_arn,
        "ImportToken": base64(ImportToken::write(&key.key_id, &out, algorithm, spec).as_bytes()),
        "PublicKey": base64(&out.wrapping_key_der),
        "ParametersValidTo": time(out.expires_unix_ms),
    }))
}

pub(super) async fn import(session: &Session<'_>, params: &Params) -> Reply {
    let now_ms = session.operations().directory().unix_ms();
    let token = params.blob("ImportToken", CIPHERTEXT_BYTES_MAX)?;
    let encrypted = params.blob("EncryptedKeyMaterial", CIPHERTEXT_BYTES_MAX)?;
    let material_expires_unix_ms = expiry(params, now_ms)?;
    let types = [("NEW_KEY_MATERIAL", true), ("EXISTING_KEY_MATERIAL", false)];
    let new_version = params.choice("ImportType", &types)? == Some(true);
    if new_version && params.has("KeyMaterialId") {
        return Err(invalid("KeyMaterialId", "left out with NEW_KEY_MATERIAL"));
    }
    let key = imported_key(session).await?;
    refuse_pending_deletion(&key)?;
    let token = ImportToken::read(&token, &key.key_id).ok_or_else(|| {
        Code::IMPORT_TOKEN.with("ImportToken is not from GetParametersForImport for this key")
    })?;
    if token.expires_ms < now_ms {
        return Err(Code(400, "ExpiredImportTokenException")
            .with("ImportToken has expired; call GetParametersForImport again"));
    }
    let (wrapped_transport_key, wrapped_material) = token.split(encrypted).ok_or_else(|| {
        Code::CIPHERTEXT
            .with("EncryptedKeyMaterial must be the encrypted AES key, then the wrapped material")
    })?;
    let out = rpc!(
        session,
        ImportKeyRequest {
            key_id: key.key_id.clone(),
            key_version_id: named_version(params, &key)?.unwrap_or_default(),
            import_id: token.import_id.to_string(),
            oaep_sha1: token.is_sha1,
            wrapped_transport_key,
            wrapped_material,
            material_expires_unix_ms,
            new_version
        }
    )?;
    Ok(reply(&key, &out.key_version_id))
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
    let key = imported_key(session).await?;
    let current = key.primary_version.clone().unwrap_or_default().version_id;
    let version = named_version(params, &key)?.unwrap_or(current);
    let key_version_id = version.clone();
    let out =
        rpc!(session, DeleteKeyMaterialRequest { key_id: key.key_id.clone(), key_version_id })?;
    Ok(revoked(reply(&key, &version), out.effective_everywhere))
}
