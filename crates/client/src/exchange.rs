//! The ways to send a call: unary, over the crypto stream, or as a server-streaming RPC.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use crate::call::{CallOptions, FirstAttempt, call, checked};
use crate::channel::Channel;
use crate::client::{Client, Shared};
use crate::error::{Error, Outcome};
use crate::message::{RequestMessage, ResponseMessage};
use crate::node::{InFlightGuard, Node};
use crate::pool::{Avoid, Pick};
use crate::safety::Safety;
use crate::stream::{
    CallEvent, OutgoingCall, ResponseFuture, Streamed, attempt, decode_response, status_of,
};
use crate::trace::{Trace, unary_request};

impl Client {
    /// Makes a unary call.
    pub(crate) async fn exchange<R, F>(
        &self,
        safety: fn(&R) -> Safety,
        mut request: R,
        send: fn(Channel, Request<R>) -> F,
    ) -> Result<R::Response, Error>
    where
        R: RequestMessage,
        F: Future<Output = Result<Response<R::Response>, Status>> + Send + 'static,
    {
        self.fill(&mut request);
        let trace = self.trace();
        let sending = |node: &Arc<Node>, left, may_shed| {
            let request = unary_request(request.clone(), left, Some(&trace), may_shed);
            let responding = send(node.channel(), request);
            async move { Ok(responding.await?.into_inner()) }.boxed()
        };
        let options = self.options(safety(&request));
        let check = |response: &_| request.check(response);
        call(&self.shared, &options, Instant::now(), FirstAttempt::NotStarted, &sending, &check)
            .await
    }

    /// Makes a call over a node's crypto stream, or a unary call if the node has no stream.
    ///
    /// Nearly every call gets a timely response from the first node. The first attempt therefore
    /// runs here, without the state that retries and hedges need.
    pub(crate) async fn streamed<R, F>(
        &self,
        safety: fn(&R) -> Safety,
        mut request: R,
        send: fn(Channel, Request<R>) -> F,
    ) -> Result<R::Response, Error>
    where
        R: Streamed,
        F: Future<Output = Result<Response<R::Response>, Status>> + Send + 'static,
    {
        self.fill(&mut request);
        let trace = self.trace();
        let options = self.options(safety(&request));
        let started = Instant::now();
        let sending = |node: &Arc<Node>, left, may_shed| {
            let (request, trace) = (request.clone(), trace.clone());
            attempt(Arc::clone(node), request, trace, left, may_shed, send, None).boxed()
        };
        let first_attempt =
            match FastAttempt::start(&self.shared, &options, &request, &trace, started) {
                None => FirstAttempt::NotStarted,
                Some(first) => match first.wait(&self.shared, &options, &request, started).await {
                    Ok(response) => return Ok(response),
                    // The attempt stays in flight alongside further attempts.
                    Err(Incomplete::Slow(FastAttempt { guard, waiting })) => {
                        let node = Arc::clone(guard.node());
                        let (request, trace, sent) =
                            (request.clone(), trace.clone(), Some(waiting));
                        let (left, may_shed) =
                            (options.limit, self.shared.may_shed(&options, &node, started));
                        let response =
                            attempt(Arc::clone(&node), request, trace, left, may_shed, send, sent);
                        FirstAttempt::Slow(node, response.boxed())
                    }
                    Err(Incomplete::Failed(node, status)) => FirstAttempt::Failed(node, status),
                    Err(Incomplete::NoStream) => FirstAttempt::NotStarted,
                },
            };
        let check = |response: &_| request.check(response);
        // Boxed, to keep the future of the fast path small.
        Box::pin(call(&self.shared, &options, started, first_attempt, &sending, &check)).await
    }

    /// Starts a server-streaming call.
    pub(crate) async fn stream<R, F>(
        &self,
        mut request: R,
        send: fn(Channel, Request<R>) -> F,
    ) -> Result<Answers<R::Response>, Error>
    where
        R: RequestMessage,
        F: Future<Output = Result<Response<Streaming<R::Response>>, Status>> + Send + 'static,
    {
        self.fill(&mut request);
        // A stream outlives the deadline for opening it, so the request carries no timeout.
        let sending = |node: &Arc<Node>, _, _| {
            let opening = send(node.channel(), Request::new(request.clone()));
            let node = Arc::clone(node);
            async move { Ok(OpenedStream(opening.await?.into_inner(), node)) }.boxed()
        };
        let options = self.options(Safety::Read);
        let started = Instant::now();
        let opened =
            call(&self.shared, &options, started, FirstAttempt::NotStarted, &sending, &|_| Ok(()))
                .await?;
        let OpenedStream(stream, node) = opened;
        Ok(Answers { stream, node, shared: Arc::clone(&self.shared) })
    }
}

