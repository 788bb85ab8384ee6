//! Recent sync latencies, for disk diagnostics. Available even if metrics are disabled.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Number of syncs in the window.
const WINDOW_LEN: usize = 1024;
/// Older syncs are ignored, so that a fault of an idle node's disk is not reported long after it.
const AGE_MAX: Duration = Duration::from_secs(120);

/// The latencies of the most recent syncs.
#[derive(Debug, Default)]
pub(crate) struct RecentSyncs {
    ring: Mutex<Ring>,
}

#[derive(Debug, Default)]
struct Ring {
    /// When each sync ended, and how long it took.
    times: Vec<(Instant, Duration)>,
    /// The slot to overwrite next, once the ring is full.
    next: usize,
}

/// Latency statistics of a log's recent syncs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Syncs {
    /// The number of samples; at most 1024.
    pub count: usize,
    /// The 99th percentile; zero without samples.
    pub p99: Duration,
}

impl RecentSyncs {
    pub(crate) fn record(&self, took: Duration) {
        let time = (Instant::now(), took);
        let Ring { times, next } = &mut *self.ring.lock();
        if times.len() < WINDOW_LEN {
            times.push(time);
        } else {
            times[*next] = time;
            *next = (*next + 1) % WINDOW_LEN;
        }
    }

    pub(crate) fn summary(&self, now: Instant) -> Syncs {
        let all = self.ring.lock().times.clone();
        let recent = all.into_iter().filter(|(ended, _)| now.duration_since(*ended) <= AGE_MAX);
        let mut times: Vec<_> = recent.map(|(_, took)| took).collect();
        times.sort_unstable();
        let count = times.len();
        // Rounded up, so that with few samples the p99 is the slowest.
        let index = (count * 99).div_ceil(100).max(1) - 1;
        Syncs { count, p99: times.get(index).copied().unwrap_or_default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary_of(millis: impl IntoIterator<Item = u64>) -> Syncs {
        let recent = RecentSyncs::default();
        millis.into_iter().for_each(|ms| recent.record(Duration::from_millis(ms)));
        recent.summary(Instant::now())
    }

    #[test]
    fn p99_rounds_up_for_few_samples() {
        assert_eq!(summary_of([]), Syncs::default());
        assert_eq!(summary_of([7]), Syncs { count: 1, p99: Duration::from_millis(7) });
        assert_eq!(summary_of(1..=10).p99, Duration::from_millis(10));
        assert_eq!(summary_of(1..=100).p99, Duration::from_millis(99));
    }

    #[test]
    fn samples_expire_without_new_ones() {
        let recent = RecentSyncs::default();
        recent.record(Duration::from_secs(2));
        assert_eq!(recent.summary(Instant::now() + 2 * AGE_MAX), Syncs::default());
    }

    #[test]
    fn old_samples_leave_the_window() {
        let slow_first = (0..100).map(|_| 500).chain((0..WINDOW_LEN as u64).map(|_| 1));
        assert_eq!(
            summary_of(slow_first),
            Syncs { count: WINDOW_LEN, p99: Duration::from_millis(1) }
        );
    }
}
