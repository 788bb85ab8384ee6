//! Retries for membership and leadership changes, which the client library sends only once.

use std::time::{Duration, Instant};

use twinkeep_client::{Error, Outcome};

const RETRIES_MAX: usize = 2;
/// Covers an election. A call that took longer failed for another reason.
const RETRY_WINDOW: Duration = Duration::from_secs(5);

/// Sends an idempotent change, and retries it if its outcome is unknown, as after a leader change.
///
/// If the retries fail too, returns the first error: the first attempt may still have been applied.
pub async fn send<T, F>(mut call: impl FnMut() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let started = Instant::now();
    let first = match call().await {
        Err(error @ Error::Unavailable { outcome: Outcome::Unknown, .. }) => error,
        result => return result,
    };
    for _ in (0..RETRIES_MAX).take_while(|_| started.elapsed() < RETRY_WINDOW) {
        match call().await {
            Ok(response) => return Ok(response),
            Err(error) if error.is_retryable() => {}
            Err(error) => {
                eprintln!("a retry failed: {error}");
                break;
            }
        }
    }
    Err(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unavailable(outcome: Outcome) -> Result<(), Error> {
        Err(Error::Unavailable { message: "".into(), attempts: 1, outcome })
    }

    #[tokio::test]
    async fn only_unknown_outcomes_are_retried_and_a_failure_stays_unknown() {
        let (unknown, not_done) =
            (|| unavailable(Outcome::Unknown), || unavailable(Outcome::NotDone));
        for (responses, expected) in [
            (vec![Ok(())], Ok(())),
            (vec![not_done()], Err(Outcome::NotDone)),
            (vec![unknown(), Ok(())], Ok(())),
            (vec![unknown(), Err(Error::Aborted("".into())), Ok(())], Ok(())),
            (vec![unknown(), not_done(), not_done()], Err(Outcome::Unknown)),
            (vec![unknown(), Err(Error::Denied("".into()))], Err(Outcome::Unknown)),
        ] {
            let mut responses = responses.into_iter();
            let result = send(|| std::future::ready(responses.next().unwrap())).await;
            assert_eq!(result.map_err(|error| error.outcome()), expected);
            assert_eq!(responses.len(), 0);
        }
    }
}
