//! The headers with which `twinkeep agent` routes requests whose bodies it does not parse (ADR 76).
//!
//! A request with [`MIN_STATE_INDEX`] waits for that state before its credential is checked,
//! because the credential may be the new state. Only such a request gets the response headers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::{HeaderMap, HeaderName, StatusCode};
use parking_lot::Mutex;
use tonic::Code;
use twinkeep_api::Operations;
use twinkeep_pipeline::Failure;
use twinkeep_pipeline::limits::DEADLINE_MAX;
use twinkeep_proto::metadata::NOT_DONE;

use crate::limits::STATE_WAIT_MAX;

/// Request: the Raft log index that the node must have applied.
pub const MIN_STATE_INDEX: HeaderName = HeaderName::from_static("x-twinkeep-min-state-index");
/// Request: the Vault API responds 428 instead of a change that must not run twice.
pub const READ_ONLY: HeaderName = HeaderName::from_static("x-twinkeep-read-only");
/// Request: the milliseconds within which the first change must succeed or fail. Later RPCs keep
/// their own timeouts, so that an action is not left half done.
pub const TIME_LEFT_MS: HeaderName = HeaderName::from_static("x-twinkeep-time-left-ms");
/// Response: the highest `state_index` of the request's successful RPCs.
pub const STATE_INDEX: HeaderName = HeaderName::from_static("x-twinkeep-state-index");
/// Response, with [`STATE_INDEX`] and from `/readyz`: `1` if the node has no freshness lease,
/// otherwise `0`.
pub const STALE: HeaderName = HeaderName::from_static("x-twinkeep-stale");
/// Response: the gRPC status code of the request's last RPC, if that failed.
pub const CODE: HeaderName = HeaderName::from_static("x-twinkeep-code");
/// Response, with [`CODE`]: the RPC's retry delay in milliseconds.
pub const RETRY_AFTER_MS: HeaderName = HeaderName::from_static("x-twinkeep-retry-after-ms");

/// Collects the outcomes of a request's RPCs. It is an extension of the request.
#[derive(Clone)]
pub(crate) struct Report(Arc<Mutex<Outcomes>>);

#[derive(Default)]
struct Outcomes {
    state_index: Option<u64>,
    last_failure: Option<(Code, Option<Duration>)>,
    /// Whether any write succeeded, or has an unknown outcome.
    may_have_changed: bool,
    /// From [`TIME_LEFT_MS`], until a write succeeds.
    deadline: Option<Instant>,
}

impl Report {
    fn new(headers: &HeaderMap) -> Self {
        let left_ms = headers.get(TIME_LEFT_MS).and_then(|value| value.to_str().ok()?.parse().ok());
        let deadline =
            left_ms.map(|ms| Instant::now() + Duration::from_millis(ms).min(DEADLINE_MAX));
        Self(Arc::new(Mutex::new(Outcomes { deadline, ..Outcomes::default() })))
    }

    /// Returns what remains of [`TIME_LEFT_MS`], while it applies.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        self.0.lock().deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Records an RPC's `state_index` or failure.
    pub(crate) fn add(&self, is_write: bool, outcome: Result<u64, &Failure>) {
        let mut all = self.0.lock();
        all.may_have_changed |= is_write && outcome.err().is_none_or(is_outcome_unknown);
        if is_write && outcome.is_ok() {
            all.deadline = None;
        }
        all.state_index = all.state_index.max(outcome.ok());
        all.last_failure =
            outcome.err().map(|failure| (Failure::code_of(failure.reason), failure.retry_after));
    }

    fn write(&self, operations: &Operations, headers: &mut HeaderMap) {
        let all = self.0.lock();
        if let Some(index) = all.state_index {
            headers.insert(STATE_INDEX, index.into());
            headers.insert(STALE, u16::from(!operations.is_fresh()).into());
        }
        if let Some((code, delay)) = all.last_failure {
            headers.insert(CODE, i32::from(code).into());
            if !all.may_have_changed {
                headers.insert(NOT_DONE, 1.into());
            }
            if let Some(delay) = delay {
                headers.insert(RETRY_AFTER_MS, (delay.as_millis() as u64).into());
            }
        }
    }
}

/// Tells whether a write may have been applied despite its failure.
pub(crate) fn is_outcome_unknown(failure: &Failure) -> bool {
    !failure.not_done
        && matches!(
            Failure::code_of(failure.reason),
            Code::Unavailable
                | Code::DeadlineExceeded
                | Code::Internal
                | Code::Unknown
                | Code::Cancelled
                | Code::DataLoss
        )
}

/// Runs a front end for a request that may have [`MIN_STATE_INDEX`].
pub(crate) async fn serve<F: Future<Output = Response>>(
    operations: &Operations,
    mut request: Request,
    front_end: impl FnOnce(Request) -> F,
) -> Response {
    let Some(header) = request.headers().get(MIN_STATE_INDEX) else {
        return front_end(request).await;
    };
    let Some(index) = header.to_str().ok().and_then(|text| text.parse().ok()) else {
        let message = format!("{MIN_STATE_INDEX} must be a Raft log index\n");
        return (StatusCode::BAD_REQUEST, message).into_response();
    };
    let report = Report::new(request.headers());
    if !operations.reach_state(index, STATE_WAIT_MAX).await {
        let message = format!("this node has not applied log index {index}; call another node\n");
        return (StatusCode::PRECONDITION_FAILED, message).into_response();
    }
    request.extensions_mut().insert(report.clone());
    let mut response = front_end(request).await;
    report.write(operations, response.headers_mut());
    response
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::RequestId;
    use twinkeep_proto::v1::ErrorReason;

    use super::*;

    #[test]
    fn refusal_does_not_hide_an_earlier_write() {
        let failure = |reason, not_done| Failure {
            request: RequestId::from_bytes([0; 16]),
            reason,
            message: String::new(),
            leader: None,
            retry_after: None,
            is_permanent_limit: false,
            sign_in: Vec::new(),
            not_done,
        };
        let no_leader = failure(ErrorReason::NoLeader, true);
        let unknown = failure(ErrorReason::OutcomeUnknown, false);
        let conflict = failure(ErrorReason::ConcurrentChange, false);
        for (is_write, earlier, may_have_changed, has_deadline) in [
            (false, Ok(1), false, true),
            (true, Err(&conflict), false, true),
            (true, Err(&unknown), true, true),
            (true, Ok(1), true, false),
        ] {
            let report = Report::new(&HeaderMap::from_iter([(TIME_LEFT_MS, u64::MAX.into())]));
            report.add(is_write, earlier);
            report.add(true, Err(&no_leader));
            assert_eq!(report.0.lock().may_have_changed, may_have_changed);
            assert_eq!(report.time_left().is_some(), has_deadline);
        }
    }
}
