//! When a node scrubs its state and purges its log.
//!
//! All times are fractions of the deadline. The comments give them for the default of five minutes.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// A pause lasts this many times as long as the scrub before it, within its limits.
const PAUSE_FACTOR: u32 = 50;

/// Deletions up to a log index.
#[derive(Clone, Copy)]
struct Deletions {
    index: u64,
    /// When their entries are purged even if a node still lacks them.
    purge_at: Instant,
}

pub(super) struct Schedule {
    /// Deletions within this time share one scrub: 5 s.
    delay: Duration,
    /// Limits of the pause between two scrubs: 30 s and 2 minutes.
    pause: (Duration, Duration),
    /// How long the log is kept for a node that lacks a deletion's entry: 4 minutes.
    log_kept: Duration,
    /// A forced purge includes the deletions that are due within this time: 1 minute.
    purge_ahead: Duration,
    /// How much longer they wait for a node that is catching up: 55 minutes.
    hold_max: Duration,
    /// The deletions that are still in the log, oldest first and at least `delay` apart.
    pending: VecDeque<Deletions>,
    /// The last deletion that is no longer in any file.
    purged: u64,
    scrub_at: Option<Instant>,
    paused_until: Option<Instant>,
}

impl Schedule {
    pub(super) fn new(deadline: Duration) -> Self {
        Self {
            delay: deadline / 60,
            pause: (deadline / 10, deadline * 2 / 5),
            log_kept: deadline * 4 / 5,
            purge_ahead: deadline / 5,
            hold_max: deadline * 11,
            pending: VecDeque::new(),
            purged: 0,
            scrub_at: None,
            paused_until: None,
        }
    }

    /// Records the last deletion, unless it is known. It happened at most `age` ago.
    pub(super) fn note_deletion(&mut self, index: u64, age: Duration, now: Instant) {
        if index <= self.pending.back().map_or(self.purged, |last| last.index) {
            return;
        }
        let mut purge_at = now + self.log_kept.saturating_sub(age);
        while let Some(last) = self.pending.back().copied()
            && last.purge_at + self.delay > purge_at
        {
            purge_at = purge_at.min(last.purge_at);
            self.pending.pop_back();
        }
        self.pending.push_back(Deletions { index, purge_at });
        // One overdue element represents all, which bounds the queue while erasure is stuck.
        while self.pending.get(1).is_some_and(|second| second.purge_at <= now) {
            self.pending[1].purge_at = self.pending[0].purge_at;
            self.pending.pop_front();
        }
    }

    /// Tells whether to scrub now. Call it only while the state needs a scrub.
    pub(super) fn is_scrub_due(&mut self, now: Instant) -> bool {
        let earliest = (now + self.delay).max(self.paused_until.unwrap_or(now));
        *self.scrub_at.get_or_insert(earliest) <= now
    }

    /// Starts the pause after a scrub.
    pub(super) fn note_scrub(&mut self, took: Duration, now: Instant) {
        let pause = took.saturating_mul(PAUSE_FACTOR).clamp(self.pause.0, self.pause.1);
        (self.scrub_at, self.paused_until) = (None, Some(now + pause));
    }

