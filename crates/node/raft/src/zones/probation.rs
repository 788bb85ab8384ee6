//! Decides when a zone, or a leader that resigned, may return. Each relapse makes the wait longer,
//! so that a steady fault does not cause flapping (ADR 107).

use std::time::Duration;

use tokio::time::Instant;

/// How long a zone must keep up after its first, second, … failure, in seconds.
const ZONE_WAITS: &[u64] = &[0, 8, 32, 128, 512, 600];
/// The same for a node that resigned. Its waits cost no durability.
const LEADER_WAITS: &[u64] = &[10, 300, 600];
/// Once failures have gone on for this long, returns are [`RETURNS_APART`].
const PERSISTENT_AFTER: Duration = Duration::from_secs(120);
const RETURNS_APART: Duration = Duration::from_secs(300);
/// A failure this long after the last return is no relapse.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// A history of failures and returns. `P` is a value whose change clears the history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probation<P> {
    waits: &'static [u64],
    pardon: Option<P>,
    is_out: bool,
    history: Option<History>,
}

#[derive(Clone, Copy, Debug)]
struct History {
    began: Instant,
    relapses: usize,
    returned_at: Option<Instant>,
}

impl<P: PartialEq> Probation<P> {
    pub(crate) fn of_zone() -> Self {
        Self { waits: ZONE_WAITS, pardon: None, is_out: false, history: None }
    }

    pub(crate) fn of_leader() -> Self {
        Self { waits: LEADER_WAITS, ..Self::of_zone() }
    }

    /// Clears the history if `pardon` has changed since the last call.
    pub(crate) fn pardon_on_change(&mut self, pardon: P) {
        if self.pardon.as_ref() != Some(&pardon) {
            (self.pardon, self.history) = (Some(pardon), None);
        }
    }

    /// Records a failure, unless there was no return since the last one.
    pub(crate) fn failed(&mut self, now: Instant) {
        if std::mem::replace(&mut self.is_out, true) {
            return;
        }
        let is_recent = |past: &History| past.returned_at.is_some_and(|at| now - at < FORGET_AFTER);
        self.history = Some(match self.history.filter(is_recent) {
            Some(past) => History { relapses: past.relapses + 1, ..past },
            None => History { began: now, relapses: 0, returned_at: None },
        });
    }

    /// Records a return. With `is_complete` false, later calls move its time.
    pub(crate) fn returned(&mut self, is_complete: bool, now: Instant) {
        let is_new = std::mem::take(&mut self.is_out);
        if let Some(history) = self.history.as_mut().filter(|_| is_new || !is_complete) {
            history.returned_at = Some(now);
        }
    }

    /// Returns whether a return is allowed, after keeping up for `well_for`.
    pub(crate) fn is_over(&self, well_for: Duration, now: Instant) -> bool {
        self.history.is_none_or(|History { began, relapses, returned_at }| {
            let wait = Duration::from_secs(self.waits[relapses.min(self.waits.len() - 1)]);
            let is_too_soon = |at| at - began >= PERSISTENT_AFTER && now - at < RETURNS_APART;
            well_for >= wait && !returned_at.is_some_and(is_too_soon)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Fails after each of `healthy_s`, and returns the seconds until each return.
    fn waits(mut probation: Probation<()>, healthy_s: &[u32]) -> Vec<u32> {
        let mut now = Instant::now();
        let episode = |healthy: &u32| {
            now += *healthy * SECOND;
            probation.failed(now);
            let wait = (0..).find(|s| probation.is_over(*s * SECOND, now + *s * SECOND)).unwrap();
            now += wait * SECOND;
            probation.returned(true, now);
            wait
        };
        healthy_s.iter().map(episode).collect()
    }

    #[test]
    fn each_relapse_waits_longer_until_a_return_lasts() {
        let healthy = [0, 1, 1, 1, 1, 1, 599, 600];
        assert_eq!(waits(Probation::of_zone(), &healthy), [0, 8, 32, 128, 512, 600, 600, 0]);
        assert_eq!(waits(Probation::of_leader(), &[0, 1, 1, 1, 600]), [10, 300, 600, 600, 10]);
    }

    #[test]
    fn returns_are_five_minutes_apart_once_failures_persist() {
        assert_eq!(waits(Probation::of_zone(), &[0, 180, 20]), [0, 8, 280]);
    }

    #[test]
    fn pardon_ends_the_wait() {
        let (mut probation, now) = (Probation::of_leader(), Instant::now());
        probation.pardon_on_change(1);
        probation.failed(now);
        probation.pardon_on_change(1);
        assert!(!probation.is_over(SECOND, now));
        probation.pardon_on_change(2);
        probation.failed(now);
        assert!(probation.is_over(Duration::ZERO, now), "it is still the same failure");
    }
}
