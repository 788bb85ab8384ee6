//! The circuit breaker and retry backoff of an endpoint.

use std::time::{Duration, Instant};

use twinkeep_core::id::InstanceId;

const FAILURES_IN_A_ROW_MAX: u32 = 5;
/// More than half of the calls in such a time may not fail, once there are enough to tell.
const WINDOW: Duration = Duration::from_secs(10);
const WINDOW_CALLS_MIN: u64 = 20;

const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Service after which earlier failures are forgotten.
const STEADY: Duration = Duration::from_secs(10);

/// Counts the calls of one endpoint.
pub struct Breaker {
    in_a_row: u32,
    window_began: Instant,
    calls: u64,
    failures: u64,
}

impl Breaker {
    /// Starts without failures.
    #[must_use]
    pub const fn closed(now: Instant) -> Self {
        Self { in_a_row: 0, window_began: now, calls: 0, failures: 0 }
    }

    /// Counts a call; tells whether it opens the breaker.
    pub fn opens(&mut self, failed: bool, now: Instant) -> bool {
        if now.duration_since(self.window_began) > WINDOW {
            *self = Self { in_a_row: self.in_a_row, ..Self::closed(now) };
        }
        self.in_a_row = if failed { self.in_a_row + 1 } else { 0 };
        self.calls += 1;
        self.failures += u64::from(failed);
        let mostly = self.calls >= WINDOW_CALLS_MIN && 2 * self.failures > self.calls;
        failed && (self.in_a_row >= FAILURES_IN_A_ROW_MAX || mostly)
    }
}

/// The pauses before an endpoint is tried again.
pub struct Backoff {
    pause: Duration,
    /// By how many 1024ths each is shortened.
    jitter: u32,
}

impl Backoff {
    /// The jitter comes from the instance's random id, and spreads instances that share an HSM.
    /// Nodes have none of their own: it would let them send a wrong password together.
    #[must_use]
    pub fn of(instance: InstanceId) -> Self {
        Self { pause: Duration::ZERO, jitter: instance.as_bytes()[0].into() }
    }

    /// Returns the pause after an endpoint has served so long: doubling, less up to a quarter.
    pub fn after(&mut self, served: Duration) -> Duration {
        self.pause =
            if served >= STEADY { PAUSE_MIN } else { (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX) };
        self.pause - self.pause * self.jitter / 1024
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the call, from 1, at which a pattern of failures (`x`) opens the breaker.
    fn opens_at(pattern: &str, apart: Duration) -> Option<u32> {
        let began = Instant::now();
        let mut breaker = Breaker::closed(began);
        let mut calls = (1..200).zip(pattern.chars().cycle());
        calls.find(|(n, call)| breaker.opens(*call == 'x', began + apart * *n)).map(|(n, _)| n)
    }

    #[test]
    fn five_failures_in_a_row_open_it_however_far_apart() {
        assert_eq!(opens_at("x", 2 * WINDOW), Some(5));
        assert_eq!(opens_at("xxxx.", 2 * WINDOW), None);
    }

    #[test]
    fn more_than_half_of_twenty_calls_open_it_and_half_do_not() {
        assert_eq!(opens_at("xx.", Duration::ZERO), Some(20));
        assert_eq!(opens_at(".x", Duration::ZERO), None);
    }

    #[test]
    fn pauses_double_until_an_agent_has_served_for_a_while() {
        let mut backoff = Backoff::of(InstanceId::from_bytes([0; 16]));
        let pauses =
            [0, 0, 9, 0, 0, 0, 0, 10].map(|s| backoff.after(Duration::from_secs(s)).as_secs());
        assert_eq!(pauses, [1, 2, 4, 8, 16, 30, 30, 1]);
    }

    #[test]
    fn nodes_of_one_instance_pause_alike_and_instances_differently() {
        let pause = |id| Backoff::of(InstanceId::from_bytes([id; 16])).after(STEADY).as_millis();
        assert_eq!([128, 128, 255].map(pause), [875, 875, 750]);
    }
}
