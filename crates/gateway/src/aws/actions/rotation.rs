//! Rotation. AWS rotates only symmetric keys, and its clients cannot name a key pair's version.

use serde_json::json;
use twinkeep_proto::v1::{self, KeyState, Origin};

use super::metadata::{expiration_model, is_symmetric, load, origin, refuse_pending_deletion};
use super::values::{material_id, page_of, time};
use super::{Code, Error, Params, Reply, Session};

fn check_symmetric(key: &v1::Key) -> Result<(), Error> {
    if is_symmetric(key.spec()) {
        return Ok(());
    }
    Err(Code::UNSUPPORTED
        .with("only SYMMETRIC_DEFAULT keys rotate; create a key and move the alias"))
}

async fn rotatable(session: &Session<'_>) -> Result<v1::Key, Error> {
    let (key, _) = load(session, session.key("KeyId")?).await?;
    check_symmetric(&key)?;
    if matches!(origin(&key), Origin::External | Origin::KeyManager) {
        return Err(Code::UNSUPPORTED
            .with("imported and external keys do not rotate; create a key and move the alias"));
    }
    refuse_pending_deletion(&key)?;
    if key.state() == KeyState::Disabled {
        return Err(Code::DISABLED.with("the key is disabled; enable it first"));
    }
    Ok(key)
}

pub(super) async fn enable(session: &Session<'_>, params: &Params) -> Reply {
    let period_days = params.number("RotationPeriodInDays", 90..=2560)?.unwrap_or(365);
    let key_id = rotatable(session).await?.key_id;
    rpc!(session, UpdateRotationPolicyRequest { key_id, period_days })?;
    Ok(json!({}))
}

pub(super) async fn disable(session: &Session<'_>, _: &Params) -> Reply {
    let key_id = rotatable(session).await?.key_id;
    rpc!(session, UpdateRotationPolicyRequest { key_id, period_days: 0 })?;
    Ok(json!({}))
}

pub(super) async fn rotate(session: &Session<'_>, params: &Params) -> Reply {
    let key_id = rotatable(session).await?.key_id;
    rpc!(session, RotateKeyRequest { key_id })?;
    Ok(json!({"KeyId": params.required("KeyId")?}))
}

pub(super) async fn status(session: &Session<'_>, _: &Params) -> Reply {
    let (key, _) = load(session, session.key("KeyId")?).await?;
    let is_on = key.rotation_period_days != 0 && key.state() != KeyState::PendingDeletion;
    Ok(json!({
        "KeyId": key.aws_arn,
        "KeyRotationEnabled": is_on,
        "RotationPeriodInDays": is_on.then_some(key.rotation_period_days),
        "NextRotationDate": time(key.next_rotation_unix_ms),
    }))
}

pub(super) async fn list(session: &Session<'_>, params: &Params) -> Reply {
    let skipped =
        params.choice("IncludeKeyMaterial", &[("ALL_KEY_MATERIAL", 0), ("ROTATIONS_ONLY", 1)])?;
    let (key, out) = load(session, session.key("KeyId")?).await?;
    check_symmetric(&key)?;
    let import_state = match key.state() {
        KeyState::PendingImport => "PENDING_IMPORT",
        _ => "IMPORTED",
    };
    let entry = |(index, version): (usize, &v1::KeyVersion)| {
        let is_current = index + 1 == out.versions.len();
        json!({
            "KeyId": key.aws_arn,
            "KeyMaterialId": material_id(&version.version_id),
            "KeyMaterialState": if is_current { "CURRENT" } else { "NON_CURRENT" },
            "RotationDate": time(version.created_unix_ms).filter(|_| index > 0),
            "ImportState": (version.origin() == Origin::External).then_some(import_state),
            "ExpirationModel": expiration_model(&key),
            "ValidTo": time(key.material_expires_unix_ms),
        })
    };
    let versions = out.versions.iter().enumerate().skip(skipped.unwrap_or(1));
    page_of(params, "Rotations", versions.map(entry))
}
