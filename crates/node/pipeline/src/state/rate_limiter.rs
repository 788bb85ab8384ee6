//! The token buckets of the rate limits for control calls, on this node.
//!
//! A bucket is stored as the time at which it is full again (the generic cell rate algorithm). A
//! full bucket needs no entry, so a table holds only the callers or instances that are busy now.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use metrics::{Counter, counter};
use parking_lot::Mutex;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;

use crate::error::CallError;
use crate::limits::{RATE_BUCKETS_MAX, RATE_BURST, RATE_LIMITED_RETRY_MIN, SCAN_DELAY_MAX};
use crate::metrics::RATE_LIMITED_TOTAL;

const SECOND: Duration = Duration::from_secs(1);

/// One table of buckets for each limit.
pub(crate) struct RateLimiter {
    pub instance_writes: Buckets<InstanceId>,
    /// Apart from the instance's other writes, so that neither kind blocks the other.
    pub login_writes: Buckets<InstanceId>,
    pub instance_reads: Buckets<InstanceId>,
    pub caller_writes: Buckets<CallerName>,
    pub caller_reads: Buckets<CallerName>,
}

impl Default for RateLimiter {
    fn default() -> Self {
        Self {
            instance_writes: Buckets::new("instance-writes"),
            login_writes: Buckets::new("instance-writes"),
            instance_reads: Buckets::new("instance-reads"),
            caller_writes: Buckets::new("caller-writes"),
            caller_reads: Buckets::new("caller-reads"),
        }
    }
}

/// The buckets of one limit.
pub(crate) struct Buckets<K> {
    /// The limit's flag in the CLI, and its label in the metrics.
    limit: &'static str,
    table: Mutex<Table<K>>,
    refused: Counter,
}

struct Table<K> {
    full_at: HashMap<K, Duration>,
    /// When to drop the full buckets next.
    sweep_at: Duration,
}

impl<K> Default for Table<K> {
    fn default() -> Self {
        Self { full_at: HashMap::new(), sweep_at: Duration::ZERO }
    }
}

/// Buckets for work whose cost is known only afterwards. They delay further work, and refuse none.
pub(crate) struct Usage<K>(Mutex<Table<K>>);

impl<K> Default for Usage<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash + Clone> Usage<K> {
    /// Counts work that is worth a number of calls against a rate of `per_s`, which is 0 for no
    /// limit. The debt is capped, so that the page after a very costly one is not delayed for long.
    pub(crate) fn charge(&self, key: &K, calls: f64, per_s: u32, now: Duration) {
        let Ok(cost) = Duration::try_from_secs_f64(calls / f64::from(per_s)) else { return };
        let mut table = self.0.lock();
        if table.take(key, cost.min(RATE_BURST + SCAN_DELAY_MAX), now).is_err()
            && let Some(full_at) = table.full_at.get_mut(key)
        {
            *full_at = ((*full_at).max(now) + cost).min(now + RATE_BURST + SCAN_DELAY_MAX);
        }
    }

    /// Returns the time until a bucket is no longer in debt.
    pub(crate) fn delay(&self, key: &K, per_s: u32, now: Duration) -> Duration {
        let full_at = self.0.lock().full_at.get(key).copied().filter(|_| per_s != 0);
        full_at.map_or(Duration::ZERO, |full_at| full_at.saturating_sub(now + RATE_BURST))
    }
}

impl<K: Eq + Hash + Clone> Buckets<K> {
    fn new(limit: &'static str) -> Self {
        let table = Mutex::default();
        Self { limit, table, refused: counter!(RATE_LIMITED_TOTAL, "limit" => limit) }
    }

    /// Counts a call against a rate of `per_s`, which is 0 for no limit. `now` is monotonic. A
    /// refused call is not counted.
    pub(crate) fn take(&self, key: &K, per_s: u32, now: Duration) -> Result<(), CallError> {
        let Some(cost) = SECOND.checked_div(per_s) else { return Ok(()) };
        self.table.lock().take(key, cost, now).map_err(|wait| {
            self.refused.increment(1);
            let retry_after = wait.max(RATE_LIMITED_RETRY_MIN);
            CallError::RateLimited { limit: self.limit, per_s, retry_after }
        })
    }
}