/// The first attempt of a call over a stream.
struct FastAttempt {
    guard: InFlightGuard,
    waiting: ResponseFuture,
}

/// Why the first attempt did not complete the call.
enum Incomplete {
    /// There is no response yet.
    Slow(FastAttempt),
    /// It failed.
    Failed(Arc<Node>, Status),
    /// The node turned out to have no stream, so no attempt was made.
    NoStream,
}

impl FastAttempt {
    /// Starts the attempt, if the best node has a stream with a free slot.
    fn start<R: Streamed>(
        shared: &Shared,
        options: &CallOptions,
        request: &R,
        trace: &Trace,
        now: Instant,
    ) -> Option<Self> {
        if shared.session(options).is_some_and(|session| !session.has_token()) {
            return None;
        }
        let (node, picked) = match &options.pinned {
            Some(pinned) => (Arc::clone(pinned), None),
            None => {
                let picked = shared.pool.pick(&Avoid::default(), now)?;
                (Arc::clone(&picked.node), Some(picked))
            }
        };
        let hedge_delay = if options.pinned.is_some() {
            options.limit
        } else {
            shared.hedge_after(options.safety)
        };
        let slow_at = now + hedge_delay.min(options.limit);
        let may_shed = shared.may_shed(options, &node, now);
        let outgoing =
            || OutgoingCall::new(request.clone(), trace, now, options.limit, slow_at, may_shed);
        let waiting = node.stream_manager()?.try_start(|| node.channel(), outgoing)?;
        picked.map(Pick::take);
        node.counters.attempts.add();
        Some(Self { guard: node.enter(now), waiting })
    }

    /// Waits for the response until the hedge delay has passed.
    async fn wait<R: Streamed>(
        mut self,
        shared: &Shared,
        options: &CallOptions,
        request: &R,
        started: Instant,
    ) -> Result<R::Response, Incomplete> {
        let failed =
            |first: &Self, status| Incomplete::Failed(Arc::clone(first.guard.node()), status);
        let result = match (&mut self.waiting).await {
            CallEvent::Responded(result) => result,
            CallEvent::Slow | CallEvent::Suspected => return Err(Incomplete::Slow(self)),
            CallEvent::Ended(end) => {
                let incomplete = status_of(end).map(|status| failed(&self, status));
                return Err(incomplete.unwrap_or(Incomplete::NoStream));
            }
        };
        let response = decode_response::<R>(result)
            .and_then(|response| checked(response, |response| request.check(response)))
            .map_err(|status| failed(&self, status))?;
        self.guard.node().succeeded();
        self.guard.node().record_state_age(response.state_age_ms());
        shared.budget(options.safety).refund();
        shared.record_latency(options.safety, started.elapsed());
        shared.observe_state_index(response.state_index());
        Ok(response)
    }
}

/// A newly opened stream, which has no `state_index` yet.
struct OpenedStream<T>(Streaming<T>, Arc<Node>);

impl<T: Send + 'static> ResponseMessage for OpenedStream<T> {
    fn state_index(&self) -> u64 {
        0
    }
}

/// The responses of a server-streaming call, all from one node.
pub struct Answers<T> {
    stream: Streaming<T>,
    node: Arc<Node>,
    shared: Arc<Shared>,
}

impl<T> fmt::Debug for Answers<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Answers")
    }
}

#[expect(private_bounds, reason = "only the service's responses implement it")]
impl<T: ResponseMessage> Answers<T> {
    /// Waits for the next response; `None` at the end of the stream.
    ///
    /// # Errors
    /// [`Error`] if the node fails or the connection breaks. The stream is then closed; make the
    /// call again to continue.
    pub async fn next(&mut self) -> Result<Option<T>, Error> {
        let next = self.stream.message().await;
        let next = next.map_err(|status| {
            Error::of(&status, 1, Outcome::NotDone, Duration::ZERO, self.shared.request_ids)
        })?;
        if let Some(response) = &next {
            self.shared.observe_state_index(response.state_index());
        }
        Ok(next)
    }

    /// Returns the stream and its node, for a reader that must not keep the client alive.
    pub(crate) fn into_inner(self) -> (Streaming<T>, Arc<Node>) {
        (self.stream, self.node)
    }
}
