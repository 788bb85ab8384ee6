//! The members of a request's JSON object. Errors name the member and never repeat its value.

use std::fmt::Display;
use std::ops::RangeInclusive;

use base64::Engine as _;
use bytes::Bytes;
use serde_json::{Map, Value};
use twinkeep_core::tag::{InvalidTag, KEY_TAGS_MAX, Tags};
use twinkeep_proto::v1;
use twinkeep_xks::messages::printable;
use zeroize::Zeroize as _;

use super::error::{Code, Error};
use crate::encoding::{BASE64, wiped};
use crate::json::{check_shape, parse_object};

pub(super) const NO_GRANTS: &str =
    "there are no grants; use a key policy or `twinkeep access grant`";
pub(super) const NO_KEY_STORES: &str =
    "there are no custom key stores; use a hardware or external instance";
pub(super) const NO_REGIONS: &str =
    "there are no multi-Region keys; every key is in both zones of its cluster";

/// AWS's parameters that no action accepts, with an error type that their actions declare, and the
/// reason.
const REFUSED: [(&str, Code, &str); 5] = [
    ("CustomKeyStoreId", Code::UNSUPPORTED, NO_KEY_STORES),
    ("XksKeyId", Code::UNSUPPORTED, NO_KEY_STORES),
    ("Recipient", Code::VALIDATION, "attestation documents cannot be verified"),
    ("DryRunModifiers", Code::VALIDATION, "a dry run needs a valid ciphertext"),
    ("KeyMaterialDescription", Code::UNSUPPORTED, "describe the key instead"),
];

pub(super) fn invalid(name: &str, expected: impl Display) -> Error {
    Code::VALIDATION.with(format!("{name} must be {expected}"))
}

pub(super) fn missing(name: &str) -> Error {
    Code::VALIDATION.with(format!("{name} is required"))
}

const TAG_KEY_CHARS: RangeInclusive<usize> = 1..=128;
const TAG_VALUE_CHARS: RangeInclusive<usize> = 0..=256;

/// AWS reports a length outside its service model as a ValidationException, whatever the action.
pub(super) fn check_length(
    name: &str,
    text: &str,
    chars: RangeInclusive<usize>,
) -> Result<(), Error> {
    if chars.contains(&text.chars().count()) {
        return Ok(());
    }
    Err(invalid(name, format!("{} to {} characters long", chars.start(), chars.end())))
}

pub(super) struct Params(Map<String, Value>);

impl Params {
    /// Parses a body whose members are among the `known` names, which spaces separate.
    pub(super) fn parse(body: &[u8], known: &str) -> Result<Self, Error> {
        let malformed = || Code::SERIALIZATION.with("the body must be a JSON object in UTF-8");
        let text = twinkeep_files::input::decode(body).ok_or_else(malformed)?;
        let body = text.as_bytes().trim_ascii();
        check_shape(body).map_err(|problem| Code::SERIALIZATION.with(problem))?;
        let members = if body.is_empty() { Some(Map::new()) } else { parse_object(body) };
        let mut params = Self(members.ok_or_else(malformed)?);
        params.0.retain(|_, value| !value.is_null());
        if let Some(name) = params.0.keys().find(|name| !known.split(' ').any(|own| own == *name)) {
            return Err(match REFUSED.iter().find(|(refused, ..)| refused == name) {
                Some((_, code, why)) => code.with(format!("{name} is not supported: {why}")),
                None => Code::VALIDATION.with(format!(
                    "{} is unknown; the parameters are: {known}",
                    printable(name, 64)
                )),
            });
        }
        if !params.texts("GrantTokens")?.is_empty() {
            return Err(
                Code(400, "InvalidGrantTokenException").with(format!("GrantTokens: {NO_GRANTS}"))
            );
        }
        Ok(params)
    }

    /// An action has so few parameters that a scan is faster than hashing the name.
    fn get(&self, name: &str) -> Option<&Value> {
        self.0.iter().find(|(given, _)| *given == name).map(|(_, value)| value)
    }

    fn typed<'a, T>(
        &'a self,
        name: &str,
        expected: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let wrong = || Code::SERIALIZATION.with(format!("{name} must be {expected}"));
        self.get(name).map(|value| read(value).ok_or_else(wrong)).transpose()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub(super) fn text(&self, name: &str) -> Result<Option<&str>, Error> {
        self.typed(name, "a string", Value::as_str)
    }

    pub(super) fn required(&self, name: &str) -> Result<&str, Error> {
        self.text(name)?.ok_or_else(|| missing(name))
    }

