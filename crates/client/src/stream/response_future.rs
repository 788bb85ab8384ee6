//! One call that waits for its response on a stream.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tonic::Status;
use twinkeep_proto::v1::crypto_stream_response::Result as StreamResult;

use super::call_table::CallId;
use super::pending::{PendingCalls, StreamEnd};

/// An event of a waiting call.
#[derive(Debug)]
pub(crate) enum CallEvent {
    /// The response; `None` if this release does not know its type.
    Responded(Option<StreamResult>),
    /// The call is slow, but still in flight. Wait again, or drop it.
    Slow,
    /// The stream may be blocked. Also send a unary call, and wait for both
    /// ([`wait_with_fallback`]).
    Suspected,
    /// The stream ended first.
    Ended(StreamEnd),
}

/// A call on a stream. Dropping it before its response cancels it, and notifies the node without
/// waiting.
pub(crate) struct ResponseFuture {
    pending: Arc<PendingCalls>,
    id: CallId,
    finished: bool,
    suspected: bool,
}

impl ResponseFuture {
    pub(super) fn new(pending: Arc<PendingCalls>, id: CallId) -> Self {
        Self { pending, id, finished: false, suspected: false }
    }
}

impl Future for ResponseFuture {
    type Output = CallEvent;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<CallEvent> {
        let event = std::task::ready!(self.pending.poll_call(self.id, cx));
        self.finished = matches!(event, CallEvent::Responded(_));
        self.suspected |= matches!(event, CallEvent::Suspected);
        Poll::Ready(event)
    }
}

/// How a call on a stream completed.
pub(super) enum Completion<A> {
    /// The response on the stream; `None` if this release does not know its type.
    Response(Option<StreamResult>),
    /// The result of the unary call that tested a suspected stream.
    Unary(Result<A, Status>),
    /// The stream ended first.
    Ended(StreamEnd),
}

/// Waits for the response without a timeout; the caller enforces the deadline. If the stream is
/// suspected, also sends a unary call, and the first response wins.
pub(super) async fn wait_with_fallback<A, F>(
    mut waiting: ResponseFuture,
    unary: impl FnOnce() -> F,
) -> Completion<A>
where
    F: Future<Output = Result<A, Status>>,
{
    let mut unary = Some(unary);
    let mut unary_call = None;
    loop {
        if waiting.suspected
            && let Some(unary) = unary.take()
        {
            unary_call = Some(Box::pin(unary()));
        }
        let event = tokio::select! {
            biased;
            event = &mut waiting => event,
            response = async {
                unary_call.as_mut().expect("the unary call was started").await
            }, if unary_call.is_some() => {
                if response.is_ok() {
                    waiting.pending.record_unary_success();
                }
                return Completion::Unary(response);
            }
        };
        match event {
            CallEvent::Responded(result) => return Completion::Response(result),
            CallEvent::Ended(end) => return Completion::Ended(end),
            CallEvent::Slow | CallEvent::Suspected => {}
        }
    }
}

impl Drop for ResponseFuture {
    fn drop(&mut self) {
        if !self.finished {
            self.pending.cancel(self.id);
        }
    }
}
