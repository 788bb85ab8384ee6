//! Creates a span for each incoming call, as a child of the caller's span if the call names one.
//!
//! The trace context comes in the `traceparent` header (W3C Trace Context, level 1), or in the
//! message on a stream. `tracestate` and baggage are ignored: they are caller-controlled text that
//! nothing here needs.
//!
//! The node at which a call enters the cluster makes the sampling decision, and other nodes follow
//! it. Callers choose both the sampled flag and the trace id, so neither decides by itself. The
//! flag is honoured only if the configuration trusts callers, and the id is hashed with a
//! per-process key before the ratio is applied. A trace whose calls enter at several nodes may
//! therefore be recorded at only some of them.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::OnceLock;

use http::HeaderMap;
use http::request::Parts;
use opentelemetry::Context as Otel;
use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{SpanContext, TraceContextExt as _, TraceFlags, TraceId, TraceState};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::{Span, debug_span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use twinkeep_grpc::Server;
use twinkeep_proto::v1::method;

use crate::config::Config;

const HEADER: &str = "traceparent";

/// Whether this listener makes sampling decisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TraceStart {
    /// Samples calls at the configured ratio.
    Sampled,
    /// Only continues traces that another node has sampled, because peer traffic is constant.
    Never,
}

/// Puts a span around each call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TraceCalls {
    start: TraceStart,
    ratio: f64,
    trust_callers: bool,
}

impl TraceCalls {
    /// Returns the settings; `None` if no collector is configured, so that calls have no tracing
    /// overhead.
    pub(crate) fn of(config: &Config, start: TraceStart) -> Option<Self> {
        let tracing = &config.tracing;
        let (ratio, trust_callers) = (tracing.sample_ratio, tracing.trust_callers);
        tracing.otlp_endpoint.as_ref().map(|_| Self { start, ratio, trust_callers })
    }

    /// Gives each call of `server` a span, if tracing is on.
    pub(crate) fn apply(calls: Option<Self>, server: Server) -> Server {
        match calls {
            Some(calls) => server.with_spans(move |request| calls.span(request)),
            None => server,
        }
    }

    fn span(self, request: &Parts) -> Span {
        let parent = self.parent(&Headers(&request.headers));
        if self.start == TraceStart::Never && parent.is_none() {
            return Span::none();
        }
        child_span(parent, name(request.uri.path()))
    }

    /// Returns the span of a call on a stream; a disabled span if the call is not sampled.
    pub(crate) fn on_stream(self, traceparent: &str, operation: &'static str) -> Span {
        match self.parent(&Message(traceparent)) {
            Some(parent) if !parent.is_sampled() => Span::none(),
            parent => child_span(parent, operation),
        }
    }

    /// Returns the call's parent span context, if it has one, with the sampled flag set to this
    /// node's decision.
    fn parent(self, from: &dyn Extractor) -> Option<SpanContext> {
        let incoming = TraceContextPropagator::new().extract_with_context(&Otel::new(), from);
        let incoming = incoming.span().span_context().clone();
        let records = match self.start {
            TraceStart::Sampled => {
                (self.trust_callers && incoming.is_sampled())
                    || is_in_sample(incoming.trace_id(), self.ratio)
            }
            TraceStart::Never => incoming.is_sampled(),
        };
        let flags = TraceFlags::default().with_sampled(records);
        incoming.is_valid().then(|| {
            SpanContext::new(incoming.trace_id(), incoming.span_id(), flags, true, TraceState::NONE)
        })
    }
}

/// Tells whether a trace falls within the sample ratio.
fn is_in_sample(trace: TraceId, ratio: f64) -> bool {
    static KEY: OnceLock<RandomState> = OnceLock::new();
    let hash = KEY.get_or_init(RandomState::new).hash_one(trace.to_bytes());
    ratio >= 1.0 || (hash as f64) < ratio * (u64::MAX as f64)
}

