//! Keys and their versions.

use serde_json::json;
use twinkeep_core::lifecycle::{DELETION_DAYS, ROTATION_DAYS};
use twinkeep_pipeline::Plan;
use twinkeep_proto::v1::{self, KeySpec};

use super::key_metadata::{
    DAY_S, FILTERS, SPECS, USAGES, load, protection_level, show, show_version,
};
use super::values::revoked;
use super::{Code, Error, Filters, Page, Params, Reply, Session, fill, invalid, missing};
use crate::alibaba::arn::{key_reference, split_arn};

/// Returns the rotation period in days; 0 for none.
fn rotation_days(params: &Params<'_>) -> Result<u32, Error> {
    let text = match (params.flag("EnableAutomaticRotation")?, params.get("RotationInterval")) {
        (false, None) => return Ok(0),
        (false, Some(_)) => {
            return Err(invalid(
                "RotationInterval",
                "omitted unless EnableAutomaticRotation is true",
            ));
        }
        (true, text) => text.ok_or_else(|| missing("RotationInterval"))?,
    };
    super::values::parse_seconds(text)
        .filter(|seconds| seconds % DAY_S == 0)
        .and_then(|seconds| u32::try_from(seconds / DAY_S).ok())
        .filter(|days| ROTATION_DAYS.contains(days))
        .ok_or_else(|| invalid("RotationInterval", "1 to 2560 whole days, such as 7d or 604800s"))
}

/// The instance decides where a key is stored, so these parameters can only be checked.
async fn check_protection(session: &Session<'_>, params: &Params<'_>) -> Result<(), Error> {
    let wanted = [
        params.choice("ProtectionLevel", &[("SOFTWARE", "SOFTWARE"), ("HSM", "HSM")])?,
        params.choice("KeyStorageMechanism", &[("HsmInternal", "HSM")])?,
    ];
    if wanted == [None, None] {
        return Ok(());
    }
    let instance_id = match params.get("DKMSInstanceId") {
        Some(named) => named.to_owned(),
        None => {
            super::instances::default_id(session).await?.ok_or_else(|| missing("DKMSInstanceId"))?
        }
    };
    let level = protection_level(session, instance_id).await?;
    if wanted.into_iter().flatten().all(|wanted| wanted == level) {
        return Ok(());
    }
    Err(Code::PROTECTION_LEVEL.with(format!(
        "keys of this instance have the ProtectionLevel {level}; choose another DKMSInstanceId"
    )))
}

pub(super) async fn create(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let spec = params.choice("KeySpec", SPECS)?.unwrap_or(KeySpec::Aes256);
    let is_rsa = matches!(spec, KeySpec::Rsa2048 | KeySpec::Rsa3072 | KeySpec::Rsa4096);
    let usage = params.choice("KeyUsage", USAGES)?.or(is_rsa.then_some(v1::KeyUsage::SignVerify));
    let await_import =
        params.choice("Origin", &[("Aliyun_KMS", false), ("EXTERNAL", true)])?.unwrap_or(false);
    let is_pair = is_rsa || matches!(spec, KeySpec::EcP256 | KeySpec::EcP256k1);
    if await_import && is_pair {
        return Err(invalid(
            "Origin",
            "Aliyun_KMS for a key pair; import one with `twinkeep key import`",
        ));
    }
    let (tags, period_days) = (params.tags()?, rotation_days(params)?);
    if period_days != 0
        && (await_import || !matches!(spec, KeySpec::Aes128 | KeySpec::Aes192 | KeySpec::Aes256))
    {
        return Err(
            Code::UNSUPPORTED.with("EnableAutomaticRotation needs an AES key that is not imported")
        );
    }
    check_protection(session, params).await?;
    let rotation = ("rotation_period_days", (period_days != 0).then(|| period_days.to_string()));
    session
        .client
        .plan(&tags, &[rotation, (Plan::POLICY, params.get("Policy").map(str::to_owned))]);
    let created = rpc!(
        session,
        CreateKeyRequest {
            instance_id: params.text("DKMSInstanceId"),
            spec: spec.into(),
            usage: usage.unwrap_or_default().into(),
            description: params.text("Description"),
            await_import,
        }
    )?;
    let key = created.key.unwrap_or_default();
    let key_id = key.key_id.clone();
    match configure(session, key, params.text("Policy"), tags, period_days).await {
        Ok(key) => Ok(show(session, &key).await),
        Err(error) if error.is_not_in_force() => Err(error.created(&format!("the key {key_id}"))),
        Err(error) => {
            let pending_window_days = *DELETION_DAYS.start();
            let undone = rpc!(
                session,
                ScheduleKeyDeletionRequest { key_id: key_id.clone(), pending_window_days }
            );
            let remains = undone.is_err_and(|error| !error.is_not_in_force());
            let state = if remains { "remains; delete it" } else { "is scheduled for deletion" };
            Err(Error {
                message: format!("{}. The incomplete key {key_id} {state}", error.message),
                ..error
            })
        }
    }
}

