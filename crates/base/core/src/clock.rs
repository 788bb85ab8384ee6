//! Time: the clocks of a node, the replicated clock, and times as text.

use std::fmt;
use std::time::Duration;

use jiff::civil::date;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::state::{Fault, Read, Table};

/// Milliseconds since the Unix epoch, UTC, without leap seconds.
pub type UnixMs = u64;

/// The clocks of a node. Code that needs the time takes this trait, so that tests can control it.
pub trait Clock: Send + Sync {
    /// Returns the wall clock. It may jump; nothing that must hold rests on it alone.
    fn unix_ms(&self) -> UnixMs;

    /// Returns the time since some fixed moment; it never goes back and counts suspended time.
    fn elapsed(&self) -> Duration;
}

/// Clocks within this distance agree. A leader advances the replicated clock only if its own clock
/// agrees with enough others.
pub const SKEW_MAX_MS: u64 = 5_000;

/// One day in milliseconds.
pub const DAY_MS: u64 = 86_400_000;

/// Returns the replicated clock: zero until the cluster is initialized.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn now_ms(state: &(impl Read + ?Sized)) -> Result<UnixMs, Fault> {
    let Some(row) = state.get(Table::Cluster, CLOCK_ROW)? else { return Ok(0) };
    let bytes = row.try_into().map_err(|_| Fault::new("the replicated clock is not 8 bytes"))?;
    Ok(u64::from_be_bytes(bytes))
}

/// The row that holds the replicated clock.
pub const CLOCK_ROW: &[u8] = b"clock";

/// Displays a time as RFC 3339 in UTC, such as `2030-01-31T09:00:00Z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Utc(pub UnixMs);

impl Utc {
    /// Takes seconds since the Unix epoch, as certificates count.
    #[must_use]
    pub fn from_seconds(seconds: u64) -> Self {
        Self(seconds.saturating_mul(1000))
    }
}

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&rfc3339(i128::from(self.0) * 1_000_000))
    }
}

/// As [`Utc`], for nanoseconds since the Unix epoch.
#[must_use]
pub fn rfc3339(unix_ns: impl Into<i128>) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(unix_ns.into());
    let text = time.ok().and_then(|time| time.format(&Rfc3339).ok());
    text.unwrap_or_else(|| "after the year 9999".to_owned())
}

/// Parses a time with a zone, from 1970 on. Digits beyond milliseconds are dropped.
///
/// Besides RFC 3339, it accepts ISO 8601's shorter forms, a space before the time, and the zone
/// ` UTC`, as the console shows it.
#[must_use]
pub fn parse_time(text: &str) -> Option<UnixMs> {
    parse(text, None)
}

/// As [`parse_time`], but a time without a zone is UTC, and a date is its midnight in UTC.
#[must_use]
pub fn parse_time_or_utc(text: &str) -> Option<UnixMs> {
    parse(text, Some(Offset::UTC))
}

fn parse(text: &str, default_zone: Option<Offset>) -> Option<UnixMs> {
    let text = text.trim().replace(" UTC", "Z");
    let pieces = Pieces::parse(&text).ok().filter(|all| all.time_zone_annotation().is_none())?;
    let offset = pieces.to_numeric_offset().or(default_zone)?;
    // Not through a `Timestamp`, whose range ends before 9999-12-31.
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let since = local.duration_since(date(1970, 1, 1).into()) - offset.duration_since(Offset::UTC);
    UnixMs::try_from(since.as_nanos().div_euclid(1_000_000)).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// `date -u -d 2030-01-30T16:00:00Z +%s000`
    const EXAMPLE_MS: UnixMs = 1_896_019_200_000;

    #[test]
    fn spellings_of_one_time_are_equal() {
        for text in [
            "2030-01-30T16:00:00Z",
            " 2030-01-30t16:00:00.0009z\r\n",
            "2030-01-30 16:00:00 UTC",
            "2030-01-31T00:00:00.000+08:00",
            "2030-01-31 00:00:00+0800",
            "2030-01-31T00:00+08",
            "2030-01-30T12:30:00-03:30",
        ] {
            assert_eq!(parse_time(text), Some(EXAMPLE_MS), "{text}");
            assert_eq!(parse_time_or_utc(text), Some(EXAMPLE_MS), "{text}");
        }
    }

    #[test]
    fn zone_may_be_omitted_only_where_utc_is_the_default() {
        let midnight = EXAMPLE_MS + DAY_MS / 3;
        for text in ["2030-01-31", "2030-01-31T00:00", "2030-01-31 00:00:00"] {
            assert_eq!((parse_time(text), parse_time_or_utc(text)), (None, Some(midnight)));
        }
    }

    #[test]
    fn last_day_is_accepted() {
        assert_eq!(parse_time("9999-12-31T23:59:59.999Z"), Some(253_402_300_799_999));
    }

    #[test]
    fn impossible_and_ambiguous_times_are_refused() {
        for text in [
            "",
            "2030-02-30",
            "01/02/2030",
            "2030-01-31T09:00[Asia/Shanghai]",
            "1896019200",
            "2030-01-31+08:00",
            "2030-01-31 09:00 PM",
            "2030-01-31 09:00:00 CST",
            "2030-01-31 09:00:00 UTC+8",
            "2030-01-31T09:00:00+8",
            "1969-12-31T23:59:59.9999Z",
        ] {
            assert_eq!(parse_time_or_utc(text), None, "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn offset_is_subtracted_from_a_displayed_time(
            unix_ms in DAY_MS..253_402_300_799_999,
            hours in 0..15_u64,
            minutes in 0..60_u64,
        ) {
            let text = Utc(unix_ms).to_string();
            prop_assert_eq!(parse_time(&text), Some(unix_ms));
            let offset_ms = (hours * 60 + minutes) * 60_000;
            let with = |sign: char| text.replace('Z', &format!("{sign}{hours:02}:{minutes:02}"));
            prop_assert_eq!(parse_time(&with('+')), Some(unix_ms - offset_ms));
            prop_assert_eq!(parse_time(&with('-')), Some(unix_ms + offset_ms));
        }

        #[test]
        fn default_zone_changes_no_time_that_has_one(
            text in "2030-01-3[0-9é][T é]?(09:00)?[-+:.0-9Zé ]{0,7}",
        ) {
            prop_assert!(parse_time(&text).is_none_or(|ms| parse_time_or_utc(&text) == Some(ms)));
        }
    }
}
