//! Times as both APIs show them.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Writes a time in UTC, to the second; 0 becomes the empty string.
pub(super) fn time(unix_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1000).cast_signed()).ok();
    time.filter(|_| unix_ms != 0).and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}
