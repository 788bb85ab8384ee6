//! Creating, listing and deleting keys, and their state.

use serde_json::json;
use twinkeep_core::key::KeySpec;
use twinkeep_pipeline::Plan;
use twinkeep_proto::v1;

use super::metadata::{key_metadata, load, refuse_pending_deletion, uuid};
use super::values::{SPECS, USAGES, page, paging, time};
use super::{Code, Error, Params, Reply, Session, invalid, policies, revoked};
use crate::aws::params::{NO_KEY_STORES, NO_REGIONS};

pub(super) async fn create(session: &Session<'_>, params: &Params) -> Reply {
    let (request, tags) = (new_key(params)?, params.tags()?);
    let policy = policies::for_new_key(session, params).await?;
    session.signer.client.plan(&tags, &[(Plan::POLICY, policy.map(str::to_owned))]);
    let key = session.rpc(request).await?.key.unwrap_or_default();
    let Err(mut error) = complete(session, &key.key_id, tags, policy).await else {
        return Ok(key_metadata(session, &key));
    };
    // After a transient error, the SDK's retry gets the same key and completes it.
    let is_final = error.code.0 < 500 && error.code != Code::THROTTLED;
    let is_deleted = is_final
        && rpc!(session, ScheduleKeyDeletionRequest { key_id: key.key_id, pending_window_days: 7 })
            .is_ok();
    let state = if is_deleted { "is scheduled for deletion" } else { "lacks its tags or policy" };
    error.message += &format!("; the new key {} {state}", key.aws_arn);
    Err(error)
}

fn new_key(params: &Params) -> Result<v1::CreateKeyRequest, Error> {
    if params.flag("MultiRegion")? {
        return Err(Code::UNSUPPORTED.with(format!("MultiRegion: {NO_REGIONS}")));
    }
    if let Some("AWS_CLOUDHSM" | "EXTERNAL_KEY_STORE") = params.text("Origin")? {
        return Err(Code::UNSUPPORTED.with(format!("Origin: {NO_KEY_STORES}")));
    }
    let spec =
        match (params.choice("KeySpec", SPECS)?, params.choice("CustomerMasterKeySpec", SPECS)?) {
            (Some(_), Some(_)) => {
                return Err(invalid("CustomerMasterKeySpec", "left out with KeySpec"));
            }
            (spec, legacy) => spec.or(legacy).unwrap_or(v1::KeySpec::Aes256),
        };
    let usage = match params.choice("KeyUsage", USAGES)? {
        None if spec == v1::KeySpec::Aes256 => Some(v1::KeyUsage::EncryptDecrypt),
        usage => usage.filter(|usage| has_usage(spec, *usage)),
    };
    let await_import =
        params.choice("Origin", &[("AWS_KMS", false), ("EXTERNAL", true)])? == Some(true);
    Ok(v1::CreateKeyRequest {
        spec: spec.into(),
        usage: usage
            .ok_or_else(|| invalid("KeyUsage", "a usage that the KeySpec supports"))?
            .into(),
        description: params.text("Description")?.unwrap_or_default().to_owned(),
        await_import,
        ..Default::default()
    })
}

/// The RPC has one reason for a wrong usage and for a spec that the backend lacks. AWS has two.
fn has_usage(spec: v1::KeySpec, usage: v1::KeyUsage) -> bool {
    let spec = KeySpec::ALL.iter().find(|known| **known as i32 == i32::from(spec));
    spec.is_some_and(|spec| spec.usages().iter().any(|known| *known as i32 == i32::from(usage)))
}

/// Sets the tags first, because the policy may deny that.
async fn complete(
    session: &Session<'_>,
    key_id: &str,
    tags: Vec<v1::Tag>,
    policy: Option<&str>,
) -> Result<(), Error> {
    if !tags.is_empty() {
        rpc!(session, TagKeyRequest { key_id: key_id.to_owned(), tags })?;
    }
    match policy {
        Some(document) => policies::set(session, key_id.to_owned(), document).await.map(drop),
        None => Ok(()),
    }
}

pub(super) async fn describe(session: &Session<'_>, _: &Params) -> Reply {
    Ok(key_metadata(session, &load(session, session.key_or_alias("KeyId")?).await?.0))
}

pub(super) async fn list(session: &Session<'_>, params: &Params) -> Reply {
    if params.texts("ResourceOwners")?.iter().any(|owner| *owner != "SELF") {
        return Err(invalid("ResourceOwners", "SELF; other accounts' keys are not listed"));
    }
    let (page_size, page_token) = paging(params, 100)?;
    let out = rpc!(session, ListKeysRequest { page_size, page_token })?;
    let entry = |key: &v1::Key| json!({"KeyId": uuid(&key.key_id), "KeyArn": key.aws_arn});
    Ok(page("Keys", out.keys.iter().map(entry), &out.next_page_token))
}

pub(super) async fn enable(session: &Session<'_>, _: &Params) -> Reply {
    rpc!(session, EnableKeyRequest { key_id: session.key("KeyId")? })?;
    Ok(json!({}))
}

pub(super) async fn disable(session: &Session<'_>, _: &Params) -> Reply {
    let out = rpc!(session, DisableKeyRequest { key_id: session.key("KeyId")? })?;
    Ok(revoked(json!({}), out.effective_everywhere))
}

pub(super) async fn update_description(session: &Session<'_>, params: &Params) -> Reply {
    let description = params.required("Description")?.to_owned();
    let (key, _) = load(session, session.key("KeyId")?).await?;
    refuse_pending_deletion(&key)?;
    rpc!(session, UpdateKeyDescriptionRequest { key_id: key.key_id, description })?;
    Ok(json!({}))
}

pub(super) async fn schedule_deletion(session: &Session<'_>, params: &Params) -> Reply {
    let pending_window_days = params.number("PendingWindowInDays", 7..=30)?.unwrap_or(30);
    let key_id = session.key("KeyId")?;
    let out = rpc!(session, ScheduleKeyDeletionRequest { key_id, pending_window_days })?;
    let key = out.key.unwrap_or_default();
    let reply = json!({
        "KeyId": key.aws_arn,
        "DeletionDate": time(key.deletion_unix_ms),
        "KeyState": "PendingDeletion",
        "PendingWindowInDays": pending_window_days,
    });
    Ok(revoked(reply, out.effective_everywhere))
}

pub(super) async fn cancel_deletion(session: &Session<'_>, _: &Params) -> Reply {
    let out =
        rpc!(session, CancelKeyDeletionRequest { key_id: session.key("KeyId")?, disable: true })?;
    Ok(json!({"KeyId": out.key.unwrap_or_default().aws_arn}))
}

/// There is no `TrackingStartDate`. At AWS it proves that a key is unused, and a use can go
/// unrecorded here.
pub(super) async fn last_usage(session: &Session<'_>, _: &Params) -> Reply {
    let (key, out) = load(session, session.key("KeyId")?).await?;
    Ok(json!({
        "KeyId": uuid(&key.key_id),
        "KeyLastUsage": {"Timestamp": time(out.last_used_unix_ms)},
        "KeyCreationDate": time(key.created_unix_ms),
    }))
}
