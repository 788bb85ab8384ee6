//! Drives one stream: reads calls, yields their responses, and decides when the stream ends.
//!
//! The driver is itself the response stream. The transport polls it only while the caller has room
//! for more, so a caller that does not read blocks only its own calls. The driver runs for at most
//! [`STREAM_TIME_SLICE`], and then yields to the thread's other streams. Responses that are ready
//! immediately are yielded back to back, and the transport writes them together.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::{FutureExt as _, Stream};
use prost::Message as _;
use tokio::time::{Sleep, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Code, Status};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::error::reason::Coded as _;
use twinkeep_pipeline::limits::{STREAM_CALLS_MAX, STREAM_TIME_SLICE};
use twinkeep_pipeline::metrics::GaugeGuard;
use twinkeep_pipeline::{CallOptions, StreamCall};
use twinkeep_proto::v1::crypto_stream_request::Body;
use twinkeep_proto::v1::crypto_stream_response::Result as CallResult;
use twinkeep_proto::v1::{CryptoStreamRequest, CryptoStreamResponse, ErrorReason};

use super::dispatch::RunningCall;
use super::inbox::Inbox;
use super::pending::PendingCalls;
use super::{Shared, dispatch};
use crate::request::Messages;
use crate::status::with_reason;

/// Longest time between checks of the credential's expiry, since the wall clock may be stepped.
const CREDENTIAL_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The response stream.
pub(crate) struct Driver {
    shared: Shared,
    inbox: Inbox,
    /// The calls of one group; kept for its memory.
    started: Vec<(RequestId, StreamCall)>,
    /// The responses of the last group that are not yielded yet.
    ready: VecDeque<CryptoStreamResponse>,
    pending: PendingCalls,
    /// A call that was read while the limit of pending calls was reached. The messages behind it,
    /// including cancellations, wait until it has a slot.
    held: Option<CryptoStreamRequest>,
    _counted: GaugeGuard,
    slice_start: Option<Instant>,
    /// Whether the last time slice ran out while calls were pending.
    has_backlog: bool,
    credential_check: Pin<Box<Sleep>>,
    stop: Pin<Box<WaitForCancellationFutureOwned>>,
    ending: Option<Ending>,
}

/// Why no more calls are read.
enum Ending {
    /// The caller has closed its side, or disconnected.
    Done,
    /// End with this status once the pending calls have finished.
    With(Status),
}

impl Driver {
    pub(super) fn new(
        shared: Shared,
        incoming: Messages<CryptoStreamRequest>,
        stop: CancellationToken,
    ) -> Self {
        // Not left to a zero-length sleep, which ends at the timer's next tick, before or after the
        // first calls.
        let left = shared.session.credential_left().unwrap_or_default();
        Self {
            _counted: shared.meter.stream(),
            shared,
            inbox: Inbox::new(incoming),
            started: Vec::new(),
            ready: VecDeque::new(),
            pending: PendingCalls::default(),
            held: None,
            slice_start: None,
            has_backlog: false,
            credential_check: Box::pin(sleep(left.min(CREDENTIAL_CHECK_INTERVAL))),
            stop: Box::pin(stop.cancelled_owned()),
            ending: None,
        }
    }

    /// Checks, once per time slice, whether the stream must end.
    fn check_end(&mut self, context: &mut Context<'_>) {
        if self.stop.as_mut().poll(context).is_ready() {
            let status = with_reason(
                ErrorReason::NodeUnavailable,
                "this node is shutting down; call another node",
            );
            self.ending = Some(Ending::With(status));
            return;
        }
        while self.credential_check.as_mut().poll(context).is_ready() {
            match self.shared.session.credential_left() {
                Ok(left) => self.credential_check.set(sleep(left.min(CREDENTIAL_CHECK_INTERVAL))),
                Err(error) => {
                    self.ending =
                        Some(Ending::With(with_reason(error.reason(), error.to_string())));
                    return;
                }
            }
        }
    }

    /// Handles one message, and the following ones that join its group.
    fn take(&mut self, message: CryptoStreamRequest, context: &mut Context<'_>) {
        let CryptoStreamRequest { call_id, timeout_ms, traceparent, body, may_shed } = message;
        if let Some(Body::Cancel(_)) = body {
            self.pending.cancel(call_id);
            return;
        }
        if self.pending.contains(call_id) {
            // The caller could not tell two responses with the same id apart.
            let status = with_reason(
                ErrorReason::InvalidField,
                format!(
                    "call_id {call_id} is still in use; use a unique call_id for each call on a \
                     stream"
                ),
            );
            self.shared.session.audit_refusal(status.code());
            self.ending = Some(Ending::With(status));
            return;
        }
        let len = body.as_ref().map_or(0, Body::encoded_len);
        let options = CallOptions { timeout_ms, trace: traceparent, may_shed };
        let (arrived, pending) = (&self.inbox.arrived, &self.pending);
        // Each call of a group may become pending, and then needs a slot and its own id.
        let following = |at: usize| {
            arrived.get(at).filter(|next| {
                next.may_shed == may_shed
                    && pending.len() + 1 + at < STREAM_CALLS_MAX
                    && next.call_id != call_id
                    && !pending.contains(next.call_id)
                    && arrived.range(..at).all(|earlier| earlier.call_id != next.call_id)
            })
        };
        match dispatch::start(&self.shared, options, body, following, &mut self.started) {
            Some(refusal) => self.respond(dispatch::respond(call_id, None, refusal)),
            None => self.track_group(call_id, len, context),
        }
    }

