//! Remembers when a log index was reached, to tell how long a node has lacked an entry.

use std::collections::VecDeque;
use std::time::Duration;

/// How far back ages are exact. Longer than every limit that an age is compared with.
const HISTORY: Duration = Duration::from_secs(20);

/// Samples of a growing index. Times count from any fixed moment.
#[derive(Debug, Default)]
pub(crate) struct Timeline(VecDeque<Mark>);

#[derive(Clone, Copy, Debug)]
struct Mark {
    index: u64,
    at: Duration,
    bytes: u64,
}

impl Timeline {
    /// Records the current index, and a running total of the entries' sizes.
    pub(crate) fn record(&mut self, index: Option<u64>, bytes: u64, now: Duration) {
        let last = self.0.back().map(|mark| mark.index);
        if let Some(index) = index.filter(|index| Some(*index) > last) {
            self.0.push_back(Mark { index, at: now, bytes });
        }
        while self.0.get(1).is_some_and(|second| second.at + HISTORY <= now) {
            self.0.pop_front();
        }
    }

    /// Returns the age of the oldest entry after `held`, or zero if there is none.
    pub(crate) fn age_after(&self, held: Option<u64>, now: Duration) -> Duration {
        self.0.get(self.first_after(held)).map_or(Duration::ZERO, |mark| now - mark.at)
    }

    /// Returns the size of the entries after `held`, as far as they were recorded.
    pub(super) fn bytes_after(&self, held: Option<u64>) -> u64 {
        let from = self.0.get(self.first_after(held).saturating_sub(1));
        self.0.back().zip(from).map_or(0, |(last, from)| last.bytes - from.bytes)
    }

    /// Returns for how long the index has not grown.
    pub(super) fn unchanged_for(&self, now: Duration) -> Duration {
        now - self.0.back().map_or(Duration::ZERO, |mark| mark.at)
    }

    fn first_after(&self, held: Option<u64>) -> usize {
        self.0.partition_point(|mark| Some(mark.index) <= held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Ten entries of 100 bytes each second, starting with entry 10 at second 1.
    fn after(seconds: u32) -> Timeline {
        let mut timeline = Timeline::default();
        for second in 1..=seconds {
            let index = 10 * u64::from(second);
            timeline.record(Some(index), 100 * index, second * SECOND);
        }
        timeline
    }

    #[test]
    fn age_and_size_count_from_the_first_missing_entry() {
        let (timeline, now) = (after(3), 5 * SECOND);
        let ages = [None, Some(10), Some(19), Some(20), Some(30)];
        assert_eq!(ages.map(|held| timeline.age_after(held, now).as_secs()), [4, 3, 3, 2, 0]);
        assert_eq!(ages.map(|held| timeline.bytes_after(held)), [2_000, 2_000, 2_000, 1_000, 0]);
        assert_eq!(timeline.unchanged_for(now), 2 * SECOND);
    }

    #[test]
    fn old_samples_are_dropped_and_their_entries_stay_old() {
        let timeline = after(1_000);
        assert_eq!(timeline.0.len(), 21);
        assert_eq!(timeline.age_after(Some(5), 1_000 * SECOND), HISTORY);
    }
}
