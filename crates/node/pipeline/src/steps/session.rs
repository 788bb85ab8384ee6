//! An open stream of calls.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use tracing::Instrument as _;
use twinkeep_core::id::RequestId;
use twinkeep_proto::v1::crypto_stream_response::Result as CallResult;

use super::authenticate::Authenticated;
use super::context::{FrontEnd, RequestContext};
use super::gate::Gate;
use super::group::{Follower, Followers};
use super::handle::Handle;
use super::message::Wiped;
use super::operation::{Declared, Operation};
use super::permits::Permit;
use super::principal::Peer;
use super::request_audit::RequestAudit;
use super::short_path::Started;
use super::trace;
use crate::error::{CallError, Unauthenticated, failure};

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

/// A call on a stream that has started.
pub enum StreamCall {
    /// It has its result, and its audit record is written.
    Done(CallResult),
    /// It has to wait.
    Waiting(BoxFuture<'static, CallResult>),
}

impl Session {
    /// Starts a call, together with the following messages that can share its work, and adds them
    /// to `calls` in that order. `following` returns the message at a position behind this one, if
    /// it has arrived and has the same operation and `may_shed`.
    pub fn start<'a, O, H>(
        &self,
        handler: &Arc<H>,
        (options, message): (CallOptions, O::Request),
        following: impl Fn(usize) -> Option<Follower<'a, O::Request>>,
        wrap: fn(O::Response) -> CallResult,
        calls: &mut Vec<(RequestId, StreamCall)>,
    ) where
        O: Operation + Declared,
        H: Handle<O> + 'static,
    {
        let (gate, message) = (&self.gate, Wiped(message));
        let span = trace::on_stream(&options.trace, O::SPEC.method.name);
        let _entered = span.enter();
        // A follower would have no span of its own.
        let candidate = |at: usize| if trace::traces_streams() { None } else { following(at) };
        let mut followers = Followers::<O>::new(gate, &candidate);
        let record = gate.new_audit_record(O::SPEC.method, O::SPEC.audit, self.context(options));
        let id = record.request;
        let started = gate.start::<O, H>(O::SPEC, handler, record, &message, &mut followers);
        let others = followers.responses.into_iter();
        let failed = |id: RequestId, error: &CallError| {
            CallResult::Error(failure::call_error(error, id, O::SPEC.method))
        };
        match started {
            Started::Done(Ok(response)) => {
                trace::end(None);
                calls.push((id, StreamCall::Done(wrap(response))));
                calls.extend(others.map(|(id, response)| (id, StreamCall::Done(wrap(response)))));
            }
            Started::Done(Err(error)) => {
                trace::end(Some(&error));
                let ids = std::iter::once(id).chain(others.map(|(id, _)| id));
                calls.extend(ids.map(|id| (id, StreamCall::Done(failed(id, &error)))));
            }
            // Each call has its own future, so that it can be cancelled alone.
            Started::Recorded(Ok(response), wait) if others.len() > 0 => {
                let synced = wait.synced().map_err(Arc::new).shared();
                for (id, response) in std::iter::once((id, response)).chain(others) {
                    let waiting = synced.clone().map(move |synced| match synced {
                        Ok(()) => wrap(response),
                        Err(error) => failed(id, &error),
                    });
                    calls.push((id, StreamCall::Waiting(waiting.boxed())));
                }
            }
            alone => {
                let (gate, handler) = (Arc::clone(gate), Arc::clone(handler));
                let waiting = async move {
                    let result = gate.complete::<O, H>(&handler, &message, alone).await;
                    trace::end(result.as_ref().err());
                    result.map_or_else(|error| failed(id, &error), wrap)
                };
                calls.push((id, StreamCall::Waiting(waiting.instrument(span.clone()).boxed())));
            }
        }
    }

    fn context(&self, options: CallOptions) -> RequestContext {
        let timeout =
            (options.timeout_ms != 0).then(|| Duration::from_millis(options.timeout_ms.into()));
        let context = RequestContext::new(
            Arc::clone(&self.peer),
            FrontEnd::GrpcStream,
            timeout,
            Duration::ZERO,
        );
        let context = context.with_may_shed(options.may_shed);
        context.with_trace(Some(options.trace).filter(|trace| !trace.is_empty()))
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
