//! The headers with which `twinkeep agent` routes requests whose bodies it does not parse (ADR 76).
//!
//! A request with [`MIN_STATE_INDEX`] waits for that state before its credential is checked, because
//! the credential may be the new state. Only such a request gets the response headers.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::{HeaderMap, HeaderName, StatusCode};
use parking_lot::Mutex;
use twinkeep_api::Operations;
use twinkeep_pipeline::Failure;

use crate::limits::STATE_WAIT_MAX;

/// Request: the Raft log index that the node must have applied.
pub const MIN_STATE_INDEX: HeaderName = HeaderName::from_static("x-twinkeep-min-state-index");
/// Request: the Vault API responds 428 instead of changing state.
pub const READ_ONLY: HeaderName = HeaderName::from_static("x-twinkeep-read-only");
/// Response: the highest `state_index` of the request's successful RPCs.
pub const STATE_INDEX: HeaderName = HeaderName::from_static("x-twinkeep-state-index");
/// Response, with [`STATE_INDEX`]: `1` if the node has no freshness lease, otherwise `0`.
pub const STALE: HeaderName = HeaderName::from_static("x-twinkeep-stale");
/// Response: the gRPC status code of the request's last RPC, if that failed.
pub const CODE: HeaderName = HeaderName::from_static("x-twinkeep-code");
/// Response, with [`CODE`]: the RPC's retry delay in milliseconds.
pub const RETRY_AFTER_MS: HeaderName = HeaderName::from_static("x-twinkeep-retry-after-ms");

/// Collects the outcomes of a request's RPCs. It is an extension of the request.
#[derive(Clone, Default)]
pub(crate) struct Report(Arc<Mutex<Outcomes>>);

#[derive(Default)]
struct Outcomes {
    state_index: Option<u64>,
    last_failure: Option<(tonic::Code, Option<Duration>)>,
}

impl Report {
    /// Records an RPC's `state_index` or failure.
    pub(crate) fn add(&self, outcome: Result<u64, &Failure>) {
        let mut all = self.0.lock();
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
            if let Some(delay) = delay {
                headers.insert(RETRY_AFTER_MS, (delay.as_millis() as u64).into());
            }
        }
    }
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
    if !operations.reach_state(index, STATE_WAIT_MAX).await {
        let message = format!("this node has not applied log index {index}; call another node\n");
        return (StatusCode::PRECONDITION_FAILED, message).into_response();
    }
    let report = Report::default();
    request.extensions_mut().insert(report.clone());
    let mut response = front_end(request).await;
    report.write(operations, response.headers_mut());
    response
}
