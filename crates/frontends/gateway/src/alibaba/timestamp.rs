//! Times as both APIs show them.

use twinkeep_core::clock::Utc;

/// Writes a time in UTC, to the second; 0 becomes the empty string.
pub(super) fn time(unix_ms: u64) -> String {
    if unix_ms == 0 { String::new() } else { Utc::from_seconds(unix_ms / 1000).to_string() }
}