/// Applies the settings that the CreateKey RPC lacks. The policy comes last, because it may deny
/// the other calls. `NOT_IN_FORCE` means that all of them are stored.
async fn configure(
    session: &Session<'_>,
    mut key: v1::Key,
    document: String,
    tags: Vec<v1::Tag>,
    period_days: u32,
) -> Result<v1::Key, Error> {
    let mut not_in_force = None;
    if !tags.is_empty() {
        match rpc!(session, TagKeyRequest { key_id: key.key_id.clone(), tags }) {
            Err(error) if error.is_not_in_force() => not_in_force = Some(error),
            tagged => drop(tagged?),
        }
    }
    if period_days != 0 {
        key = rpc!(session, UpdateRotationPolicyRequest { key_id: key.key_id, period_days })?
            .key
            .unwrap_or_default();
    }
    if !document.is_empty() {
        let target = Some(v1::PolicyTarget { key_id: key.key_id.clone(), ..Default::default() });
        rpc!(session, PutPolicyRequest { target, document })?;
    }
    not_in_force.map_or(Ok(key), Err)
}

pub(super) async fn describe(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (key, _) = load(session, params.key()?).await?;
    Ok(show(session, &key).await)
}

pub(super) async fn list(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (mut page, filters) = (Page::of(params, 10)?, Filters::of(params, FILTERS)?);
    let rows = |key: &v1::Key| {
        let arn = || session.arn(&key.instance_id, "key", &key.key_id);
        Vec::from_iter(filters.accept(key).then(|| json!({ "KeyId": key.key_id, "KeyArn": arn() })))
    };
    fill(session, &mut page, filters.selection(), rows).await?;
    Ok(page.reply("Keys", "Key"))
}

pub(super) async fn update_description(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let description = params.given("Description").ok_or_else(|| missing("Description"))?.to_owned();
    rpc!(session, UpdateKeyDescriptionRequest { key_id: params.key()?, description })?;
    Ok(json!({}))
}

pub(super) async fn enable(session: &Session<'_>, params: &Params<'_>) -> Reply {
    rpc!(session, EnableKeyRequest { key_id: params.key()? })?;
    Ok(json!({}))
}

pub(super) async fn disable(session: &Session<'_>, params: &Params<'_>) -> Reply {
    Ok(revoked(rpc!(session, DisableKeyRequest { key_id: params.key()? })?.effective_everywhere))
}

pub(super) async fn schedule_deletion(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let days = params.number("PendingWindowInDays", DELETION_DAYS)?;
    let pending_window_days = days.ok_or_else(|| missing("PendingWindowInDays"))?;
    let out =
        rpc!(session, ScheduleKeyDeletionRequest { key_id: params.key()?, pending_window_days })?;
    Ok(revoked(out.effective_everywhere))
}

pub(super) async fn cancel_deletion(session: &Session<'_>, params: &Params<'_>) -> Reply {
    rpc!(session, CancelKeyDeletionRequest { key_id: params.key()? })?;
    Ok(json!({}))
}

pub(super) async fn protect(session: &Session<'_>, params: &Params<'_>) -> Reply {
    params.required("EnableDeletionProtection")?;
    let enabled = params.flag("EnableDeletionProtection")?;
    let named = params.text(params.one_of(&["KeyId", "KmsInstanceId", "ProtectedResourceArn"])?);
    let in_arn = split_arn(&named).and_then(|(_, resource)| resource.strip_prefix("keystore/"));
    if let Some(instance_id) = in_arn.or(params.get("KmsInstanceId")).map(str::to_owned) {
        rpc!(session, UpdateInstanceRequest { instance_id, deletion_protection: Some(enabled) })?;
    } else {
        rpc!(session, SetDeletionProtectionRequest { key_id: key_reference(&named), enabled })?;
    }
    Ok(json!({}))
}

pub(super) async fn rotate(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let key = rpc!(session, RotateKeyRequest { key_id: params.key()? })?.key.unwrap_or_default();
    Ok(json!({ "KeyVersion": show_version(&key.key_id, &key.primary_version.unwrap_or_default()) }))
}

pub(super) async fn describe_version(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let wanted = params.required("KeyVersionId")?;
    let (key, versions) = load(session, params.key()?).await?;
    match versions.iter().find(|version| version.version_id == wanted) {
        Some(version) => Ok(json!({ "KeyVersion": show_version(&key.key_id, version) })),
        None => Err(Code::NO_KEY_VERSION.with("KeyVersionId is not a version of this key")),
    }
}

pub(super) async fn list_versions(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let page = Page::of(params, 10)?;
    let (key, versions) = load(session, params.key()?).await?;
    Ok(page
        .with(&versions, |version| show_version(&key.key_id, version))
        .reply("KeyVersions", "KeyVersion"))
}

pub(super) async fn update_rotation(session: &Session<'_>, params: &Params<'_>) -> Reply {
    params.required("EnableAutomaticRotation")?;
    let (key_id, period_days) = (params.key()?, rotation_days(params)?);
    rpc!(session, UpdateRotationPolicyRequest { key_id, period_days })?;
    Ok(json!({}))
}
