//! Maps a stream message to its operation, and the result to a stream message.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::CatchUnwind;
use twinkeep_api::Crypto;
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::error::reason::code_of;
use twinkeep_pipeline::operation::{Declared, Operation};
use twinkeep_pipeline::{CallOptions, Handle, operation as op};
use twinkeep_proto::v1::crypto_stream_request::Body;
use twinkeep_proto::v1::crypto_stream_response::Result as CallResult;
use twinkeep_proto::v1::{self, ErrorReason};

use super::Shared;

/// A call in progress. Never panics: a bug in one call fails only that call.
pub(super) struct RunningCall {
    call_id: u64,
    future: CatchUnwind<AssertUnwindSafe<ResponseFuture>>,
}

type ResponseFuture = Pin<Box<dyn Future<Output = v1::CryptoStreamResponse> + Send>>;

impl Future for RunningCall {
    type Output = v1::CryptoStreamResponse;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let call_id = self.call_id;
        let failed =
            |_| failed(call_id, ErrorReason::Internal, "internal error; see the service's logs");
        self.future.poll_unpin(context).map(|ended| ended.unwrap_or_else(failed))
    }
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

fn respond(call_id: u64, id: Option<RequestId>, result: CallResult) -> v1::CryptoStreamResponse {
    let request_id = id.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(id.as_bytes()));
    v1::CryptoStreamResponse { call_id, request_id, result: Some(result) }
}

/// Runs the call of one message. The future is boxed here, where the operation is known. A future
/// that could be any operation would be as large as the largest, and would be copied at each move.
fn call<O>(
    shared: &Arc<Shared>,
    call_id: u64,
    options: CallOptions,
    message: O::Request,
    wrap: fn(O::Response) -> CallResult,
) -> ResponseFuture
where
    O: Operation + Declared,
    Crypto: Handle<O>,
{
    let shared = Arc::clone(shared);
    Box::pin(async move {
        let Shared { session, crypto, .. } = &*shared;
        let (id, result) = session.call::<O, _>(crypto, options, message).await;
        respond(call_id, Some(id), result.map_or_else(CallResult::Error, wrap))
    })
}

macro_rules! dispatch {
    ($($operation:ident)+) => {
        /// Starts the call of one message.
        pub(super) fn begin(
            shared: &Arc<Shared>,
            call_id: u64,
            options: CallOptions,
            body: Option<Body>,
        ) -> RunningCall {
            let future = match body {
                $(Some(Body::$operation(message)) => {
                    call::<op::$operation>(shared, call_id, options, message, CallResult::$operation)
                })+
                // Cancellations are not calls and do not get here.
                Some(Body::Cancel(_)) | None => {
                    shared.session.audit_refusal(tonic::Code::Unimplemented);
                    Box::pin(std::future::ready(respond(call_id, None, unknown())))
                }
            };
            RunningCall { call_id, future: AssertUnwindSafe(future).catch_unwind() }
        }
    };
}

dispatch! {
    Encrypt Decrypt ReEncrypt GenerateDataKey GenerateDataKeyWithoutPlaintext Sign Verify
    GenerateMac VerifyMac GetPublicKey GenerateRandom
}

/// An older node sees a newer client's request as an empty body.
fn unknown() -> CallResult {
    let message = "the message contains no request known to this node; set one field of `body`, or call a \
         node of the client's version";
    error(ErrorReason::Unimplemented, message)
}
