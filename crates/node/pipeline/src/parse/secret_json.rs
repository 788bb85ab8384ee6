//! A secret's value as a JSON object. The text is kept, so no number is rounded.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
use twinkeep_files::input::decode_str;
use zeroize::Zeroizing;

/// Most levels of objects in a patch.
const DEPTH_MAX: usize = 128;

/// Invalid JSON. It has no details, because the parser's own message could quote the secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "give a JSON object in UTF-8, with valid numbers and escapes and at most {DEPTH_MAX} levels"
)]
pub struct Malformed;

impl From<serde_json::Error> for Malformed {
    fn from(_: serde_json::Error) -> Self {
        Self
    }
}

/// Tells whether JSON is an object.
pub fn is_object(json: &RawValue) -> bool {
    json.get().starts_with('{')
}

/// Returns the members of an object, and none for any other JSON.
pub fn members(json: &RawValue) -> Result<BTreeMap<String, &RawValue>, Malformed> {
    if is_object(json) { Ok(serde_json::from_str(json.get())?) } else { Ok(BTreeMap::new()) }
}

/// Parses an object.
pub fn object(bytes: &[u8]) -> Result<&RawValue, Malformed> {
    let json = serde_json::from_str(decode_str(str::from_utf8(bytes).map_err(|_| Malformed)?))?;
    if is_object(json) { Ok(json) } else { Err(Malformed) }
}

/// Returns a value as an object, whatever its bytes are.
pub fn of_value(value: &[u8], is_binary: bool) -> Result<Cow<'_, RawValue>, Malformed> {
    let wrapped = match str::from_utf8(value) {
        Ok(text) if !is_binary => match object(value) {
            Ok(json) => return Ok(Cow::Borrowed(json)),
            Err(Malformed) => json!({ "value": text }),
        },
        _ => json!({ "value_base64": BASE64_STANDARD.encode(value) }),
    };
    Ok(Cow::Owned(to_raw_value(&wrapped)?))
}

/// Applies a JSON merge patch (RFC 7396) to a value.
pub fn patched(
    value: &[u8],
    is_binary: bool,
    patch: &RawValue,
) -> Result<Zeroizing<Box<str>>, Malformed> {
    Ok(Zeroizing::new(merge(&of_value(value, is_binary)?, patch, DEPTH_MAX)?.into()))
}

fn merge(target: &RawValue, patch: &RawValue, levels: usize) -> Result<Box<RawValue>, Malformed> {
    if !is_object(patch) {
        return Ok(patch.to_owned());
    }
    let levels = levels.checked_sub(1).ok_or(Malformed)?;
    let mut merged: BTreeMap<_, _> =
        members(target)?.into_iter().map(|(name, json)| (name, Cow::Borrowed(json))).collect();
    for (name, change) in members(patch)? {
        let old = merged.remove(&name).unwrap_or(Cow::Borrowed(RawValue::NULL));
        if change.get() != "null" {
            merged.insert(name, Cow::Owned(merge(&old, change, levels)?));
        }
    }
    Ok(to_raw_value(&merged)?)
}
