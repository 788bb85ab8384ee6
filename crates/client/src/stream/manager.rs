//! Manages one node's crypto stream, and the fallback to unary calls.
//!
//! | how the stream ended | what follows on this node |
//! |---|---|
//! | refused: `UNIMPLEMENTED`, `PERMISSION_DENIED`, an HTTP error | unary calls for [`UNARY_FOR`] |
//! | busy: `RESOURCE_EXHAUSTED` | unary calls for the node's retry delay, or [`BUSY_FOR`] |
//! | silent for 1 s, and still after a unary call succeeded | unary calls for [`UNARY_FOR`] |
//! | broke without a response, [`FAILED_STREAMS_MAX`] times in a row | the same, if they succeed |
//! | no connection | the next call tries again |
//! | broke after responses, or the node ended it | the next call reopens it |
//!
//! A silent stream may just mean a slow node. After 1 s without any response, one of its calls is
//! therefore also sent as a unary call. If that succeeds and the stream stays silent, streams are
//! blocked, and the other calls continue as unary calls. A node that responds to neither keeps its
//! stream. The test duplicates one call, however many are waiting.
//!
//! If a unary call fails after streams have broken, streams were not the cause, and the next call
//! tries a stream again.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use twinkeep_proto::v1;

use super::call_table::Deadlines;
use super::kind::{Streamed, decode_response};
use super::pending::{PendingCalls, StreamEnd};
use super::reader;
use super::response_future::{Completion, ResponseFuture, wait_with_fallback};
use crate::channel::Channel;
use crate::error::{never_sent, retry_after};
use crate::node::Node;
use crate::trace::{Trace, unary_request};

/// How long unary calls are used before a stream is tried again.
const UNARY_FOR: Duration = Duration::from_secs(60);
/// The fallback period if a busy node gives no retry delay. This caller's other streams must end
/// first.
const BUSY_FOR: Duration = Duration::from_secs(5);
/// Consecutive streams that may break without a response before the client falls back.
const FAILED_STREAMS_MAX: u32 = 2;
/// The longest timeout that a node grants a call.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// How long after a call's timeout its response may still arrive.
const RESPONSE_GRACE: Duration = Duration::from_secs(5);

/// Opens one node's stream on demand, and decides when to fall back to unary calls.
#[derive(Default)]
pub(crate) struct StreamManager(RwLock<Current>);

#[derive(Default)]
struct Current {
    stream: Option<OpenStream>,
    unary_until: Option<Instant>,
    /// Whether the next unary call tests if streams were the cause of the failures.
    trial: bool,
    failed_streams: u32,
}

/// A stream that was opened.
struct OpenStream {
    pending: Arc<PendingCalls>,
    task: AbortHandle,
}

/// A call's stream message and its deadlines.
pub(crate) struct OutgoingCall {
    pub(crate) message: v1::CryptoStreamRequest,
    pub(crate) deadlines: Deadlines,
}

impl OutgoingCall {
    /// Wraps a request whose timeout is `left` from `now`. The caller is notified at `late` if
    /// there is no response by then.
    pub(crate) fn new<R: Streamed>(
        request: R,
        trace: &Trace,
        now: Instant,
        left: Duration,
        slow_at: Instant,
        may_shed: bool,
    ) -> Self {
        let left = left.min(TIMEOUT_MAX);
        let message = v1::CryptoStreamRequest {
            call_id: 0,
            // Zero would select the node's default timeout.
            timeout_ms: u32::try_from(left.as_millis()).expect("at most a minute").max(1),
            traceparent: trace.text(),
            body: Some(request.into_body()),
            may_shed,
        };
        Self { message, deadlines: Deadlines { slow_at, overdue_at: now + left + RESPONSE_GRACE } }
    }
}

impl StreamManager {
    /// Starts a call if the stream is usable and has a free slot. Opens the stream if necessary.
    pub(crate) fn try_start(
        &self,
        channel: impl FnOnce() -> Channel,
        outgoing: impl FnOnce() -> OutgoingCall,
    ) -> Option<ResponseFuture> {
        let pending = self.pending(channel)?;
        let OutgoingCall { message, deadlines } = outgoing();
        pending.try_start(message, deadlines)
    }

    /// Makes the next call open a new stream. Calls in flight finish on the old one.
    pub(crate) fn renew(&self) {
        let mut current = self.0.write();
        if let Some(stream) = current.stream.take() {
            stream.pending.retire();
        }
        *current = Current::default();
    }

    /// Returns the stream's pending calls; `None` during a fallback to unary calls.
    fn pending(&self, channel: impl FnOnce() -> Channel) -> Option<Arc<PendingCalls>> {
        if let Some(stream) = &self.0.read().stream
            && stream.pending.is_open()
        {
            return Some(Arc::clone(&stream.pending));
        }
        self.0.write().open(channel)
    }

    /// Ends the fallback if its first unary call failed too, because streams were then not the
    /// cause.
    fn record_unary_result(&self, succeeded: bool) {
        if self.0.read().trial {
            let mut current = self.0.write();
            current.trial = false;
            if !succeeded {
                current.unary_until = None;
                current.failed_streams = 0;
            }
        }
    }
}

impl Drop for StreamManager {
    fn drop(&mut self) {
        if let Some(stream) = self.0.get_mut().stream.take() {
            stream.task.abort();
        }
    }
}

