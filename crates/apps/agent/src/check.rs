//! Repeats a real call to the cluster, and keeps its verdict for `/readyz`.
//!
//! Every attempt is audited and counts against rate limits, so attempts are rare while nothing
//! suggests a change. A client's failed call does not decide the verdict, because the failure may
//! concern only that call. It starts the next attempt early.

use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use twinkeep_client::Error;

/// Time between attempts while they pass and no call fails.
const INTERVAL: Duration = Duration::from_secs(60);
/// While attempts or calls keep failing, the pause doubles from the minimum to the maximum.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// A shorter outage, such as the election after a zone loss, leaves the verdict unchanged.
const OUTAGE_MIN: Duration = Duration::from_secs(10);

/// A periodic check. It fails until an attempt has passed.
#[derive(Default)]
pub(crate) struct Check {
    verdict: Mutex<Verdict>,
    failed_call: Notify,
    reload: Notify,
}

#[derive(Default)]
struct Verdict {
    passes: bool,
    unavailable_since: Option<Instant>,
}

impl Check {
    pub(crate) fn passes(&self) -> bool {
        self.verdict.lock().passes
    }

    /// Reports a failed call, so that the next attempt does not wait for the interval.
    pub(crate) fn call_failed(&self) {
        self.failed_call.notify_one();
    }

    /// Starts the next attempt at once, for SIGHUP.
    pub(crate) fn reload(&self) {
        self.reload.notify_one();
    }

    /// Records the result of an attempt.
    pub(crate) fn record<T>(&self, result: &anyhow::Result<T>) {
        let mut verdict = self.verdict.lock();
        match result.as_ref().err().and_then(|error| error.downcast_ref::<Error>()) {
            // Throttling shows that the node is up, and hides what the call would have returned.
            Some(Error::Exhausted { retry_after: Some(_), .. }) => verdict.unavailable_since = None,
            Some(error) if error.is_retryable() => {
                let since = *verdict.unavailable_since.get_or_insert_with(Instant::now);
                verdict.passes &= since.elapsed() < OUTAGE_MIN;
            }
            _ => *verdict = Verdict { passes: result.is_ok(), unavailable_since: None },
        }
    }

    /// Makes attempts forever. `attempt` logs its own failures.
    pub(crate) async fn repeat<T, F>(&self, attempt: impl Fn() -> F) -> Infallible
    where
        F: Future<Output = anyhow::Result<T>>,
    {
        let (mut pause, mut passed_before) = (PAUSE_MIN, false);
        loop {
            let result = Box::pin(attempt()).await;
            self.record(&result);
            let passed = result.is_ok();
            if std::mem::replace(&mut passed_before, passed) != passed {
                pause = PAUSE_MIN;
            }
            let was_quiet = async {
                sleep(pause).await;
                passed && timeout(INTERVAL - pause, self.failed_call.notified()).await.is_err()
            };
            pause = tokio::select! {
                () = self.reload.notified() => PAUSE_MIN,
                was_quiet = was_quiet => match was_quiet {
                    true => PAUSE_MIN,
                    false => PAUSE_MAX.min(pause * 2),
                },
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use twinkeep_client::Outcome;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn unavailable() -> anyhow::Result<()> {
        let (message, outcome) = ("".into(), Outcome::NotDone);
        Err(Error::Unavailable { message, attempts: 1, outcome }.into())
    }

    fn denied() -> anyhow::Result<()> {
        Err(Error::Denied("".into()).into())
    }

    async fn attempts_in_an_hour(result: fn() -> anyhow::Result<()>, calls_fail: bool) -> u32 {
        let (check, attempts) = (Check::default(), Cell::new(0));
        let attempt = || {
            attempts.set(attempts.get() + 1);
            if calls_fail {
                check.call_failed();
            }
            ready(result())
        };
        timeout(HOUR, check.repeat(attempt)).await.unwrap_err();
        attempts.get()
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_continue_and_are_bounded() {
        assert!((60..=61).contains(&attempts_in_an_hour(|| Ok(()), false).await));
        assert!((240..=245).contains(&attempts_in_an_hour(|| Ok(()), true).await));
        assert!((240..=245).contains(&attempts_in_an_hour(denied, true).await));
        assert!((240..=245).contains(&attempts_in_an_hour(unavailable, false).await));
    }

    #[tokio::test(start_paused = true)]
    async fn refusal_fails_at_once_and_an_outage_only_if_it_lasts() {
        let check = Check::default();
        let after = |result| {
            check.record(&result);
            check.passes()
        };
        let retry_after = Some(PAUSE_MIN);
        let throttled = || Err(Error::Exhausted { message: "".into(), retry_after }.into());
        assert!(!after(unavailable()) && !after(throttled()));
        assert!(after(Ok(())) && !after(denied()) && !after(unavailable()));
        assert!(after(Ok(())) && after(throttled()) && after(unavailable()));
        sleep(OUTAGE_MIN).await;
        assert!(!after(unavailable()));
        assert!(after(Ok(())) && after(unavailable()));
    }
}
