//! Secrets. `SecretData` of a binary secret is its value in base64.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use twinkeep_core::secret::RECOVERY_DAYS;
use twinkeep_pipeline::Plan;
use twinkeep_proto::v1;

use super::values::time;
use super::{
    Code, Error, Filters, Page, Params, Property, Reply, Session, fill, invalid, missing, rotation,
};
use crate::alibaba::arn::{key_reference, secret_reference};
use crate::alibaba::secret::{GENERIC, RDS, secret_data, secret_type};

const BATCH_MAX: usize = 20;
const FILTERS: &[Property<v1::Secret>] = &[
    ("SecretName", |secret, value| secret.name == value),
    ("Description", |secret, value| secret.description == value),
    ("SecretType", |secret, value| secret_type(secret.rotation.as_ref()) == value),
    ("Creator", |secret, value| secret.created_by == value),
    ("DKMSInstanceId", |secret, value| secret.instance_id == value),
    ("TagKey", |secret, value| secret.tags.iter().any(|tag| tag.key == value)),
    ("TagValue", |secret, value| secret.tags.iter().any(|tag| tag.value == value)),
];

/// Returns the value, and whether it is binary.
fn data(params: &Params<'_>) -> Result<(Bytes, bool), Error> {
    Ok(match params.choice("SecretDataType", &[("text", false), ("binary", true)])? {
        Some(true) => (params.base64_data("SecretData")?, true),
        _ => (params.required("SecretData")?.into(), false),
    })
}

fn show(session: &Session<'_>, secret: &v1::Secret, with_tags: bool) -> Value {
    let mut shown = json!({
        "SecretName": secret.name,
        "Arn": session.arn(&secret.instance_id, "secret", &secret.name),
        "DKMSInstanceId": secret.instance_id,
        "EncryptionKeyId": secret.key_id,
        "Description": secret.description,
        "CreateTime": time(secret.created_unix_ms),
        "UpdateTime": time(secret.updated_unix_ms),
        "PlannedDeleteTime": time(secret.deletion_unix_ms),
    });
    rotation::show(&mut shown, secret.rotation.as_ref(), Some(&secret.custom_metadata));
    if with_tags {
        shown["Tags"]["Tag"] = secret
            .tags
            .iter()
            .map(|tag| json!({ "TagKey": tag.key, "TagValue": tag.value }))
            .collect();
    }
    shown
}

pub(super) async fn load(
    session: &Session<'_>,
    (instance_id, name): (String, String),
) -> Result<(v1::Secret, Vec<v1::SecretVersion>), Error> {
    let out = rpc!(session, DescribeSecretRequest { instance_id, name })?;
    Ok((out.secret.unwrap_or_default(), out.versions))
}

/// Returns the fields of a new secret that depend on its type.
fn content(params: &Params<'_>) -> Result<v1::CreateSecretRequest, Error> {
    if params.choice("SecretType", &[(GENERIC, false), (RDS, true)])? == Some(true) {
        return rotation::content(params);
    }
    let rotates = params.flag("EnableAutomaticRotation")?.then_some("EnableAutomaticRotation");
    let given =
        ["ExtendedConfig", "RotationInterval"].into_iter().find(|name| params.get(name).is_some());
    if let Some(name) = rotates.or(given) {
        return Err(Code::UNSUPPORTED.with(format!("{name} needs the SecretType Rds")));
    }
    let (value, binary) = data(params)?;
    Ok(v1::CreateSecretRequest { value, binary, ..Default::default() })
}

pub(super) async fn create(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let v1::CreateSecretRequest { value, binary, custom_metadata, rotation, .. } = content(params)?;
    session.client.plan(&[], &[(Plan::POLICY, params.get("Policy").map(str::to_owned))]);
    let created = rpc!(
        session,
        CreateSecretRequest {
            name: params.required("SecretName")?,
            instance_id: params.text("DKMSInstanceId"),
            version_id: params.required("VersionId")?,
            key_id: key_reference(&params.text("EncryptionKeyId")),
            description: params.text("Description"),
            tags: params.tags()?,
            value,
            binary,
            custom_metadata,
            rotation,
        }
    )?;
    let secret = created.secret.unwrap_or_default();
    let mut reply = show(session, &secret, false);
    reply["VersionId"] = secret.current_version_id.into();
    let Some(document) = params.get("Policy").map(str::to_owned) else { return Ok(reply) };
    let v1::Secret { instance_id, name, .. } = secret;
    let target = v1::PolicyTarget {
        instance_id: instance_id.clone(),
        secret_name: name.clone(),
        ..Default::default()
    };
    let Err(mut error) = rpc!(session, PutPolicyRequest { target: Some(target), document }) else {
        return Ok(reply);
    };
    if error.is_not_in_force() {
        return Err(error.created(&format!("the secret {name}")));
    }
    let undone = rpc!(session, DeleteSecretRequest { instance_id, name, force: true });
    if undone.is_err_and(|error| !error.is_not_in_force()) {
        error.message.push_str(". The secret was created without its policy; delete it");
    }
    Err(error)
}

