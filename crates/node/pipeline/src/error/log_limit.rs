//! A rate limit for warnings. A partitioned node refuses every call, tens of thousands a second. A
//! log line for each would hide the line that gives the cause, and fill the disk. Metrics count
//! every refusal.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Warnings in one [`PERIOD`].
const WARNINGS_MAX: u64 = 10;
const PERIOD: Duration = Duration::from_secs(1);

/// Counts the warnings of the current period.
pub(crate) struct LogLimit(Mutex<Option<Period>>);

struct Period {
    began: Instant,
    requested: u64,
}

impl LogLimit {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns `None` if a warning must be suppressed, or else the number suppressed since the last
    /// one.
    pub(crate) fn admit(&self, now: Instant) -> Option<u64> {
        let mut current = self.0.lock();
        let over = current.take_if(|period| now.duration_since(period.began) >= PERIOD);
        let left_out = over.map_or(0, |period| period.requested.saturating_sub(WARNINGS_MAX));
        let period = current.get_or_insert(Period { began: now, requested: 0 });
        period.requested += 1;
        (period.requested <= WARNINGS_MAX).then_some(left_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_rate_limited_and_the_next_warning_counts_the_suppressed() {
        let (limit, now) = (LogLimit::new(), Instant::now());
        let granted: Vec<_> = (0..1_000).filter_map(|_| limit.admit(now)).collect();
        assert_eq!(granted, [0; 10]);
        assert_eq!(limit.admit(now + PERIOD / 2), None);
        assert_eq!(limit.admit(now + PERIOD), Some(991));
        assert_eq!(limit.admit(now + PERIOD), Some(0));
    }
}
