//! The deadline of a call: the caller's timeout, within the server's limits.

use std::time::{Duration, Instant};

use crate::limits::{DEADLINE_DEFAULT, DEADLINE_MAX};

/// Most of a call's time that is reserved for its response to travel.
const RESPONSE_TIME_MAX: Duration = Duration::from_millis(100);

/// Returns the time by the clock that deadlines are set by and compared with. It is the clock of
/// tokio's timers, so a test that pauses them also pauses the deadlines.
#[inline]
pub fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns the deadline that is `time` from now.
#[inline]
pub fn after(time: Duration) -> Instant {
    now() + time
}

/// Returns when work on a call must end so that its caller gets the response in time. A tenth of
/// the timeout is reserved for that.
pub(super) fn of(timeout: Option<Duration>, waited: Duration) -> Instant {
    let time = timeout.unwrap_or(DEADLINE_DEFAULT).min(DEADLINE_MAX);
    after(for_work(time).saturating_sub(waited))
}

fn for_work(time: Duration) -> Duration {
    time - (time / 10).min(RESPONSE_TIME_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_caller_gets_more_than_the_longest_time() {
        let longest = DEADLINE_MAX - RESPONSE_TIME_MAX;
        assert_eq!(of(Some(Duration::MAX), Duration::ZERO), after(longest));
    }

    #[test]
    fn response_has_time_to_travel() {
        let ms = Duration::from_millis;
        assert_eq!(for_work(ms(50)), ms(45));
        assert_eq!(for_work(ms(15_000)), ms(14_900));
    }

    #[tokio::test(start_paused = true)]
    async fn queue_time_counts_against_the_deadline() {
        let ms = Duration::from_millis;
        assert_eq!(of(Some(ms(100)), Duration::ZERO), after(ms(90)));
        assert_eq!(of(Some(ms(100)), ms(30)), after(ms(60)));
        assert_eq!(of(Some(ms(100)), ms(200)), now());
    }
}
