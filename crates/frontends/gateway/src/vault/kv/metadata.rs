//! `metadata/`: lists secrets, and reads, changes and deletes one with all its versions.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use twinkeep_core::secret::SecretName;
use twinkeep_proto::v1;

use super::{VersionView, check_segments, custom_metadata, done, settings, source, target, upsert};
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::reply::{Outcome, Reply, time};

const CUSTOM: &str = "custom_metadata";
const PAGE_SIZE_MAX: usize = 1000;

pub(super) async fn list(call: &Call<'_>) -> Outcome {
    let prefix = match call.arg(0) {
        "" => call.mount().secret_prefix(),
        _ => source(call)?.1 + "/",
    };
    let ((after, limit), is_scan) = (call.params.page()?, call.params.is_scan());
    // A name is a page token, so a page costs no more than its own entries.
    let start = format!("{prefix}{after}");
    let is_name = start.parse::<SecretName>().is_ok_and(|name| name.as_str() == start);
    let mut page_token = if is_name && !after.is_empty() { start } else { String::new() };
    let mut keys = Vec::new();
    let mut page_size = limit.saturating_add(1).min(PAGE_SIZE_MAX);
    loop {
        let (instance_id, name_prefix) = (call.instance_id(), prefix.clone());
        let page = rpc!(
            call,
            ListSecretsRequest {
                instance_id,
                name_prefix,
                page_token,
                page_size: page_size as u32,
                one_per_folder: !is_scan
            }
        )?;
        let secrets = page.secrets.iter().filter(|secret| secret.deletion_unix_ms == 0);
        let entries = secrets.filter_map(|secret| entry(&prefix, &secret.name, is_scan));
        keys.extend(entries.filter(|entry| *entry > &*after).map(str::to_owned));
        // Names are sorted, so those of one subfolder are adjacent.
        keys.dedup();
        (page_token, page_size) = (page.next_page_token, PAGE_SIZE_MAX);
        if page_token.is_empty() || keys.len() >= limit {
            return Reply::keys(call.params, keys);
        }
    }
}

/// Returns how a folder lists a secret: by its name, or by the subfolder that contains it. A scan
/// has its whole path from the folder on.
fn entry<'a>(folder: &str, name: &'a str, is_scan: bool) -> Option<&'a str> {
    let is_of_other_mount = folder.is_empty() && name.starts_with('@');
    let path = name.strip_prefix(folder).filter(|_| !is_of_other_mount)?;
    if is_scan {
        return check_segments(path).is_ok().then_some(path);
    }
    // A client that walks the folders would normalize these, and never finish.
    path.split_inclusive('/').next().filter(|entry| !matches!(*entry, "/" | "./" | "../"))
}

pub(super) async fn read(call: &Call<'_>) -> Outcome {
    let (instance_id, name) = source(call)?;
    let v1::DescribeSecretResponse { secret, versions, .. } =
        rpc!(call, DescribeSecretRequest { instance_id, name })?;
    let secret =
        secret.filter(|secret| secret.deletion_unix_ms == 0).ok_or_else(Error::not_found)?;
    let current = versions.iter().find(|one| one.version_id == secret.current_version_id);
    // Vault reports 0 until a version has had to make room.
    let oldest = versions.first().filter(|one| one.number > 1);
    let views: BTreeMap<_, _> =
        versions.iter().map(|one| (one.number, VersionView::of(one))).collect();
    let mut data = settings::shown(secret.settings);
    data["created_time"] = time(secret.created_unix_ms).into();
    data["updated_time"] = time(secret.updated_unix_ms).into();
    data["current_version"] = current.map_or(0, |one| one.number).into();
    data["oldest_version"] = oldest.map_or(0, |one| one.number).into();
    data["versions"] = json!(views);
    data[CUSTOM] = json!(custom_metadata(secret.custom_metadata));
    Ok(Reply::data(&data))
}

/// Reads `custom_metadata`. In a patch, `null` removes an entry.
fn entries(call: &Call<'_>, is_patch: bool) -> Result<Vec<v1::Tag>, Error> {
    let invalid =
        || Error::invalid("custom_metadata: give an object whose values are non-empty text");
    let Some(given) = call.params.get(CUSTOM) else { return Ok(Vec::new()) };
    let entry = |(key, value): (&String, &Value)| {
        let value = match value {
            Value::Null if is_patch => String::new(),
            Value::String(text) if !text.is_empty() => text.clone(),
            Value::Number(number) => number.to_string(),
            Value::Bool(flag) => u8::from(*flag).to_string(),
            _ => return Err(invalid()),
        };
        Ok(v1::Tag { key: key.clone(), value })
    };
    given.as_object().ok_or_else(invalid)?.iter().map(entry).collect()
}

async fn update(
    call: &Call<'_>,
    custom_metadata: Vec<v1::Tag>,
    clear_custom_metadata: bool,
) -> Outcome {
    let ((instance_id, name), settings) = (target(call)?, Some(settings::given(call)?));
    rpc!(
        call,
        UpdateSecretRequest { instance_id, name, settings, custom_metadata, clear_custom_metadata }
    )?;
    Ok(Reply::empty())
}

pub(super) async fn write(call: &Call<'_>) -> Outcome {
    let (settings, custom) = (settings::given(call)?, &entries(call, false)?);
    let replaces = call.params.get(CUSTOM).is_some() || call.params.is_null(CUSTOM);
    // An empty request creates no secret in Vault either.
    if !replaces && settings == v1::SecretSettings::default() {
        return done(update(call, Vec::new(), false).await);
    }
    let create = || async move {
        let (instance_id, name) = target(call)?;
        rpc!(
            call,
            CreateSecretRequest {
                instance_id,
                name,
                without_value: true,
                settings: Some(settings),
                custom_metadata: custom.clone()
            }
        )?;
        Ok(Reply::empty())
    };
    upsert(|| update(call, custom.clone(), replaces), create).await
}

pub(super) async fn patch(call: &Call<'_>) -> Outcome {
    update(call, entries(call, true)?, call.params.is_null(CUSTOM)).await
}

pub(super) async fn delete(call: &Call<'_>) -> Outcome {
    let (instance_id, name) = target(call)?;
    // Vault's clients cannot see that a secret holds the only copy of a database's password.
    let deleted =
        rpc!(call, DeleteSecretRequest { instance_id, name, force: true, keep_if_rotating: true });
    done(deleted)
}