pub(super) async fn describe(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let with_tags = params.flag("FetchTags")?;
    Ok(show(session, &load(session, params.secret()?).await?.0, with_tags))
}

pub(super) async fn list(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (mut page, filters) = (Page::of(params, 10)?, Filters::of(params, FILTERS)?);
    let with_tags = params.flag("FetchTags")?;
    let rows = |secret: &v1::Secret| {
        Vec::from_iter(filters.accept(secret).then(|| show(session, secret, with_tags)))
    };
    fill(session, &mut page, filters.selection(), rows).await?;
    Ok(page.reply("SecretList", "Secret"))
}

pub(super) async fn update(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (instance_id, name) = params.secret()?;
    let description = params.given("Description").map(str::to_owned);
    rpc!(session, UpdateSecretRequest { instance_id, name: name.clone(), description })?;
    Ok(json!({ "SecretName": name }))
}

pub(super) async fn delete(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (instance_id, name) = params.secret()?;
    let force = params.flag("ForceDeleteWithoutRecovery")?;
    let recovery_window_days = params.number("RecoveryWindowInDays", RECOVERY_DAYS)?.unwrap_or(0);
    let out =
        rpc!(session, DeleteSecretRequest { instance_id, name, force, recovery_window_days })?;
    let secret = out.secret.unwrap_or_default();
    Ok(json!({
        "SecretName": secret.name,
        "PlannedDeleteTime": time(secret.deletion_unix_ms),
        "EffectiveEverywhere": out.effective_everywhere,
    }))
}

pub(super) async fn restore(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (instance_id, name) = params.secret()?;
    rpc!(session, RestoreSecretRequest { instance_id, name: name.clone() })?;
    Ok(json!({ "SecretName": name }))
}

async fn value(
    session: &Session<'_>,
    secret: &str,
    version_id: String,
    wanted_stage: String,
    with_config: bool,
) -> Reply {
    let (instance_id, name) = secret_reference(secret);
    let stage = if version_id.is_empty() { wanted_stage.clone() } else { String::new() };
    let out = rpc!(session, GetSecretValueRequest { instance_id, name, version_id, stage })?;
    let (kind, data) = secret_data(&out);
    let version = out.version.unwrap_or_default();
    if !wanted_stage.is_empty() && !version.stages.contains(&wanted_stage) {
        return Err(Code::NO_RESOURCE.with("the version VersionId does not have VersionStage"));
    }
    let mut shown = json!({
        "SecretName": out.name,
        "SecretData": data,
        "SecretDataType": kind,
        "VersionId": version.version_id,
        "VersionStages": { "VersionStage": version.stages },
        "CreateTime": time(version.created_unix_ms),
    });
    rotation::show(&mut shown, out.rotation.as_ref(), with_config.then_some(&out.custom_metadata));
    Ok(shown)
}

pub(super) async fn get_value(session: &Session<'_>, params: &Params<'_>) -> Reply {
    value(
        session,
        &params.required("SecretName")?,
        params.text("VersionId"),
        params.text("VersionStage"),
        params.flag("FetchExtendedConfig")?,
    )
    .await
}

