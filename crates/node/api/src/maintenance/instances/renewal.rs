//! Extends an instance's end date.

use time::{Date, Month, OffsetDateTime};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::instance::{InstanceRefusal, Terms};

/// The end of the year 9999.
pub(crate) const LATEST_MS: UnixMs = 253_402_300_799_000;

/// Extends the end date, from now if it has passed.
pub fn renewed(terms: Terms, months: u32, now_ms: UnixMs) -> Result<Terms, InstanceRefusal> {
    let from_ms = terms.expires_ms.ok_or(InstanceRefusal::NoEndDate)?.max(now_ms);
    Ok(Terms { expires_ms: Some(add_months(from_ms, months).unwrap_or(LATEST_MS)), ..terms })
}

/// Adds calendar months in UTC. A day that the month lacks becomes its last.
fn add_months(at_ms: UnixMs, months: u32) -> Option<UnixMs> {
    let at = OffsetDateTime::from_unix_timestamp(i64::try_from(at_ms / 1000).ok()?).ok()?;
    let count =
        at.year() * 12 + i32::from(u8::from(at.month())) - 1 + i32::try_from(months).ok()?;
    let (year, month) = (count / 12, Month::January.nth_next((count % 12) as u8));
    let date = Date::from_calendar_date(year, month, at.day().min(month.length(year))).ok()?;
    Some(u64::try_from(at.replace_date(date).unix_timestamp()).ok()? * 1000 + at_ms % 1000)
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn renewal_counts_calendar_months_from_the_later_of_end_date_and_now() {
        let ms = |at: OffsetDateTime| at.unix_timestamp() as u64 * 1000;
        let now = datetime!(2027-10-15 08:00 UTC);
        for (end, months, expected) in [
            (datetime!(2027-12-31 23:00 UTC), 2, datetime!(2028-02-29 23:00 UTC)),
            (datetime!(2027-11-30 00:00 UTC), 1, datetime!(2027-12-30 00:00 UTC)),
            (datetime!(2020-01-01 00:00 UTC), 12, datetime!(2028-10-15 08:00 UTC)),
            (datetime!(9999-06-01 00:00 UTC), 120, datetime!(9999-12-31 23:59:59 UTC)),
        ] {
            let terms = Terms { expires_ms: Some(ms(end)), ..Terms::default() };
            assert_eq!(
                renewed(terms, months, ms(now)).unwrap().expires_ms,
                Some(ms(expected)),
                "{end}"
            );
        }
        assert_eq!(renewed(Terms::default(), 1, ms(now)), Err(InstanceRefusal::NoEndDate));
    }
}