impl<K: Eq + Hash + Clone> Table<K> {
    /// Takes `cost` from a bucket, or returns the time until the bucket has that much.
    fn take(&mut self, key: &K, cost: Duration, now: Duration) -> Result<(), Duration> {
        if now >= self.sweep_at {
            self.full_at.retain(|_, full_at| *full_at > now);
            self.sweep_at = now + SECOND;
        }
        if let Some(full_at) = self.full_at.get_mut(key) {
            let used = full_at.saturating_sub(now) + cost;
            if used > RATE_BURST {
                return Err(used - RATE_BURST);
            }
            *full_at = now + used;
        } else if self.full_at.len() < RATE_BUCKETS_MAX {
            // A full table admits the call uncounted. Refusing it would let a tenant with many
            // caller names lock out the others.
            self.full_at.insert(key.clone(), now + cost);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many calls are admitted at one moment.
    fn admitted(buckets: &Buckets<usize>, key: usize, per_s: u32, now: Duration) -> usize {
        (0..100_000).take_while(|_| buckets.take(&key, per_s, now).is_ok()).count()
    }

    #[test]
    fn burst_is_followed_by_the_rate_and_idle_time_adds_no_more_than_a_burst() {
        let buckets = Buckets::new("test");
        assert_eq!(admitted(&buckets, 0, 100, Duration::ZERO), 3000);
        assert_eq!(admitted(&buckets, 1, 100, Duration::ZERO), 3000, "another bucket");
        for second in 1..=3 {
            assert_eq!(admitted(&buckets, 0, 100, second * SECOND), 100);
        }
        assert_eq!(admitted(&buckets, 0, 100, 3600 * SECOND), 3000);
    }

    #[test]
    fn retry_after_the_delay_is_admitted() {
        for (per_s, delay) in [(1, SECOND), (1000, RATE_LIMITED_RETRY_MIN)] {
            let buckets = Buckets::new("test");
            admitted(&buckets, 0, per_s, Duration::ZERO);
            let refused = buckets.take(&0, per_s, Duration::ZERO);
            assert!(
                matches!(
                    refused,
                    Err(CallError::RateLimited { retry_after, .. }) if retry_after == delay
                ),
                "{refused:?}"
            );
            assert!(buckets.take(&0, per_s, delay).is_ok());
        }
    }

    #[test]
    fn changed_rate_applies_to_an_empty_bucket() {
        let buckets = Buckets::new("test");
        assert_eq!(admitted(&buckets, 0, 1, Duration::ZERO), 30);
        assert_eq!(admitted(&buckets, 0, 500, SECOND), 500);
        assert!(buckets.take(&0, 0, SECOND).is_ok(), "no limit");
        assert!(buckets.take(&0, u32::MAX, SECOND).is_ok());
    }

    #[test]
    fn work_beyond_the_burst_delays_further_work_for_a_limited_time() {
        let (usage, now) = (Usage::default(), Duration::ZERO);
        usage.charge(&0, 3000.0, 100, now);
        assert_eq!(usage.delay(&0, 100, now), Duration::ZERO);
        usage.charge(&0, 50.0, 100, now);
        assert_eq!(usage.delay(&0, 100, now), SECOND / 2);
        assert_eq!(usage.delay(&0, 100, SECOND), Duration::ZERO);
        assert_eq!(usage.delay(&0, 0, now), Duration::ZERO, "the limit was turned off");
        for key in [0, 1] {
            usage.charge(&key, 1e9, 100, now);
            assert_eq!(usage.delay(&key, 100, now), SCAN_DELAY_MAX);
        }
        usage.charge(&2, 1e9, 0, now);
        assert_eq!(usage.delay(&2, 100, now), Duration::ZERO, "no limit");
    }

    #[test]
    fn table_is_bounded_and_keeps_the_buckets_in_use() {
        let buckets = Buckets::new("test");
        let len = || buckets.table.lock().full_at.len();
        admitted(&buckets, 0, 10, Duration::ZERO);
        assert!(
            (1..RATE_BUCKETS_MAX + 100).all(|key| buckets.take(&key, 10, Duration::ZERO).is_ok())
        );
        assert_eq!(len(), RATE_BUCKETS_MAX);
        assert_eq!(admitted(&buckets, 0, 10, SECOND), 10);
        assert_eq!(len(), 1);
    }
}
