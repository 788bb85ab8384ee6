//! The deadline of a call: the caller's timeout, within the server's limits.

use std::time::{Duration, Instant};

use crate::limits::{DEADLINE_DEFAULT, DEADLINE_MAX};

/// Most of a call's time that is reserved for its response to travel.
const RESPONSE_TIME_MAX: Duration = Duration::from_millis(100);

/// Returns when work on a call must end so that its caller gets the response in time. A tenth of
/// the timeout is reserved for that.
pub(super) fn of(timeout: Option<Duration>, waited: Duration) -> Instant {
    let time = timeout.unwrap_or(DEADLINE_DEFAULT).min(DEADLINE_MAX);
    Instant::now() + for_work(time).saturating_sub(waited)
}

fn for_work(time: Duration) -> Duration {
    time - (time / 10).min(RESPONSE_TIME_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_caller_gets_more_than_the_longest_time() {
        assert!(of(Some(Duration::MAX), Duration::ZERO) <= Instant::now() + DEADLINE_MAX);
    }

    #[test]
    fn response_has_time_to_travel() {
        let ms = Duration::from_millis;
        assert_eq!(for_work(ms(50)), ms(45));
        assert_eq!(for_work(ms(15_000)), ms(14_900));
    }

    #[test]
    fn queue_time_counts_against_the_deadline() {
        let timeout = Some(Duration::from_millis(100));
        assert!(of(timeout, Duration::from_millis(200)) <= Instant::now());
        assert!(of(timeout, Duration::ZERO) > Instant::now());
    }
}
