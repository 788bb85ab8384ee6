//! Maps a stream message to its operation, and the result to a stream message.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, CatchUnwind};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::error::reason::code_of;
use twinkeep_pipeline::{CallOptions, Follower, StreamCall, operation as op};
use twinkeep_proto::v1::crypto_stream_request::Body;
use twinkeep_proto::v1::crypto_stream_response::Result as CallResult;
use twinkeep_proto::v1::{self, ErrorReason};

use super::Shared;

/// A call in progress. Never panics: a bug in one call fails only that call.
pub(super) struct RunningCall {
    call_id: u64,
    id: RequestId,
    future: CatchUnwind<AssertUnwindSafe<BoxFuture<'static, CallResult>>>,
}

impl RunningCall {
    pub(super) fn new(call_id: u64, id: RequestId, future: BoxFuture<'static, CallResult>) -> Self {
        Self { call_id, id, future: AssertUnwindSafe(future).catch_unwind() }
    }
}

impl Future for RunningCall {
    type Output = v1::CryptoStreamResponse;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = std::task::ready!(self.future.poll_unpin(context));
        Poll::Ready(respond(self.call_id, Some(self.id), ended.unwrap_or_else(|_| panicked())))
    }
}

fn panicked() -> CallResult {
    error(ErrorReason::Internal, "internal error; see the service's logs")
}

/// Refuses a call that never became one.
pub(super) fn failed(call_id: u64, reason: ErrorReason, message: &str) -> v1::CryptoStreamResponse {
    respond(call_id, None, error(reason, message))
}

fn error(reason: ErrorReason, message: &str) -> CallResult {
    CallResult::Error(v1::CallError {
        code: code_of(reason) as i32,
        message: message.to_owned(),
        retry_after_ms: 0,
        reason: reason as i32,
    })
}

pub(super) fn respond(
    call_id: u64,
    id: Option<RequestId>,
    result: CallResult,
) -> v1::CryptoStreamResponse {
    let request_id = id.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(id.as_bytes()));
    v1::CryptoStreamResponse { call_id, request_id, result: Some(result) }
}

macro_rules! dispatch {
    ($($operation:ident)+) => {
        /// Starts the call of one message, and of the `following` ones that join its group, and
        /// adds them to `calls`. Returns the result of a message that does not become a call.
        pub(super) fn start<'a>(
            shared: &Shared,
            options: CallOptions,
            body: Option<Body>,
            following: impl Fn(usize) -> Option<&'a v1::CryptoStreamRequest>,
            calls: &mut Vec<(RequestId, StreamCall)>,
        ) -> Option<CallResult> {
            let Shared { session, crypto, .. } = shared;
            let start = || match body {
                $(Some(Body::$operation(message)) => {
                    let follower = |at| {
                        let next = following(at)?;
                        let Some(Body::$operation(request)) = &next.body else { return None };
                        Some(Follower { request, trace: &next.traceparent })
                    };
                    let (first, wrap) = ((options, message), CallResult::$operation);
                    session.start::<op::$operation, _>(crypto, first, follower, wrap, calls);
                    None
                })+
                // Cancellations are not calls and do not get here.
                Some(Body::Cancel(_)) | None => {
                    session.audit_refusal(tonic::Code::Unimplemented);
                    Some(unknown())
                }
            };
            catch_unwind(AssertUnwindSafe(start)).unwrap_or_else(|_| {
                calls.clear();
                Some(panicked())
            })
        }
    };
}

dispatch! {
    Encrypt Decrypt ReEncrypt GenerateDataKey GenerateDataKeyWithoutPlaintext Sign Verify
    GenerateMac VerifyMac GetPublicKey GenerateRandom
}

/// An older node sees a newer client's request as an empty body.
fn unknown() -> CallResult {
    let message = "the message contains no request known to this node; set one field of `body`, \
                   or call a node of the client's version";
    error(ErrorReason::Unimplemented, message)
}
