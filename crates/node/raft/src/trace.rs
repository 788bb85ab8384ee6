//! Tracing of a write, from the node that proposes it to the leader.
//!
//! Spans have the target `twinkeep_trace`. A server that exports traces records them under the
//! request's span; otherwise they are disabled and never created. They hold no key, name or
//! command.

use opentelemetry::trace::TraceContextExt as _;
use tonic::metadata::MetadataMap;
use tracing::{Level, Span, debug_span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// The header of W3C Trace Context, level 1.
const HEADER: &str = "traceparent";

fn is_on() -> bool {
    tracing::enabled!(target: "twinkeep_trace", Level::DEBUG)
}

/// Returns the span in which a command is proposed; a disabled span while tracing is off.
pub(crate) fn current() -> Span {
    if is_on() { Span::current() } else { Span::none() }
}

/// Returns the span of a batch: a child of the first traced command's span, linked to the others.
pub(crate) fn batch<'a>(commands: impl Iterator<Item = &'a Span>) -> Span {
    let mut traced = commands.filter(|span| !span.is_disabled());
    let Some(first) = traced.next() else { return Span::none() };
    let span = debug_span!(
        target: "twinkeep_trace", parent: first, "propose", otel.kind = "client"
    );
    traced.for_each(|other| {
        span.follows_from(other);
    });
    span
}

/// Adds the current span's context to a request's metadata.
pub(crate) fn inject(metadata: &mut MetadataMap) {
    if !is_on() {
        return;
    }
    let context = Span::current().context();
    let span = context.span();
    let span = span.span_context();
    if !span.is_valid() {
        return;
    }
    let flags = span.trace_flags().to_u8();
    let value = format!("00-{}-{}-{flags:02x}", span.trace_id(), span.span_id());
    if let Ok(value) = value.parse() {
        metadata.insert(HEADER, value);
    }
}
