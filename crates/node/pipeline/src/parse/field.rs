//! Validates request fields. Code that receives the parsed values does not check them again.

use std::str::FromStr;

use twinkeep_core::freshness::WhenStale;
use twinkeep_core::id::Revision;
use twinkeep_core::tag::{TAGS_MAX, Tags};
use twinkeep_envelope::{Context, InvalidContext};
use twinkeep_proto::v1::{self, ContextPair};

use crate::error::{CallError, Invalid};
use crate::limits::{OverLimit, PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX, REASON_CHARS_MAX, check};
use crate::parse::reference::KeyRef;

/// Reads an id or a name that has to be given.
pub fn parse<T>(field: &'static str, text: &str) -> Result<T, Invalid>
where
    T: FromStr,
    T::Err: std::fmt::Display,
{
    parse_with(field, text, T::from_str)
}

/// Parses a text with its type's validating constructor.
pub fn parse_with<T, E: std::fmt::Display>(
    field: &'static str,
    text: &str,
    way_in: impl FnOnce(&str) -> Result<T, E>,
) -> Result<T, Invalid> {
    way_in(text).map_err(|error| Invalid::Text { field, problem: error.to_string() })
}

/// Checks that an optional field holds certificates in PEM.
pub fn check_certificates(field: &'static str, text: &str) -> Result<(), Invalid> {
    if !text.is_empty() {
        parse_with(field, text, |text| twinkeep_pki::pem::read_certificates(text.as_bytes()))?;
    }
    Ok(())
}

/// Reads the id or alias of a key.
pub fn key(field: &'static str, text: &str) -> Result<KeyRef, Invalid> {
    parse(field, text)
}

/// Reads a repeated field of at most `max` items.
pub fn list<T: FromStr<Err: std::fmt::Display>>(
    field: &'static str,
    texts: &[String],
    max: usize,
) -> Result<Vec<T>, CallError> {
    check(field, texts.len(), max, "give fewer")?;
    Ok(texts.iter().map(|text| parse(field, text)).collect::<Result<_, _>>()?)
}

/// Reads tags. No key may occur twice.
pub fn tags(wire: &[v1::Tag]) -> Result<Tags, CallError> {
    tags_up_to(wire, TAGS_MAX)
}

/// Parses at most `max` tags.
pub fn tags_up_to(wire: &[v1::Tag], max: usize) -> Result<Tags, CallError> {
    check("tags", wire.len(), max, "a resource cannot have more")?;
    let mut tags = Tags::new();
    for tag in wire {
        if tags.insert(parse("tags.key", &tag.key)?, parse("tags.value", &tag.value)?).is_some() {
            return Err(Invalid::Text {
                field: "tags",
                problem: "a tag key occurs twice; give each once".to_owned(),
            }
            .into());
        }
    }
    Ok(tags)
}

/// Reads a revision; 0 names none.
pub fn revision(number: u64) -> Option<Revision> {
    Revision::new(number).ok()
}

/// Reads whether a key is used on a node whose state may be old; absent leaves it to the instance.
pub fn when_stale(wire: Option<&v1::WhenStale>) -> Result<Option<WhenStale>, Invalid> {
    let Some(wire) = wire else { return Ok(None) };
    match wire.choice {
        None => {
            let hint = "choose fail_closed or grace_s, or leave it out";
            Err(Invalid::Missing { field: "when_stale", hint })
        }
        Some(v1::when_stale::Choice::FailClosed(_)) => Ok(Some(WhenStale::FailClosed)),
        Some(v1::when_stale::Choice::GraceS(seconds @ 1..=WhenStale::GRACE_SECONDS_MAX)) => {
            Ok(Some(WhenStale::Grace { seconds }))
        }
        Some(v1::when_stale::Choice::GraceS(seconds)) => Err(Invalid::OutOfRange {
            field: "when_stale.grace_s",
            number: seconds.into(),
            range: "1 to 86400 seconds; choose fail_closed for none",
        }),
    }
}

/// The names of the fields that hold the encryption context.
#[derive(Clone, Copy)]
pub struct ContextFields {
    pairs: &'static str,
    aad: &'static str,
}

impl ContextFields {
    /// Those of most requests.
    pub const PLAIN: Self = Self { pairs: "encryption_context", aad: "aad" };
    /// Those of the ciphertext that is re-encrypted.
    pub const SOURCE: Self = Self { pairs: "source_encryption_context", aad: "source_aad" };
    /// Those of the ciphertext that comes of it.
    pub const DESTINATION: Self =
        Self { pairs: "destination_encryption_context", aad: "destination_aad" };
}

/// Reads the encryption context.
pub fn context<'a>(
    fields: ContextFields,
    pairs: &'a [ContextPair],
    aad: &'a [u8],
) -> Result<Context<'a>, CallError> {
    if pairs.is_empty() {
        return Context::from_raw(aad).map_err(|error| invalid_context(fields.aad, error));
    }
    if !aad.is_empty() {
        let hint = "give pairs or raw bytes";
        return Err(Invalid::Both { one: fields.pairs, other: fields.aad, hint }.into());
    }
    if pairs.iter().any(|pair| pair.key.is_empty()) {
        let problem = "a pair has an empty key".to_owned();
        return Err(Invalid::Text { field: fields.pairs, problem }.into());
    }
    let pairs = pairs.iter().map(|pair| (pair.key.as_bytes(), pair.value.as_bytes()));
    Context::from_pairs(pairs).map_err(|error| invalid_context(fields.pairs, error))
}

