//! Parsers for argument values and input that several commands share.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
pub(crate) use twinkeep_cli_base::service::init::ca_lifetime_days;
use twinkeep_client::v1;
use twinkeep_core::clock::parse_time_or_utc;

use super::output::plain;

const NODE_ID_FORM: &str =
    "give a node id, which is a number such as 3; `twinkeep cluster members` lists them under NODE";

/// Checks a reason before the call that it explains opens a request.
pub(crate) fn approval_reason(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=256).contains(&text.trim().chars().count());
    (is_valid && !text.contains(char::is_control))
        .then(|| text.trim().to_owned())
        .ok_or("give 1 to 256 characters on one line")
}

/// An unset shell variable must not turn an option off.
pub(crate) fn not_empty(text: &str) -> Result<String, &'static str> {
    Some(text.trim().to_owned())
        .filter(|text| !text.is_empty())
        .ok_or("the value is empty; give one, or omit the option")
}

/// Returns this machine's time, from which durations in arguments count.
#[expect(clippy::disallowed_methods, reason = "a duration counts from the user's clock")]
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Reads a duration such as `90d`.
pub(crate) fn duration_ms(text: &str) -> Option<u64> {
    super::duration::parse(text).ok()?.as_millis().try_into().ok()
}

/// Reads a time, a date, a duration from now, or `never` as 0.
pub(crate) fn expiry_ms(text: &str) -> Result<u64, &'static str> {
    if text.trim().eq_ignore_ascii_case("never") {
        return Ok(0);
    }
    let ms = parse_time_or_utc(text).or_else(|| now_ms().checked_add(duration_ms(text)?));
    ms.filter(|ms| *ms != 0).ok_or(
        "give a duration such as 90d, a time such as 2030-01-31T00:00:00Z or \
         2030-01-31T08:00:00+08:00, or `never`",
    )
}

/// Reads a node id. People often give the node's name from the cluster file instead.
pub(crate) fn node_id(text: &str) -> Result<u64, &'static str> {
    text.trim().parse().map_err(|_| NODE_ID_FORM)
}

/// Reads `KEY=VALUE` or `KEY`.
pub(crate) fn tag(text: &str) -> Result<v1::Tag, std::convert::Infallible> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    Ok(v1::Tag { key: key.to_owned(), value: value.to_owned() })
}

/// Reads a pair of an encryption context.
pub(crate) fn pair(text: &str) -> Result<v1::ContextPair, String> {
    let Some((key, value)) = text.split_once('=').filter(|(key, _)| !key.is_empty()) else {
        return Err(
            "expected KEY=VALUE, for example --encryption-context table=customers".to_owned()
        );
    };
    if value.split_once(',').is_some_and(|(_, rest)| rest.contains('=')) {
        eprintln!(
            "twinkeep: warning: the encryption context has one pair, `{}` with the value `{}`; \
             for several pairs, repeat the flag",
            plain(key),
            plain(value)
        );
    }
    Ok(v1::ContextPair { key: key.to_owned(), value: value.to_owned() })
}

/// Decodes standard or URL-safe base64, with or without padding and line breaks.
pub(crate) fn decode(text: &[u8]) -> anyhow::Result<Vec<u8>> {
    const ANY_PADDING: GeneralPurpose = GeneralPurpose::new(
        &alphabet::STANDARD,
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
    );
    let text = twinkeep_files::input::decode_lossy(text);
    let digits = text.bytes().filter(|c| !c.is_ascii_whitespace()).map(|c| match c {
        b'-' => b'+',
        b'_' => b'/',
        c => c,
    });
    ANY_PADDING.decode(digits.collect::<Vec<_>>()).context("omit `--base64` for binary input")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_split_at_the_first_equals_sign_and_need_a_key() {
        let read = pair("table=a=b").unwrap();
        assert_eq!((read.key.as_str(), read.value.as_str()), ("table", "a=b"));
        assert_eq!(pair("empty=").unwrap().value, "");
        assert!(pair("=value").is_err() && pair("word").is_err());
    }

    #[test]
    fn expiry_applies_its_offset() {
        for same in [
            "2030-01-31T00:00:00.000+08:00",
            "2030-01-31T00:00:00+08:00",
            "2030-01-30T11:00:00-05:00",
            "2030-01-30T16:00:00Z",
            "2030-01-30 16:00:00",
        ] {
            assert_eq!(expiry_ms(same), Ok(1_896_019_200_000), "{same}");
        }
        assert_eq!(expiry_ms("Never"), Ok(0));
        assert!(
            expiry_ms("1970-01-01").is_err() && expiry_ms("2030-01-31T00:00:00Z+0800").is_err()
        );
    }
}