    /// Tells whether a deletion is still in some file although any pause has ended since.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.pending.front().is_some_and(|first| first.purge_at <= now + self.purge_ahead)
    }

    /// Tells whether the purge may still wait for a node that is catching up.
    pub(super) fn may_hold(&self, now: Instant) -> bool {
        self.pending.front().is_none_or(|first| now < first.purge_at + self.hold_max)
    }

    /// Returns the index to purge the log up to now, if any. The state and the snapshots are free
    /// of deletions up to `scrubbed`, and all nodes have the entries up to `everywhere`.
    pub(super) fn purge_target(&self, scrubbed: u64, everywhere: u64, now: Instant) -> Option<u64> {
        let first = self.pending.front()?;
        let target = if everywhere >= scrubbed {
            scrubbed
        } else if first.purge_at <= now {
            let until = now + self.purge_ahead;
            self.pending.iter().rfind(|due| due.purge_at <= until)?.index.min(scrubbed)
        } else {
            return None;
        };
        (target > self.purged).then_some(target)
    }

    /// Records that the deletions up to `index` are in no file any more.
    pub(super) fn note_purge(&mut self, index: u64) {
        self.purged = index;
        self.pending.retain(|deletions| deletions.index > index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEADLINE: Duration = Duration::from_secs(300);

    /// What a node did in an hour in which entry `n` deletes something in second `n`.
    #[derive(Default)]
    struct Hour {
        scrubs: u32,
        purges: u32,
        /// For each deletion, the seconds until it was purged.
        waits: Vec<u64>,
    }

    fn hour(scrub_s: u64, is_node_absent: bool) -> Hour {
        let (mut schedule, start) = (Schedule::new(DEADLINE), Instant::now());
        let at = |second: u64| start + Duration::from_secs(second);
        let (mut hour, mut second, mut seen, mut scrubbed) = (Hour::default(), 0, 0, 0);
        while second < 3_600 {
            second += 1;
            schedule.note_deletion(second, Duration::from_secs(second - seen - 1), at(second));
            seen = second;
            if schedule.is_scrub_due(at(second)) {
                (scrubbed, second) = (second, second + scrub_s);
                schedule.note_scrub(Duration::from_secs(scrub_s), at(second));
                hour.scrubs += 1;
            }
            let everywhere = if is_node_absent { 0 } else { second };
            if let Some(index) = schedule.purge_target(scrubbed, everywhere, at(second)) {
                hour.waits.extend((schedule.purged + 1..=index).map(|entry| second - entry));
                schedule.note_purge(index);
                hour.purges += 1;
            }
        }
        hour
    }

    #[test]
    fn constant_deletions_are_paced_and_meet_the_deadline() {
        for (scrub_s, scrubs_max) in [(0, 120), (1, 72), (20, 26), (45, 22)] {
            for is_node_absent in [false, true] {
                let Hour { scrubs, purges, waits } = hour(scrub_s, is_node_absent);
                assert!(scrubs <= scrubs_max && purges <= 120, "{scrub_s} s: {scrubs}, {purges}");
                assert!(waits.len() >= 3_300, "{scrub_s} s: {} were purged", waits.len());
                assert!(waits.iter().all(|wait| *wait < 300), "{scrub_s} s");
            }
        }
    }

    #[test]
    fn absent_node_has_about_three_minutes_to_get_each_entry() {
        let shortest = hour(1, true).waits.into_iter().min().unwrap();
        assert!(shortest >= 175, "{shortest}");
    }

    #[test]
    fn old_deletion_is_purged_once_it_is_scrubbed() {
        let (mut schedule, now) = (Schedule::new(DEADLINE), Instant::now());
        schedule.note_deletion(7, DEADLINE, now);
        assert_eq!(schedule.purge_target(0, 0, now), None);
        assert_eq!(schedule.purge_target(7, 0, now), Some(7));
    }

    #[test]
    fn later_deletions_do_not_extend_a_hold_beyond_an_hour() {
        let (mut schedule, start) = (Schedule::new(DEADLINE), Instant::now());
        let ended = (1..10_000).find(|second| {
            let now = start + Duration::from_secs(*second);
            schedule.note_deletion(*second, Duration::ZERO, now);
            !schedule.may_hold(now)
        });
        assert_eq!(ended, Some(1 + 59 * 60));
    }

    #[test]
    fn queue_is_bounded_while_erasure_is_stuck() {
        let (mut schedule, start) = (Schedule::new(DEADLINE), Instant::now());
        for second in 1..10_000 {
            schedule.note_deletion(second, Duration::ZERO, start + Duration::from_secs(second));
        }
        assert!(schedule.pending.len() <= 50, "{}", schedule.pending.len());
    }
}
