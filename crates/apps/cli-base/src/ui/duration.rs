//! Parsers for durations in arguments, such as `30s`, `12h` or `90d`.
//!
//! New flags use [`parse`]. The other parsers are for flags that were released as a plain number,
//! and still accept one.

use std::ops::RangeInclusive;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);

/// Reads a duration with a unit.
pub fn parse(text: &str) -> Result<Duration, &'static str> {
    humantime::parse_duration(text.trim())
        .map_err(|_| "give a duration with a unit, such as 500ms, 30s, 15m, 12h or 90d")
}

/// Returns a parser for a whole number of milliseconds.
pub fn millis(range: RangeInclusive<u32>) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| count(text, Duration::from_millis(1), "milliseconds", &range)
}

/// Returns a parser for a whole number of seconds.
pub fn seconds<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: TryFrom<u128> + PartialOrd + Clone + std::fmt::Display,
{
    move |text| count(text, Duration::from_secs(1), "seconds", &range)
}

/// Returns a parser for a whole number of days.
pub fn days(range: RangeInclusive<u32>) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| count(text, DAY, "days", &range)
}

/// Reads a number of `unit`s. It never rounds, because `30m` may have been meant as months.
fn count<T>(text: &str, unit: Duration, units: &str, range: &RangeInclusive<T>) -> Result<T, String>
where
    T: TryFrom<u128> + PartialOrd + std::fmt::Display,
{
    let nanos = match text.trim().parse::<u64>() {
        Ok(number) => u128::from(number) * unit.as_nanos(),
        Err(_) => parse(text)?.as_nanos(),
    };
    if !nanos.is_multiple_of(unit.as_nanos()) {
        return Err(format!("must be a whole number of {units}"));
    }
    let count = T::try_from(nanos / unit.as_nanos()).ok().filter(|count| range.contains(count));
    count.ok_or_else(|| format!("must be {} to {} {units}", range.start(), range.end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_counts_the_released_unit() {
        for text in ["14", "14d", "2w", "336h", " 13d 24h "] {
            assert_eq!(days(7..=30)(text), Ok(14), "{text}");
        }
        assert_eq!(seconds(1..=600_u64)("1m30s"), Ok(90));
        assert_eq!(millis(10..=10_000)("2s"), Ok(2000));
        assert!(parse("30").is_err());
    }

    #[test]
    fn duration_is_neither_rounded_nor_truncated() {
        for text in ["", "-7", "6", "31d", "10m", "7d1s", "4294967303", "18446744073709551615"] {
            assert!(days(7..=30)(text).is_err(), "{text}");
        }
    }
}
