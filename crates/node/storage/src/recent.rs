//! Recent sync latencies, for disk diagnostics. Available even if metrics are disabled.

use std::time::Duration;

use parking_lot::Mutex;

/// Number of syncs in the window.
const WINDOW_LEN: usize = 1024;

/// The latencies of the most recent syncs.
#[derive(Debug, Default)]
pub(crate) struct RecentSyncs {
    ring: Mutex<Ring>,
}

#[derive(Debug, Default)]
struct Ring {
    times: Vec<Duration>,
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
    pub(crate) fn record(&self, time: Duration) {
        let Ring { times, next } = &mut *self.ring.lock();
        if times.len() < WINDOW_LEN {
            times.push(time);
        } else {
            times[*next] = time;
            *next = (*next + 1) % WINDOW_LEN;
        }
    }

    pub(crate) fn summary(&self) -> Syncs {
        let mut times = self.ring.lock().times.clone();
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
        recent.summary()
    }

    #[test]
    fn p99_rounds_up_for_few_samples() {
        assert_eq!(summary_of([]), Syncs::default());
        assert_eq!(summary_of([7]), Syncs { count: 1, p99: Duration::from_millis(7) });
        assert_eq!(summary_of(1..=10).p99, Duration::from_millis(10));
        assert_eq!(summary_of(1..=100).p99, Duration::from_millis(99));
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