fn child_span(parent: Option<SpanContext>, name: &'static str) -> Span {
    let span = debug_span!(
        target: "twinkeep_trace",
        parent: None,
        "call",
        otel.name = name,
        otel.kind = "server",
        rpc.system = "grpc",
        request = tracing::field::Empty,
        outcome = tracing::field::Empty,
    );
    if let Some(parent) = parent {
        // Fails only for a disabled span.
        let _ = span.set_parent(Otel::new().with_remote_span_context(parent));
    }
    span
}

/// Returns the span name for a path. Paths are client-controlled, so only known methods are named.
fn name(path: &str) -> &'static str {
    let public = method::ALL.iter().find(|method| method.path == path);
    match (public, path) {
        (Some(method), _) => method.name,
        (None, "/twinkeep.peer.v1.PeerService/Propose") => "Propose",
        (None, _) => "another call",
    }
}

/// Extracts only the `traceparent` header.
struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        if key == HEADER { self.0.get(HEADER)?.to_str().ok() } else { None }
    }

    fn keys(&self) -> Vec<&str> {
        vec![HEADER]
    }
}

/// The `traceparent` field of a stream message.
struct Message<'a>(&'a str);

impl Extractor for Message<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        (key == HEADER).then_some(self.0)
    }

    fn keys(&self) -> Vec<&str> {
        vec![HEADER]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_calls_are_named() {
        assert_eq!(name("/twinkeep.v1.CryptoService/Encrypt"), "Encrypt");
        assert_eq!(name("/twinkeep.peer.v1.PeerService/Propose"), "Propose");
        assert_eq!(name("/anything/an attacker says"), "another call");
    }

    fn calls(start: TraceStart, ratio: f64, trust_callers: bool) -> TraceCalls {
        TraceCalls { start, ratio, trust_callers }
    }

    #[test]
    fn untrusted_caller_cannot_force_sampling() {
        let incoming =
            |flags| format!("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-{flags}");
        let (yes, no) = (incoming("01"), incoming("00"));
        let records = |calls: TraceCalls, incoming: &str| {
            calls.parent(&Message(incoming)).unwrap().is_sampled()
        };
        let sampled = TraceStart::Sampled;
        assert!(!records(calls(sampled, 0.0, false), &yes));
        assert!(records(calls(sampled, 0.0, true), &yes));
        assert!(!records(calls(sampled, 0.0, true), &no));
        assert!(records(calls(sampled, 1.0, false), &no));
        // A node follows its peer's decision, whatever its own ratio is.
        assert!(records(calls(TraceStart::Never, 0.0, false), &yes));
        assert!(!records(calls(TraceStart::Never, 1.0, true), &no));
    }

    #[test]
    fn sample_ratio_holds_whatever_trace_ids_callers_choose() {
        // OpenTelemetry's own sampler would accept all of these ids at any ratio.
        let chosen = (1..=4000_u128).map(TraceId::from);
        let sampled = chosen.filter(|trace| is_in_sample(*trace, 0.25)).count();
        assert!((800..1200).contains(&sampled), "{sampled}");
        let trace = TraceId::from(7);
        assert_eq!(is_in_sample(trace, 0.5), is_in_sample(trace, 0.5));
        assert!(is_in_sample(trace, 1.0) && !is_in_sample(trace, 0.0));
    }

    #[test]
    fn only_a_well_formed_parent_is_followed() {
        let parent = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(HEADER, value.parse().unwrap());
            headers.insert("tracestate", "vendor=theirs".parse().unwrap());
            let parent = calls(TraceStart::Never, 0.0, false).parent(&Headers(&headers))?;
            assert!(parent.trace_state().header().is_empty());
            Some((parent.trace_id().to_string(), parent.is_sampled()))
        };
        let id = "0af7651916cd43dd8448eb211c80319c";
        let sampled = parent(&format!("00-{id}-b7ad6b7169203331-01"));
        assert_eq!(sampled, Some((id.to_owned(), true)));
        let not_sampled = parent(&format!("00-{id}-b7ad6b7169203331-00"));
        assert_eq!(not_sampled, Some((id.to_owned(), false)));
        for wrong in ["", "00", "00-0-0-01", &format!("00-{id}-0000000000000000-01")] {
            assert_eq!(parent(wrong), None, "{wrong}");
        }
    }
}