impl Current {
    fn open(&mut self, channel: impl FnOnce() -> Channel) -> Option<Arc<PendingCalls>> {
        if let Some(stream) = self.stream.take_if(|stream| !stream.pending.is_open()) {
            self.on_stream_end(&stream.pending);
        }
        // Another caller may have been faster.
        if self.stream.is_none() {
            if self.unary_until.is_some_and(|until| Instant::now() < until) {
                return None;
            }
            let pending = Arc::new(PendingCalls::new());
            let task = tokio::spawn(reader::run(Arc::clone(&pending), channel())).abort_handle();
            self.stream = Some(OpenStream { pending, task });
        }
        self.stream.as_ref().map(|stream| Arc::clone(&stream.pending))
    }

    fn on_stream_end(&mut self, pending: &PendingCalls) {
        let (end, responded) = pending.ended();
        if responded {
            self.failed_streams = 0;
        }
        match end {
            Some(StreamEnd::Refused(status)) => self.fall_back(UNARY_FOR, false, status.message()),
            Some(StreamEnd::Busy(status)) => {
                let after = retry_after(&status).unwrap_or(BUSY_FOR).min(UNARY_FOR);
                self.fall_back(after, false, status.message());
            }
            Some(StreamEnd::Blocked) => {
                self.fall_back(UNARY_FOR, false, "the stream delivers no responses");
            }
            Some(StreamEnd::Broken(status)) if !responded && !never_sent(&status) => {
                self.failed_streams += 1;
                if self.failed_streams >= FAILED_STREAMS_MAX {
                    self.fall_back(UNARY_FOR, true, status.message());
                }
            }
            Some(StreamEnd::Broken(_) | StreamEnd::Retired) | None => {}
        }
    }

    fn fall_back(&mut self, time: Duration, trial: bool, why: &str) {
        tracing::debug!(?time, why, "falling back from the crypto stream to unary calls");
        self.unary_until = Some(Instant::now() + time);
        self.trial = trial;
    }
}

/// Returns the error of a call whose stream ended; `None` if it should continue as a unary call.
pub(crate) fn status_of(end: StreamEnd) -> Option<Status> {
    match end {
        StreamEnd::Broken(status) => Some(status),
        StreamEnd::Refused(_) | StreamEnd::Busy(_) | StreamEnd::Blocked | StreamEnd::Retired => {
            None
        }
    }
}

/// Makes an attempt on one node: over its stream, or as a unary call during a fallback. If `sent`
/// holds a call that is already on the stream, waits for that call.
pub(crate) async fn attempt<R, F>(
    node: Arc<Node>,
    request: R,
    trace: Trace,
    left: Duration,
    may_shed: bool,
    unary: fn(Channel, Request<R>) -> F,
    mut sent: Option<ResponseFuture>,
) -> Result<R::Response, Status>
where
    R: Streamed,
    F: Future<Output = Result<Response<R::Response>, Status>> + Send + 'static,
{
    let deadline = Instant::now() + left;
    let unary = || {
        let left = deadline.saturating_duration_since(Instant::now());
        let request = unary_request(request.clone(), left, Some(&trace), may_shed);
        let responding = unary(node.channel(), request);
        async move { responding.await.map(Response::into_inner) }
    };
    // The second iteration handles a stream that turns out to be closed or refused in the first.
    for _ in 0..2 {
        let waiting = match sent.take() {
            Some(waiting) => waiting,
            None => {
                let Some(stream_manager) = node.stream_manager() else { break };
                let Some(pending) = stream_manager.pending(|| node.channel()) else { break };
                let now = Instant::now();
                let left = deadline.saturating_duration_since(now);
                let OutgoingCall { message, deadlines } =
                    OutgoingCall::new(request.clone(), &trace, now, left, deadline, may_shed);
                let Some(waiting) = pending.start(message, deadlines).await else { continue };
                waiting
            }
        };
        match wait_with_fallback(waiting, unary).await {
            Completion::Response(result) => return decode_response::<R>(result),
            Completion::Unary(response) => return response,
            Completion::Ended(end) => {
                if let Some(status) = status_of(end) {
                    return Err(status);
                }
            }
        }
    }
    let response = unary().await;
    if let Some(stream_manager) = node.stream_manager() {
        stream_manager.record_unary_result(response.is_ok());
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::with_retry_after;

    fn after_end(end: StreamEnd) -> Current {
        let (mut current, pending) = (Current::default(), PendingCalls::new());
        pending.end(end);
        current.on_stream_end(&pending);
        current
    }

    fn unary_for(current: &Current) -> Duration {
        current.unary_until.map_or(Duration::ZERO, |until| until - Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn busy_node_sets_the_fallback_period_up_to_the_maximum() {
        let busy = |after_ms| {
            let status = Status::resource_exhausted("too many streams");
            unary_for(&after_end(StreamEnd::Busy(with_retry_after(status, after_ms))))
        };
        assert_eq!(busy(250), Duration::from_millis(250));
        assert_eq!(busy(0), BUSY_FOR);
        assert_eq!(busy(u32::MAX), UNARY_FOR);
        assert_eq!(unary_for(&after_end(StreamEnd::Refused(Status::unimplemented("")))), UNARY_FOR);
    }

    #[tokio::test(start_paused = true)]
    async fn busy_node_does_not_count_as_a_broken_stream() {
        let current = after_end(StreamEnd::Busy(Status::resource_exhausted("too many streams")));
        assert_eq!((current.failed_streams, current.trial), (0, false));
        let current = after_end(StreamEnd::Broken(Status::unavailable("the stream ended")));
        assert_eq!((current.failed_streams, unary_for(&current)), (1, Duration::ZERO));
    }
}