    pub(super) fn texts(&self, name: &str) -> Result<Vec<&str>, Error> {
        let texts = self.typed(name, "a list of strings", |list| {
            list.as_array()?.iter().map(Value::as_str).collect()
        });
        Ok(texts?.unwrap_or_default())
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool, Error> {
        Ok(self.typed(name, "true or false", Value::as_bool)? == Some(true))
    }

    pub(super) fn number(
        &self,
        name: &str,
        range: RangeInclusive<u32>,
    ) -> Result<Option<u32>, Error> {
        let check = |number| {
            let valid = u32::try_from(number).ok().filter(|number| range.contains(number));
            valid.ok_or_else(|| invalid(name, format!("{} to {}", range.start(), range.end())))
        };
        self.typed(name, "an integer", Value::as_i64)?.map(check).transpose()
    }

    /// Reads a time as milliseconds since 1970.
    pub(super) fn time(&self, name: &str) -> Result<Option<u64>, Error> {
        self.typed(name, "seconds since 1970", |value| Some((value.as_f64()? * 1e3).round() as u64))
    }

    pub(super) fn blob(&self, name: &str, bytes_max: usize) -> Result<Bytes, Error> {
        let bytes = self.typed(name, "base64", |value| BASE64.decode(value.as_str()?).ok())?;
        let bytes = wiped(bytes.ok_or_else(|| missing(name))?);
        if !(1..=bytes_max).contains(&bytes.len()) {
            return Err(invalid(name, format!("1 to {bytes_max} bytes long")));
        }
        Ok(bytes)
    }

    pub(super) fn choice<T: Copy>(
        &self,
        name: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, Error> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        if let Some((_, value)) = choices.iter().find(|(known, _)| *known == text) {
            return Ok(Some(*value));
        }
        let names: Vec<_> = choices.iter().map(|(known, _)| *known).collect();
        Err(invalid(name, format!("one of the supported values: {}", names.join(", "))))
    }

    pub(super) fn required_choice<T: Copy>(
        &self,
        name: &str,
        choices: &[(&str, T)],
    ) -> Result<T, Error> {
        self.choice(name, choices)?.ok_or_else(|| missing(name))
    }

    pub(super) fn context(&self, name: &str) -> Result<Vec<v1::ContextPair>, Error> {
        let pair = |(key, value): (&String, &Value)| {
            Some(v1::ContextPair { key: key.clone(), value: value.as_str()?.to_owned() })
        };
        let pairs = self
            .typed(name, "an object of strings", |map| map.as_object()?.iter().map(pair).collect());
        Ok(pairs?.unwrap_or_default())
    }

    pub(super) fn tag_keys(&self) -> Result<Vec<String>, Error> {
        if !self.has("TagKeys") {
            return Err(missing("TagKeys"));
        }
        let checked = |key: &str| {
            check_length("each of TagKeys", key, TAG_KEY_CHARS).map(|()| key.to_owned())
        };
        self.texts("TagKeys")?.into_iter().map(checked).collect()
    }

    /// Reads and validates `Tags`, so that CreateKey refuses them before it creates a key.
    pub(super) fn tags(&self) -> Result<Vec<v1::Tag>, Error> {
        let tag = |tag: &Value| {
            let [key, value] = ["TagKey", "TagValue"].map(|name| tag[name].as_str());
            Some(v1::Tag { key: key?.to_owned(), value: value?.to_owned() })
        };
        let tags: Vec<v1::Tag> = self
            .typed("Tags", "a list of TagKey and TagValue", |list| {
                list.as_array()?.iter().map(tag).collect()
            })?
            .unwrap_or_default();
        for tag in &tags {
            check_length("Tags: TagKey", &tag.key, TAG_KEY_CHARS)?;
            check_length("Tags: TagValue", &tag.value, TAG_VALUE_CHARS)?;
        }
        if tags.len() > KEY_TAGS_MAX {
            return Err(Code::TAG.with(format!("Tags: a key has at most {KEY_TAGS_MAX}")));
        }
        let valid: Result<Tags, InvalidTag> =
            tags.iter().map(|tag| Ok((tag.key.parse()?, tag.value.parse()?))).collect();
        match valid {
            Err(error) => Err(Code::TAG.with(format!("Tags: {error}"))),
            Ok(valid) if valid.len() < tags.len() => {
                Err(Code::TAG.with("Tags: give each TagKey once"))
            }
            Ok(_) if tags.iter().any(|tag| tag.key.starts_with("aws:")) => {
                Err(Code::TAG.with("Tags: the prefix `aws:` is reserved; choose another TagKey"))
            }
            Ok(_) => Ok(tags),
        }
    }
}

impl Drop for Params {
    fn drop(&mut self) {
        wipe(&mut self.0);
    }
}

/// Wipes the members of a request or response that are secret.
pub(super) fn wipe(members: &mut Map<String, Value>) {
    for (name, value) in members {
        if let (
            "Plaintext" | "PrivateKeyPlaintext" | "SharedSecret" | "Message",
            Value::String(text),
        ) = (name.as_str(), value)
        {
            text.as_mut_str().zeroize();
        }
    }
}
