//! Times: RFC 3339 in Terraform, and milliseconds since 1970 in the API, where 0 means none.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The end of the year 9999.
const UNIX_MS_MAX: u64 = 253_402_300_799_999;

#[expect(clippy::disallowed_methods, reason = "the provider's tests use real clusters")]
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(UNIX_MS_MAX)
}

pub(crate) fn format(unix_ms: u64) -> Option<String> {
    let time = UNIX_EPOCH + Duration::from_millis(unix_ms.min(UNIX_MS_MAX));
    let text = humantime::format_rfc3339_millis(time).to_string();
    (unix_ms != 0).then(|| text.replace(".000Z", "Z"))
}

/// Parses a time with `Z` or an offset.
pub(crate) fn parse(text: &str) -> Option<u64> {
    twinkeep_core::clock::parse_time(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_needs_a_zone_and_its_offset_is_applied() {
        assert_eq!(parse("2030-01-30T16:00:00Z"), Some(1_896_019_200_000));
        assert_eq!(parse("2030-01-31T00:00:00+08:00"), Some(1_896_019_200_000));
        assert_eq!(parse("2030-01-31T00:00:00"), None);
    }
}
