//! An open stream of calls.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tracing::Instrument as _;
use twinkeep_core::id::RequestId;
use twinkeep_proto::v1;

use super::authenticate::Authenticated;
use super::context::{FrontEnd, RequestContext};
use super::gate::{Gate, Handle};
use super::operation::{Declared, Operation};
use super::permits::Permit;
use super::principal::Peer;
use super::request_audit::RequestAudit;
use super::trace;
use crate::error::{Unauthenticated, failure};

/// The caller of a stream, and the gate that each call on it must pass.
pub struct Session {
    pub(super) gate: Arc<Gate>,
    pub(super) peer: Arc<Peer>,
    pub(super) authenticated: Authenticated,
    /// Released when the stream ends.
    pub(super) _permit: Permit,
}

/// The options that a stream message sets for its call.
pub struct CallOptions {
    /// Time for the call in milliseconds; 0 takes the default.
    pub timeout_ms: u32,
    /// The caller's `traceparent`; may be empty.
    pub trace: String,
    /// Whether the caller allows the node to shed the call.
    pub may_shed: bool,
}

impl Session {
    /// Runs one call. Its audit record is written when this returns.
    pub fn call<'a, O, H>(
        &'a self,
        handler: &'a H,
        options: CallOptions,
        message: O::Request,
    ) -> impl Future<Output = (RequestId, Result<O::Response, v1::CallError>)> + Send + 'a
    where
        O: Operation + Declared,
        H: Handle<O>,
    {
        let span = trace::on_stream(&options.trace, O::SPEC.method.name);
        let timeout =
            (options.timeout_ms != 0).then(|| Duration::from_millis(options.timeout_ms.into()));
        let context = RequestContext::new(
            Arc::clone(&self.peer),
            FrontEnd::GrpcStream,
            timeout,
            Duration::ZERO,
        );
        let context = context.with_may_shed(options.may_shed);
        let context = context.with_trace(Some(options.trace).filter(|trace| !trace.is_empty()));
        // Not awaited here: the message would be copied once more.
        let calling = self.gate.call::<O, H>(O::SPEC, handler, context, message).instrument(span);
        let failed = |id, error| failure::call_error(&error, id, O::SPEC.method);
        calling.map(move |(id, result)| (id, result.map_err(|error| failed(id, error))))
    }

    /// Records a message that does not become a call.
    pub fn audit_refusal(&self, code: tonic::Code) {
        let request = RequestAudit::of_peer(FrontEnd::GrpcStream, Arc::clone(&self.peer), None);
        self.gate.audit_request_now(&request, Some(code));
    }

    /// Tells the audit log whether more calls of this stream follow immediately, so that they can
    /// share a sync.
    pub fn expect_more(&self, more: bool) {
        self.gate.audit().expect_more(more);
    }

    /// Returns how long the caller's credential is still valid.
    ///
    /// # Errors
    /// [`Unauthenticated`] when it is not valid now.
    pub fn credential_left(&self) -> Result<Duration, Unauthenticated> {
        self.gate.time_left(&self.authenticated, &self.peer)
    }
}
