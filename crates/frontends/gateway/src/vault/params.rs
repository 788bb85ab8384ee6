//! A request's parameters. As in Vault, types are loose: `"1"` is a number and `"true"` a boolean.
//! Errors name the parameter, and never repeat its value.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use bytes::Bytes;
use http::StatusCode;
use serde_json::{Map, Value};
use twinkeep_files::json::check_unique_keys;
use zeroize::{Zeroize as _, Zeroizing};

use super::error::Error;
use crate::encoding::{BASE64, wiped};
use crate::json::{check_shape, parse_object};

/// Like Vault, it ignores the unused bits of the last character.
static LENIENT: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// Returns a body in UTF-8. The result keeps the body's memory reservation.
pub(super) fn decode_body(body: Bytes) -> Result<Bytes, Error> {
    let malformed = || Error::invalid("failed to parse JSON input: send one object, in UTF-8");
    Ok(match twinkeep_files::input::decode(&body).ok_or_else(malformed)? {
        Cow::Borrowed(text) => body.slice_ref(text.as_bytes()),
        Cow::Owned(text) => twinkeep_net::budget::attach(text.into(), body.clone()),
    })
}

/// Parses a JSON object. An empty body and `null` have no parameters.
pub(super) fn parse_body(body: &[u8]) -> Result<Map<String, Value>, Error> {
    if body.trim_ascii().is_empty() {
        return Ok(Map::new());
    }
    let values = check_shape(body).map_err(Error::invalid)?;
    let at = |problem: &str, error: serde_json::Error| {
        let (line, column) = (error.line(), error.column());
        Error::invalid(format!(
            "failed to parse JSON input at line {line}, column {column}: {problem}"
        ))
    };
    let object = match parse_object(body) {
        Some(object) => object,
        None => serde_json::from_slice::<Option<Map<String, Value>>>(body)
            .map_err(|error| at("send one object, in UTF-8", error))?
            .unwrap_or_default(),
    };
    // A repeated key has replaced a value.
    if count(object.values()) != values {
        check_unique_keys(body, str::to_owned)
            .map_err(|error| at("give each field once", error))?;
    }
    Ok(object)
}

/// Counts the values of an object or list at any depth, as [`check_shape`] does.
fn count<'a>(values: impl Iterator<Item = &'a Value>) -> usize {
    let nested = |value: &Value| match value {
        Value::Array(items) => count(items.iter()),
        Value::Object(members) => count(members.values()),
        _ => 0,
    };
    values.map(|value| 1 + nested(value)).sum::<usize>().max(1)
}

/// Tells whether a body is a form. `curl -d` gives JSON a form's content type too.
pub(super) fn is_form(content_type: &str, body: &[u8]) -> bool {
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    media_type.eq_ignore_ascii_case("application/x-www-form-urlencoded")
        && body.contains(&b'=')
        && !matches!(body.trim_ascii().first(), Some(b'{' | b'['))
}

/// Parses a form. Each value is a string.
pub(super) fn parse_form(body: &[u8]) -> Result<Map<String, Value>, Error> {
    let mut fields = Map::new();
    for (name, value) in form_urlencoded::parse(body.trim_ascii()) {
        if let Some(mut earlier) = fields.insert(name.into_owned(), value.into_owned().into()) {
            fields.values_mut().chain([&mut earlier]).for_each(wipe);
            return Err(Error::invalid("a field of the form has several values; send it once"));
        }
    }
    Ok(fields)
}

/// Overwrites the strings of a value, which may be plaintexts.
pub(super) fn wipe(value: &mut Value) {
    match value {
        // A `String` is wiped byte by byte, and a `str` in bulk.
        Value::String(text) => text.as_mut_str().zeroize(),
        Value::Array(items) => items.iter_mut().for_each(wipe),
        Value::Object(fields) => fields.values_mut().for_each(wipe),
        _ => {}
    }
}

/// Decodes base64. Line breaks are skipped, because the `base64` command writes them.
pub(super) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let joined = || LENIENT.decode(Zeroizing::new(text.replace(['\r', '\n'], "")).as_bytes());
    BASE64.decode(text).or_else(|_| joined()).ok()
}

/// The parameters of a request, or of a batch item.
#[derive(Clone, Copy)]
pub(super) struct Params<'a>(pub(super) &'a Map<String, Value>);

impl<'a> Params<'a> {
    /// Returns a parameter, unless it is absent or null.
    pub(super) fn get(self, name: &str) -> Option<&'a Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    /// Tells whether a parameter is given as null.
    pub(super) fn is_null(self, name: &str) -> bool {
        self.0.get(name).is_some_and(Value::is_null)
    }

    fn read<T>(
        self,
        name: &str,
        expected: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let invalid = || Error::invalid(format!("{name} must be {expected}"));
        self.get(name).map(|value| read(value).ok_or_else(invalid)).transpose()
    }

