//! Values that several actions read or write: times, resource names and tags.

use base64::Engine as _;
use serde::Deserialize;
use serde_json::{Value, json};
use twinkeep_proto::v1;

use super::error::Error;
use super::params::{Params, invalid};
use crate::alibaba::arn::{key_reference, secret_reference};
pub(super) use crate::alibaba::timestamp::time;
use crate::encoding::BASE64;

pub(super) fn base64(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

/// Parses an interval such as `7d` or `604800s`.
pub(super) fn parse_seconds(text: &str) -> Option<u64> {
    [('d', 86_400), ('h', 3600), ('m', 60), ('s', 1)].into_iter().find_map(|(unit, seconds)| {
        text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(seconds)
    })
}

/// Returns milliseconds since 1970, rounded down to the second as [`time()`] shows them.
pub(super) fn parse_time(text: &str) -> Option<u64> {
    twinkeep_core::clock::parse_time(text).map(|unix_ms| unix_ms - unix_ms % 1000)
}

/// The response of an action that takes access away. Alibaba's SDKs skip the extra member.
pub(super) fn revoked(effective_everywhere: bool) -> Value {
    json!({ "EffectiveEverywhere": effective_everywhere })
}

impl Params<'_> {
    pub(super) fn key(&self) -> Result<String, Error> {
        Ok(key_reference(&self.required("KeyId")?))
    }

    pub(super) fn secret(&self) -> Result<(String, String), Error> {
        Ok(secret_reference(&self.required("SecretName")?))
    }

    /// Returns milliseconds since 1970, or 0 if the parameter is absent.
    pub(super) fn time(&self, name: &str) -> Result<u64, Error> {
        let Some(text) = self.get(name) else { return Ok(0) };
        parse_time(text)
            .filter(|ms| *ms != 0)
            .ok_or_else(|| invalid(name, "a time such as 2030-01-31T12:00:00Z"))
    }

    pub(super) fn tags(&self) -> Result<Vec<v1::Tag>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase", deny_unknown_fields)]
        struct Tag {
            tag_key: String,
            #[serde(default)]
            tag_value: String,
        }
        let tags: Vec<Tag> = self.json("Tags", r#"[{"TagKey":"team","TagValue":"billing"}]"#)?;
        Ok(tags.into_iter().map(|tag| v1::Tag { key: tag.tag_key, value: tag.tag_value }).collect())
    }
}
