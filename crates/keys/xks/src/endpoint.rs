//! One endpoint of a proxy, with its circuit breaker. An open breaker passes no calls; a health
//! check closes it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use twinkeep_core::external;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::ZoneName;
use twinkeep_crypto::External;
use twinkeep_crypto::breaker::{Backoff, Breaker};

/// Pause between health checks of a working endpoint. They also keep a connection open.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Most concurrent requests, and so connections, of one node to one endpoint of an instance.
pub(crate) const REQUESTS_MAX: usize = 128;

pub(crate) struct Endpoint {
    pub(crate) zone: Option<ZoneName>,
    pub(crate) address: external::Endpoint,
    pub(crate) requests: Arc<Semaphore>,
    instance: InstanceId,
    state: Mutex<State>,
}

struct State {
    breaker: Breaker,
    backoff: Backoff,
    /// Why the breaker is open.
    problem: Option<External>,
    closed_at: Instant,
    check_at: Instant,
}

impl Endpoint {
    pub(crate) fn new(
        instance: InstanceId,
        zone: Option<ZoneName>,
        address: external::Endpoint,
        now: Instant,
    ) -> Self {
        let state = State {
            breaker: Breaker::closed(now),
            backoff: Backoff::of(instance),
            problem: None,
            closed_at: now,
            check_at: now,
        };
        Self {
            zone,
            address,
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            instance,
            state: Mutex::new(state),
        }
    }

    /// Returns why no call may use it.
    pub(crate) fn problem(&self) -> Option<External> {
        self.state.lock().problem.clone()
    }

    /// Tells whether a health check is due, and takes it on.
    pub(crate) fn claim_check(&self, now: Instant) -> bool {
        let mut state = self.state.lock();
        let is_due = state.check_at <= now;
        if is_due {
            state.check_at = now + CHECK_EVERY;
        }
        is_due
    }

    /// Makes a health check due, unless the breaker is open.
    pub(crate) fn check_soon(&self, now: Instant) {
        let mut state = self.state.lock();
        if state.problem.is_none() {
            state.check_at = now;
        }
    }

    /// Counts a call.
    pub(crate) fn called(&self, failure: Option<&External>, now: Instant) {
        let mut state = self.state.lock();
        if state.problem.is_none() {
            self.count(&mut state, failure, now);
        }
    }

    /// Notes a health check. A failed one counts like a call and is repeated soon, so an idle
    /// endpoint is found down too.
    pub(crate) fn checked(&self, failure: Option<&External>, now: Instant) {
        let mut state = self.state.lock();
        match (state.problem.is_some(), failure) {
            (false, _) => {
                state.check_at = now + if failure.is_some() { Duration::ZERO } else { CHECK_EVERY };
                self.count(&mut state, failure, now);
            }
            (true, Some(failure)) => {
                state.problem = Some(failure.clone());
                state.check_at = now + state.backoff.after(Duration::ZERO);
            }
            (true, None) => {
                tracing::info!(
                    instance = %self.instance,
                    endpoint = %self.address,
                    "a key manager's proxy works again"
                );
                (state.breaker, state.problem, state.closed_at) = (Breaker::closed(now), None, now);
            }
        }
    }

    fn count(&self, state: &mut State, failure: Option<&External>, now: Instant) {
        if state.breaker.opens(failure.is_some(), now) {
            tracing::warn!(
                instance = %self.instance,
                endpoint = %self.address,
                error = failure.map(ToString::to_string),
                "a key manager's proxy is down"
            );
            state.problem = failure.cloned();
            state.check_at =
                now + state.backoff.after(now.saturating_duration_since(state.closed_at));
        }
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_crypto::ExternalKind;

    use super::*;

    #[test]
    fn five_failures_open_the_breaker_and_only_a_health_check_closes_it() {
        let (now, failure) =
            (Instant::now(), External { kind: ExternalKind::Timeout, message: String::new() });
        let later = |seconds| now + Duration::from_secs(seconds);
        let endpoint =
            Endpoint::new(InstanceId::from_bytes([0; 16]), None, "a.example".parse().unwrap(), now);
        for _ in 0..5 {
            assert_eq!(endpoint.problem(), None);
            endpoint.called(Some(&failure), now);
        }
        endpoint.called(None, now);
        assert_eq!(endpoint.problem(), Some(failure.clone()));
        assert!(
            !endpoint.claim_check(now)
                && endpoint.claim_check(later(1))
                && !endpoint.claim_check(later(1))
        );
        endpoint.checked(Some(&failure), later(1));
        assert!(!endpoint.claim_check(later(2)) && endpoint.claim_check(later(3)));
        endpoint.checked(None, later(3));
        assert_eq!(endpoint.problem(), None);
    }
}
