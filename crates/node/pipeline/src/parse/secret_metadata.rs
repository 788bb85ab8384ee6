//! Reads the settings and custom metadata of secrets.

use std::collections::BTreeMap;

use twinkeep_core::secret::{CUSTOM_METADATA_MAX, MetadataChange, SettingsChange, VERSIONS_MAX};
use twinkeep_proto::v1;

use crate::error::{CallError, Invalid};
use crate::limits::check;

const KEY_BYTES_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 512;

/// Parses a change of a secret's settings.
pub fn settings(wire: Option<v1::SecretSettings>) -> Result<SettingsChange, Invalid> {
    let v1::SecretSettings { max_versions, cas_required, delete_versions_after_seconds } =
        wire.unwrap_or_default();
    if let Some(max) = max_versions.filter(|max| *max as usize > VERSIONS_MAX) {
        let range = "give 1 to 256, or 0 for the default";
        return Err(Invalid::OutOfRange { field: "max_versions", number: max.into(), range });
    }
    Ok(SettingsChange {
        max_versions,
        cas_required,
        delete_after_seconds: delete_versions_after_seconds,
    })
}

pub(crate) fn custom(entries: &[v1::Tag]) -> Result<BTreeMap<String, String>, CallError> {
    // One request can remove all entries by name, and add as many.
    check(
        "custom_metadata",
        entries.len(),
        2 * CUSTOM_METADATA_MAX,
        "a secret has at most 64 entries",
    )?;
    let mut custom = BTreeMap::new();
    for v1::Tag { key, value } in entries {
        let problem = if !(1..=KEY_BYTES_MAX).contains(&key.len()) || value.len() > VALUE_BYTES_MAX
        {
            "give keys of 1 to 128 bytes, and values of at most 512"
        } else if key.chars().chain(value.chars()).any(char::is_control) {
            "remove line breaks and other control characters"
        } else if custom.insert(key.clone(), value.clone()).is_some() {
            "give each key once"
        } else {
            continue;
        };
        return Err(Invalid::Text { field: "custom_metadata", problem: problem.to_owned() }.into());
    }
    Ok(custom)
}

/// Returns `None` if a request changes nothing.
pub fn change(
    wire: Option<v1::SecretSettings>,
    entries: &[v1::Tag],
    clear_custom: bool,
) -> Result<Option<MetadataChange>, CallError> {
    let change =
        MetadataChange { settings: settings(wire)?, clear_custom, custom: custom(entries)? };
    Ok(Some(change).filter(|change| *change != MetadataChange::default()))
}