    pub(super) fn text(self, name: &str) -> Result<Option<Cow<'a, str>>, Error> {
        self.read(name, "a string", text)
    }

    pub(super) fn flag(self, name: &str) -> Result<Option<bool>, Error> {
        self.read(name, "true or false", |value| match &*text(value)?.to_ascii_lowercase() {
            "true" | "t" | "1" => Some(true),
            "false" | "f" | "0" | "" => Some(false),
            _ => None,
        })
    }

    pub(super) fn number(self, name: &str) -> Result<Option<u32>, Error> {
        self.read(name, "an integer from 0 to 4294967295", number)
    }

    /// Tells whether a list includes its subfolders.
    pub(super) fn is_scan(self) -> bool {
        matches!(self.flag("scan"), Ok(Some(true)))
    }

    /// Reads OpenBao's `after` and `limit`. A limit of 0 or less means none.
    pub(super) fn page(self) -> Result<(Cow<'a, str>, usize), Error> {
        let is_negative =
            self.text("limit")?.is_some_and(|n| n.parse().is_ok_and(i64::is_negative));
        let limit = if is_negative { None } else { self.number("limit")?.filter(|n| *n > 0) };
        Ok((self.text("after")?.unwrap_or_default(), limit.map_or(usize::MAX, |n| n as usize)))
    }

    /// Reads the HTTP status that the client wants instead of `default`.
    pub(super) fn status(self, name: &str, default: StatusCode) -> Result<StatusCode, Error> {
        let status = self.read(name, "an HTTP status from 200 to 599", |value| {
            let code = number(value).filter(|code| (200..600).contains(code))?;
            StatusCode::from_u16(code as u16).ok()
        });
        Ok(status?.unwrap_or(default))
    }

    /// Reads a duration, in whole seconds.
    pub(super) fn seconds(self, name: &str) -> Result<Option<u64>, Error> {
        self.read(name, "a number of seconds, or a duration such as `24h`", |value| {
            match &*text(value)? {
                "" => Some(0),
                // No real duration is this long, and the parser's sums stay far from overflow.
                long if long.len() > 20 => None,
                text => text.parse().ok().or_else(|| {
                    // Less than a second must not become 0, which means no limit.
                    let duration = humantime::parse_duration(text).ok()?;
                    Some(duration.as_secs().max((!duration.is_zero()).into()))
                }),
            }
        })
    }

    pub(super) fn base64(self, name: &str) -> Result<Option<Bytes>, Error> {
        self.read(name, "base64 with padding", |value| Some(wiped(decode_base64(&text(value)?)?)))
    }

    pub(super) fn object(self, name: &str) -> Result<Option<Self>, Error> {
        self.read(name, "a JSON object", |value| value.as_object().map(Self))
    }

    /// Reads a list, or a text with commas between its items.
    pub(super) fn list(self, name: &str) -> Result<Vec<String>, Error> {
        let items = self.read(name, "a list of strings", |value| match value {
            Value::Array(items) => items.iter().map(|one| Some(text(one)?.into_owned())).collect(),
            one => Some(text(one)?.split(',').map(|item| item.trim().to_owned()).collect()),
        });
        let mut items: Vec<String> = items?.unwrap_or_default();
        items.retain(|item| !item.is_empty());
        Ok(items)
    }

    /// Refuses a parameter that Vault honours and Twinkeep cannot, unless it is empty or off.
    pub(super) fn refuse(self, name: &str, reason: &str) -> Result<(), Error> {
        match self.flag(name) {
            Ok(None | Some(false)) => Ok(()),
            _ => Err(Error::invalid(format!("{name} is not supported: {reason}"))),
        }
    }

    /// Refuses the parameters that are not among the `known` ones, unless they have the default
    /// that clients send for each setting. `place` names the object that contains them.
    pub(super) fn refuse_unknown(self, place: &str, known: &str) -> Result<(), Error> {
        let Some(names) = self.unknown(known, |value| !is_default(value)) else { return Ok(()) };
        let known = Some(known).filter(|all| !all.is_empty()).unwrap_or("none");
        Err(Error::invalid(format!(
            "{place}unsupported parameters [{names}]; omit them. Supported: {known}"
        )))
    }

    /// Lists the parameters that are not among the `known` ones, and whose value `matters`.
    pub(super) fn unknown(self, known: &str, matters: impl Fn(&Value) -> bool) -> Option<String> {
        let is_name = |name: &str| {
            name.len() <= 32 && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
        };
        let unknown = self
            .0
            .iter()
            .filter_map(|(name, value)| matters(value).then_some(name))
            .filter(|name| !known.split(' ').any(|known| known == *name || known == "*"));
        let shown: Vec<_> =
            unknown.take(16).map(|name| if is_name(name) { name.as_str() } else { "?" }).collect();
        (!shown.is_empty()).then(|| shown.join(" "))
    }
}

/// Tells whether a value is one that clients send for a setting that the user did not give.
fn is_default(value: &Value) -> bool {
    match value {
        Value::String(text) => {
            matches!(text.as_str(), "" | "0" | "0s" | "false" | "system" | "hidden")
        }
        Value::Array(items) => items.iter().all(|item| item == ""),
        Value::Object(members) => members.is_empty(),
        other => other.is_null() || *other == false || *other == 0,
    }
}

fn text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Number(number) => Some(number.to_string().into()),
        Value::Bool(flag) => Some(if *flag { "1" } else { "0" }.into()),
        _ => None,
    }
}

fn number(value: &Value) -> Option<u32> {
    match &*text(value)? {
        "" => Some(0),
        digits => digits.parse().ok(),
    }
}