pub(super) async fn get_values(session: &Session<'_>, params: &Params<'_>) -> Reply {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase", deny_unknown_fields)]
    struct Item {
        secret_name: String,
        #[serde(default)]
        version_id: String,
        #[serde(default)]
        version_stage: String,
        #[serde(default)]
        fetch_extended_config: Value,
    }
    let items: Vec<Item> = params.json("SecretsList", r#"[{"SecretName":"db"}]"#)?;
    if !(1..=BATCH_MAX).contains(&items.len()) {
        return Err(invalid("SecretsList", "a list of 1 to 20 secrets"));
    }
    let (mut values, mut errors) = (Vec::new(), Vec::new());
    for item in items {
        let fetch = item.fetch_extended_config;
        let with_config =
            fetch == true || fetch.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true"));
        match value(session, &item.secret_name, item.version_id, item.version_stage, with_config)
            .await
        {
            Ok(value) => values.push(value),
            Err(error) => {
                let mut shown = error.to_json();
                shown["SecretName"] = item.secret_name.into();
                errors.push(shown);
            }
        }
    }
    Ok(json!({ "SecretValues": values, "Errors": errors }))
}

pub(super) async fn put_value(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let ((instance_id, name), (value, binary)) = (params.secret()?, data(params)?);
    let (version_id, mut stages) = (params.required("VersionId")?, params.list("VersionStages")?);
    if stages.is_empty() {
        stages.push("ACSCurrent".to_owned());
    }
    let mut reply = json!({ "SecretName": name, "VersionId": version_id });
    let put = rpc!(
        session,
        PutSecretValueRequest {
            instance_id: instance_id.clone(),
            name: name.clone(),
            version_id: version_id.clone(),
            value: value.clone(),
            stages: stages.clone(),
            binary,
        }
    );
    match put {
        Ok(_) => {}
        // Repeating a version with the same value succeeds and changes nothing.
        Err(error) if error.code == Code::EXISTS => {
            let stored =
                rpc!(session, GetSecretValueRequest { instance_id, name, version_id }).ok();
            let version =
                stored.filter(|stored| stored.value == value).and_then(|stored| stored.version);
            stages = version.filter(|version| version.binary == binary).ok_or(error)?.stages;
        }
        Err(error) => return Err(error),
    }
    reply["VersionStages"]["VersionStage"] = stages.into();
    Ok(reply)
}

pub(super) async fn list_versions(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (page, all) = (Page::of(params, 20)?, params.flag("IncludeDeprecated")?);
    let (secret, versions) = load(session, params.secret()?).await?;
    let wanted = versions.iter().filter(|version| all || !version.stages.is_empty());
    let page = page.with(wanted, |version| {
        json!({
            "VersionId": version.version_id,
            "VersionStages": { "VersionStage": version.stages },
            "CreateTime": time(version.created_unix_ms),
        })
    });
    let mut reply = page.reply("VersionIds", "VersionId");
    reply["SecretName"] = secret.name.into();
    Ok(reply)
}

pub(super) async fn update_stage(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (instance_id, name) = params.secret()?;
    let (stage, version_id) = (params.required("VersionStage")?, params.text("MoveToVersion"));
    let remove = version_id.is_empty();
    let expected_revision = match params.get("RemoveFromVersion") {
        None if remove => return Err(missing("MoveToVersion or RemoveFromVersion")),
        None => 0,
        Some(from) => {
            let (secret, versions) = load(session, params.secret()?).await?;
            if !versions
                .iter()
                .any(|version| version.version_id == from && version.stages.contains(&stage))
            {
                return Err(invalid("RemoveFromVersion", "the version that has VersionStage"));
            }
            secret.revision
        }
    };
    rpc!(
        session,
        UpdateSecretVersionStageRequest {
            instance_id,
            name: name.clone(),
            stage,
            version_id,
            remove,
            expected_revision
        }
    )?;
    Ok(json!({ "SecretName": name }))
}

pub(super) async fn password(session: &Session<'_>, params: &Params<'_>) -> Reply {
    // A password always has each included type, which satisfies both values.
    params.flag("RequireEachIncludedType")?;
    let out = rpc!(
        session,
        GetRandomPasswordRequest {
            length: params.number("PasswordLength", 8..=128)?.unwrap_or(0),
            exclude_characters: params.text("ExcludeCharacters"),
            exclude_lowercase: params.flag("ExcludeLowercase")?,
            exclude_uppercase: params.flag("ExcludeUppercase")?,
            exclude_numbers: params.flag("ExcludeNumbers")?,
            exclude_punctuation: params.flag("ExcludePunctuation")?,
        }
    )?;
    Ok(json!({ "RandomPassword": out.password }))
}
