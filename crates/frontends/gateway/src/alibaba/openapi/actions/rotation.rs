//! Rds secrets. `DBInstanceId` is the name of a database connection.

use serde::Deserialize;
use serde_json::{Value, json};
use twinkeep_proto::v1;

use super::values::{parse_seconds, time};
use super::{Error, Params, Reply, Session, invalid, missing};
use crate::alibaba::secret::{self, ExtendedConfig, SubType};

const CONFIG_EXAMPLE: &str =
    r#"{"SecretSubType":"DoubleUsers","DBInstanceId":"orders","CustomData":{"a":"b"}}"#;
const DATA_EXAMPLE: &str = r#"{"Accounts":[{"AccountName":"app","AccountPassword":"..."}]}"#;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Data {
    accounts: Vec<Account>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Account {
    account_name: String,
    account_password: String,
}

/// Returns the value, metadata and rotation of a new Rds secret.
pub(super) fn content(params: &Params<'_>) -> Result<v1::CreateSecretRequest, Error> {
    params.only("SecretDataType", "text")?;
    let config: Option<ExtendedConfig> = params.json("ExtendedConfig", CONFIG_EXAMPLE)?;
    let config = config.ok_or_else(|| missing("ExtendedConfig"))?;
    let two_accounts = config.secret_sub_type == SubType::DoubleUsers;
    let Data { accounts } = params.json("SecretData", DATA_EXAMPLE)?;
    let (first, second) = match &accounts[..] {
        [first] => (first, &Account::default()),
        [first, second] if two_accounts => (first, second),
        _ => return Err(invalid("SecretData", "one account, or up to two for DoubleUsers")),
    };
    let value = json!({
        "username": first.account_name,
        "password": first.account_password,
        (secret::RDS_MARKER): true,
    });
    Ok(v1::CreateSecretRequest {
        value: value.to_string().into(),
        custom_metadata: config
            .custom_data
            .into_iter()
            .map(|(key, value)| v1::Tag { key, value })
            .collect(),
        rotation: Some(v1::SecretRotationPolicy {
            connection: config.connection,
            two_accounts,
            second_account: second.account_name.clone(),
            second_password: second.account_password.clone(),
            ..schedule(params)?
        }),
        ..Default::default()
    })
}

fn schedule(params: &Params<'_>) -> Result<v1::SecretRotationPolicy, Error> {
    const ENABLE: &str = "EnableAutomaticRotation";
    let seconds = match params.get("RotationInterval") {
        Some(_) if params.get(ENABLE).is_none() => return Err(missing(ENABLE)),
        _ if !params.flag(ENABLE)? => 0,
        text => parse_seconds(text.ok_or_else(|| missing("RotationInterval"))?)
            .and_then(|seconds| u32::try_from(seconds).ok())
            .filter(|seconds| (6 * 3600..=365 * 86_400).contains(seconds))
            .ok_or_else(|| {
                invalid("RotationInterval", "6 hours to 365 days, such as 7d or 604800s")
            })?,
    };
    Ok(v1::SecretRotationPolicy { interval_seconds: Some(seconds), ..Default::default() })
}

/// Adds a secret's type and rotation to a response, and with `metadata` its `ExtendedConfig`.
pub(super) fn show(
    shown: &mut Value,
    rotation: Option<&v1::SecretRotation>,
    metadata: Option<&[v1::Tag]>,
) {
    shown["SecretType"] = secret::secret_type(rotation).into();
    shown["AutomaticRotation"] = secret::automatic_rotation(rotation).into();
    let Some(rotation) = rotation else { return };
    let config = metadata.map(|metadata| secret::extended_config(rotation, metadata));
    let members = [
        ("RotationInterval", secret::rotation_interval(rotation)),
        ("LastRotationDate", time(rotation.last_rotation_unix_ms)),
        ("NextRotationDate", time(rotation.next_rotation_unix_ms)),
        ("ExtendedConfig", config.unwrap_or_default()),
    ];
    for (name, text) in members.into_iter().filter(|(_, text)| !text.is_empty()) {
        shown[name] = text.into();
    }
}

pub(super) async fn update_policy(session: &Session<'_>, params: &Params<'_>) -> Reply {
    params.required("EnableAutomaticRotation")?;
    let ((instance_id, name), rotation) = (params.secret()?, Some(schedule(params)?));
    rpc!(session, UpdateSecretRotationPolicyRequest { instance_id, name: name.clone(), rotation })?;
    Ok(json!({ "SecretName": name }))
}

pub(super) async fn rotate(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let ((instance_id, name), version_id) = (params.secret()?, params.required("VersionId")?);
    let out =
        rpc!(session, RotateSecretRequest { instance_id, name, version_id: version_id.clone() })?;
    let secret = out.secret.unwrap_or_default();
    Ok(json!({
        "SecretName": secret.name,
        "Arn": session.arn(&secret.instance_id, "secret", &secret.name),
        "VersionId": version_id,
        "Completed": out.completed,
    }))
}