/// As [`context`], with associated data as long as a transit key takes.
pub fn long_context<'a>(
    fields: ContextFields,
    pairs: &'a [ContextPair],
    aad: &'a [u8],
) -> Result<Context<'a>, CallError> {
    if pairs.is_empty() {
        return Context::from_long_raw(aad).map_err(|error| invalid_context(fields.aad, error));
    }
    context(fields, pairs, aad)
}

fn invalid_context(field: &'static str, error: InvalidContext) -> CallError {
    match error {
        InvalidContext::TooLong { len, max } => {
            let hint = "bind to a digest of it instead";
            OverLimit { field, len, max, hint }.into()
        }
        InvalidContext::DuplicateKey | InvalidContext::NotUtf8 => {
            Invalid::Text { field, problem: error.to_string() }.into()
        }
    }
}

/// Reads how many entries a page shall have.
pub fn page_size(number: u32) -> Result<usize, CallError> {
    let size = usize::try_from(number).unwrap_or(usize::MAX);
    check("page_size", size, PAGE_SIZE_MAX, "request several pages")?;
    Ok(if size == 0 { PAGE_SIZE_DEFAULT } else { size })
}

/// Checks a caller's explanation, which is signed and later shown in terminals.
pub fn reason(text: &str) -> Result<&str, Invalid> {
    if text.trim().is_empty()
        || text.chars().count() > REASON_CHARS_MAX
        || text.contains(char::is_control)
    {
        let problem = format!("give 1 to {REASON_CHARS_MAX} characters on one line");
        return Err(Invalid::Text { field: "reason", problem });
    }
    Ok(text)
}

/// Reads a field that may be empty.
pub fn optional<T: FromStr<Err: std::fmt::Display>>(
    field: &'static str,
    text: &str,
) -> Result<Option<T>, Invalid> {
    (!text.is_empty()).then(|| parse(field, text)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: ContextFields = ContextFields::PLAIN;

    fn pair(key: &str, value: &str) -> ContextPair {
        ContextPair { key: key.to_owned(), value: value.to_owned() }
    }

    #[test]
    fn context_is_pairs_or_raw_bytes_and_not_both() {
        let pairs = [pair("a", "1")];
        assert!(context(PLAIN, &pairs, b"").is_ok());
        assert!(context(PLAIN, &[], b"raw").is_ok());
        assert_eq!(context(PLAIN, &[], b"").unwrap(), Context::NONE);
        let both = context(PLAIN, &pairs, b"raw").unwrap_err();
        assert!(matches!(both, CallError::Invalid(Invalid::Both { .. })));
    }

    #[test]
    fn context_with_a_repeated_or_empty_key_or_too_long_is_refused() {
        let twice = [pair("a", "1"), pair("a", "2")];
        let error = context(PLAIN, &twice, b"").unwrap_err().to_string();
        assert_eq!(error, "encryption_context: a key occurs twice in the encryption context");
        assert!(context(PLAIN, &[pair("", "1")], b"").is_err());
        let long = "x".repeat(Context::ENCODED_BYTES_MAX);
        let error = context(PLAIN, &[pair("a", &long)], b"").unwrap_err();
        assert!(matches!(error, CallError::OverLimit(OverLimit { max: 8192, .. })));
        assert!(matches!(context(PLAIN, &[], long.as_bytes()), Err(CallError::OverLimit(_))));
    }

    #[test]
    fn malformed_id_error_names_the_field_and_format() {
        let error = key("source_key_id", "kst-00").unwrap_err().to_string();
        let expected = "source_key_id: a key id is written `key-` and 32 lower-case hex digits, \
                        and an alias `alias/NAME`";
        assert_eq!(error, expected);
    }

    #[test]
    fn page_size_of_zero_takes_the_default() {
        assert_eq!(page_size(0).unwrap(), PAGE_SIZE_DEFAULT);
        assert_eq!(page_size(7).unwrap(), 7);
        assert!(matches!(page_size(1001), Err(CallError::OverLimit(_))));
    }
}
