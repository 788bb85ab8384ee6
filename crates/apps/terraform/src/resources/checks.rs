//! Checks of single strings. They accept only the spelling that the cluster returns.

use std::fmt::Display;
use std::str::FromStr;

use ipnet::IpNet;
use twinkeep_core::name::{Description, GROUP_PREFIX, Grantee};

const NAME_LEN_MAX: usize = 64;
const ID_DIGITS: usize = 32;

pub(super) fn require(holds: bool, remedy: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(remedy.to_owned()) }
}

pub(super) fn name(text: &str) -> Result<(), String> {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_');
    require(
        (1..=NAME_LEN_MAX).contains(&text.len()) && text.bytes().all(is_allowed),
        "give 1 to 64 characters from a to z, 0 to 9, `-`, `.` and `_`",
    )
}

/// Checks the name of a caller or of a group.
pub(super) fn grantee(text: &str) -> Result<(), String> {
    if text.starts_with(GROUP_PREFIX) { parses::<Grantee>(text) } else { name(text) }
}

/// Checks a text as the cluster does, which also trims some. An optional argument may be empty.
pub(super) fn parses<T>(text: &str) -> Result<(), String>
where
    T: FromStr,
    T::Err: Display,
{
    if text.is_empty() {
        return Ok(());
    }
    require(
        text.trim() == text,
        "remove the spaces and line breaks around it, as trimspace() does",
    )?;
    text.parse::<T>().map(drop).map_err(|error| error.to_string())
}

pub(super) fn description(text: &str) -> Result<(), String> {
    Description::parse(text).map(drop).map_err(|error| error.to_string())
}

fn is_id(text: &str, prefix: &str) -> bool {
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    text.strip_prefix(prefix).is_some_and(|hex| hex.len() == ID_DIGITS && hex.bytes().all(is_digit))
}

pub(super) fn instance_id(text: &str) -> Result<(), String> {
    require(
        is_id(text, "kst-"),
        "give an instance id; the data source twinkeep_instance finds it by name",
    )
}

pub(super) fn key_id(text: &str) -> Result<(), String> {
    require(is_id(text, "key-"), "give a key id; the data source twinkeep_key finds it by alias")
}

pub(super) fn cidr(text: &str) -> Result<(), String> {
    let range: IpNet = text.trim().parse().map_err(|_| "give a CIDR such as 10.80.0.0/16")?;
    require(range.trunc().to_string() == text, &format!("write {}", range.trunc()))
}

pub(super) fn time(text: &str) -> Result<(), String> {
    require(
        crate::model::time::parse(text).is_some_and(|unix_ms| unix_ms > 0),
        "give a time in UTC such as 2030-01-31T00:00:00Z, or with an offset such as +08:00",
    )
}
