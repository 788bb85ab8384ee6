//! Parsers for durations in arguments, such as `30s`, `12h` or `90d`.

use std::ops::RangeInclusive;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);

/// Reads a duration with a unit. Only `0` needs none.
pub fn parse(text: &str) -> Result<Duration, &'static str> {
    humantime::parse_duration(text.trim())
        .map_err(|_| "give a duration with a unit, such as 500ms, 30s, 15m, 12h or 90d")
}

/// Returns a parser for a whole number of milliseconds.
pub fn millis(range: RangeInclusive<u32>) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| count(text, Duration::from_millis(1), "milliseconds", &range)
}

/// Returns a parser for a whole number of seconds. A plain number counts seconds.
pub fn seconds<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: TryFrom<u128> + PartialOrd + Clone + std::fmt::Display,
{
    let with_unit = seconds_with_unit(range);
    move |text| match text.trim().parse::<u64>() {
        Ok(number) => with_unit(&format!("{number}s")),
        Err(_) => with_unit(text),
    }
}

/// Returns a parser for a whole number of seconds that refuses a plain number.
pub fn seconds_with_unit<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone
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
    let nanos = parse(text)?.as_nanos();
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
    fn only_zero_and_seconds_need_no_unit() {
        for text in ["14d", "2w", "336h", " 13d 24h "] {
            assert_eq!(days(7..=30)(text), Ok(14), "{text}");
        }
        assert_eq!(seconds(1..=600_u64)("1m30s"), Ok(90));
        assert_eq!(millis(10..=10_000)("2s"), Ok(2000));
        assert_eq!(seconds(1..=600_u64)("90"), Ok(90));
        assert_eq!(seconds_with_unit(0..=600_u64)("0"), Ok(0));
        assert!(seconds_with_unit(0..=600_u64)("90").is_err());
        assert!(days(7..=30)("14").is_err() && millis(10..=100)("30").is_err());
    }

    #[test]
    fn duration_is_neither_rounded_nor_truncated() {
        for text in ["", "-7", "6d", "31d", "10m", "7d1s", "4294967303d", "18446744073709551615s"] {
            assert!(days(7..=30)(text).is_err(), "{text}");
        }
    }
}