    /// Makes each started call ready or pending, and removes the followers from the inbox.
    fn track_group(&mut self, first_id: u64, first_len: usize, context: &mut Context<'_>) {
        let mut started = std::mem::take(&mut self.started);
        let followers = started.len() - 1;
        for (at, (id, call)) in started.drain(..).enumerate() {
            let call_id = at.checked_sub(1).map_or(first_id, |at| self.inbox.arrived[at].call_id);
            match call {
                StreamCall::Done(result) => {
                    self.respond(dispatch::respond(call_id, Some(id), result))
                }
                StreamCall::Waiting(future) => {
                    let mut call = RunningCall::new(call_id, id, future);
                    // Followers share the first call's wait.
                    if at == 0
                        && let Poll::Ready(response) = call.poll_unpin(context)
                    {
                        self.respond(response);
                    } else {
                        let follower = at.checked_sub(1).map(|at| &self.inbox.arrived[at]);
                        let len = follower.map_or(first_len, CryptoStreamRequest::encoded_len);
                        let charge = self.inbox.keep(len);
                        self.pending.spawn(call_id, call, self.shared.meter.message(), charge);
                    }
                }
            }
        }
        self.inbox.arrived.drain(..followers);
        self.started = started;
    }

    /// Queues a response. Ends the stream if the call's credential is no longer valid.
    fn respond(&mut self, response: CryptoStreamResponse) {
        if let Some(CallResult::Error(error)) = &response.result
            && error.code == Code::Unauthenticated as i32
        {
            self.ending = Some(Ending::With(with_reason(error.reason(), &error.message)));
        }
        self.ready.push_back(response);
    }

    /// Ends the stream once no call is pending.
    fn end(&mut self) -> Poll<Option<Result<CryptoStreamResponse, Status>>> {
        if self.pending.len() > 0 || self.held.is_some() {
            return Poll::Pending;
        }
        match self.ending.replace(Ending::Done) {
            Some(Ending::With(status)) => Poll::Ready(Some(Err(status))),
            Some(Ending::Done) | None => Poll::Ready(None),
        }
    }

    fn advance(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<CryptoStreamResponse, Status>>> {
        let started = match self.slice_start {
            Some(started) => started,
            None => {
                self.check_end(context);
                *self.slice_start.insert(Instant::now())
            }
        };
        loop {
            if let Some(response) = self.ready.pop_front() {
                return Poll::Ready(Some(Ok(response)));
            }
            if let Poll::Ready(response) = self.pending.poll_response(context) {
                return Poll::Ready(Some(Ok(response)));
            }
            let is_full = self.pending.len() >= STREAM_CALLS_MAX;
            if !is_full && let Some(held) = self.held.take() {
                self.take(held, context);
                continue;
            }
            if self.ending.is_some() {
                return self.end();
            }
            if self.held.is_some() {
                return Poll::Pending;
            }
            if started.elapsed() >= STREAM_TIME_SLICE {
                self.has_backlog = self.pending.len() > 0;
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            match self.inbox.poll_next(context) {
                Poll::Ready(Some(Ok(message))) if is_full && !is_cancel(&message) => {
                    self.held = Some(message);
                }
                Poll::Ready(Some(Ok(message))) => self.take(message, context),
                // Only the transport knows why a message cannot be decoded.
                Poll::Ready(Some(Err(status))) => {
                    // A broken connection has a source, and is not a request.
                    if std::error::Error::source(&status).is_none() {
                        self.shared.session.audit_refusal(status.code());
                    }
                    self.ending = Some(Ending::With(status));
                }
                Poll::Ready(None) => self.ending = Some(Ending::Done),
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}

fn is_cancel(message: &CryptoStreamRequest) -> bool {
    matches!(message.body, Some(Body::Cancel(_)))
}

impl Stream for Driver {
    type Item = Result<CryptoStreamResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let had_backlog = std::mem::take(&mut this.has_backlog);
        let polled = this.advance(context);
        if polled.is_pending() {
            this.slice_start = None;
            if had_backlog || this.has_backlog {
                this.shared.session.expect_more(this.has_backlog);
            }
        } else {
            this.has_backlog = had_backlog;
        }
        polled
    }
}
