//! Tracing spans of calls.
//!
//! The server puts a span with the target `twinkeep_trace` around each unary call, and registers
//! here how to create one for each call on a stream. The spans' request id and outcome start empty
//! and are filled in here. Without a collector that target is disabled and no span is created; the
//! check costs one load.

use std::sync::OnceLock;

use tonic::Code;
use tracing::{Level, Span};
use twinkeep_core::id::RequestId;

use crate::error::reason::Coded as _;
use crate::error::{CallError, failure};

/// Creates the span of a call on a stream from its message's `traceparent`, which may be empty or
/// malformed, and the call's name. Returns [`Span::none`] for a call that is not traced.
pub type StreamSpans = Box<dyn Fn(&str, &'static str) -> Span + Send + Sync>;

static STREAM_SPANS: OnceLock<StreamSpans> = OnceLock::new();

/// Has the calls on all streams of this process traced. The first that is given counts.
pub fn trace_streams(spans: StreamSpans) {
    STREAM_SPANS.set(spans).ok();
}

/// Tells whether calls on streams may have spans.
pub(crate) fn traces_streams() -> bool {
    STREAM_SPANS.get().is_some()
}

/// Returns the span of a call on a stream.
pub(crate) fn on_stream(traceparent: &str, operation: &'static str) -> Span {
    STREAM_SPANS.get().map_or_else(Span::none, |spans| spans(traceparent, operation))
}

/// Records the request id in the current span.
pub(crate) fn name(request: RequestId) {
    if tracing::enabled!(target: "twinkeep_trace", Level::DEBUG) {
        Span::current().record("request", tracing::field::display(request));
    }
}

/// Records the call's outcome in the current span.
pub(crate) fn end(error: Option<&CallError>) {
    if tracing::enabled!(target: "twinkeep_trace", Level::DEBUG) {
        Span::current().record("outcome", failure::name(error.map_or(Code::Ok, CallError::code)));
    }
}
