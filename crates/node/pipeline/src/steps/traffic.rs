//! The last ten minutes of key use on this node, for charts that need no Prometheus.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use twinkeep_proto::v1;

const INTERVAL_S: u64 = 10;
/// Sixty complete intervals and the current one.
const SLOTS: u64 = 61;
/// Powers of two of a microsecond, up to 16 s.
const BUCKETS: usize = 25;

/// A ring of latency histograms. Times are those of the node's steady clock.
pub(super) struct Traffic {
    slots: Vec<Slot>,
    resetting: Mutex<()>,
}

#[derive(Default)]
struct Slot {
    interval: AtomicU64,
    failed: AtomicU32,
    latency: [AtomicU32; BUCKETS],
}

impl Default for Traffic {
    fn default() -> Self {
        Self { slots: (0..SLOTS).map(|_| Slot::default()).collect(), resetting: Mutex::default() }
    }
}

impl Traffic {
    pub(super) fn record(&self, now: Duration, latency: Duration, has_failed: bool, calls: u32) {
        let interval = now.as_secs() / INTERVAL_S;
        let slot = &self.slots[(interval % SLOTS) as usize];
        if slot.interval.load(Acquire) < interval {
            let _alone = self.resetting.lock();
            if slot.interval.load(Acquire) < interval {
                slot.latency.iter().chain([&slot.failed]).for_each(|count| count.store(0, Relaxed));
                slot.interval.store(interval, Release);
            }
        }
        let bits = (u128::BITS - latency.as_micros().leading_zeros()) as usize;
        slot.latency[bits.min(BUCKETS - 1)].fetch_add(calls, Relaxed);
        if has_failed {
            slot.failed.fetch_add(calls, Relaxed);
        }
    }

    /// Returns the complete intervals, newest first.
    pub(super) fn recent(&self, now: Duration) -> Vec<v1::TrafficInterval> {
        let read = |interval| match &self.slots[(interval % SLOTS) as usize] {
            slot if slot.interval.load(Acquire) == interval => v1::TrafficInterval {
                latency_counts: slot.latency.iter().map(|count| count.load(Relaxed)).collect(),
                failed: slot.failed.load(Relaxed),
            },
            _ => v1::TrafficInterval::default(),
        };
        (0..now.as_secs() / INTERVAL_S).rev().take(SLOTS as usize - 1).map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted_in_their_interval_and_forgotten_after_ten_minutes() {
        let (traffic, at) = (Traffic::default(), Duration::from_secs);
        traffic.record(at(15), Duration::from_micros(100), false, 1);
        traffic.record(at(19), Duration::MAX, true, 1);
        let seen = &traffic.recent(at(30))[1];
        assert_eq!((seen.latency_counts[7], seen.latency_counts[24], seen.failed), (1, 1, 1));
        assert_eq!(&traffic.recent(at(619))[59], seen);
        assert!(traffic.recent(at(630)).iter().all(|one| one.latency_counts.is_empty()));
        traffic.record(at(625), Duration::ZERO, false, 1);
        let reused = &traffic.recent(at(630))[0];
        assert_eq!((reused.latency_counts.iter().sum::<u32>(), reused.failed), (1, 0));
    }
}
