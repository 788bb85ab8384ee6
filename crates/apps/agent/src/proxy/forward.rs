//! The attempts of a request. The Rust client chooses their nodes and times.
//!
//! A request that may run on several nodes carries the read-only header. If a node responds 428,
//! the request turns out to be a write, and starts again as one. A write is never hedged, and goes
//! to a second node only if the first certainly changed nothing.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Request, Response, StatusCode, Version};
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::{Code, Status};
use twinkeep_client::{Client, Outcome, Routed, Safety};
use twinkeep_proto::metadata::{NOT_DONE, PUSHBACK_MS};

use super::classify::{Api, Class};
use super::error::Error;
use super::probe::Probe;
use super::timing::{DEADLINE, RETRY_FOR, Timing, WITHOUT_LEADER};
use super::upstream::{Connection, Target, Upstream, never_sent};

// The gateway's `routing` module describes these headers.
pub(super) const MIN_STATE_INDEX: HeaderName =
    HeaderName::from_static("x-twinkeep-min-state-index");
pub(super) const READ_ONLY: HeaderName = HeaderName::from_static("x-twinkeep-read-only");
pub(super) const TIME_LEFT_MS: HeaderName = HeaderName::from_static("x-twinkeep-time-left-ms");
pub(super) const STATE_INDEX: HeaderName = HeaderName::from_static("x-twinkeep-state-index");
pub(super) const STALE: HeaderName = HeaderName::from_static("x-twinkeep-stale");
pub(super) const CODE: HeaderName = HeaderName::from_static("x-twinkeep-code");
pub(super) const RETRY_AFTER_MS: HeaderName = HeaderName::from_static("x-twinkeep-retry-after-ms");

const READY_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Forwarder {
    client: Client,
    upstream: Upstream,
    probe: Probe,
    /// The highest index of any response. It is separate from the client's, so that applications
    /// do not wait for state that only the agent's own calls have seen.
    state_index: AtomicU64,
}

/// One request and its attempts.
struct Call {
    forwarder: Arc<Forwarder>,
    api: Api,
    class: Class,
    request: Request<Bytes>,
    started: Instant,
    timing: Timing,
    /// Held by each attempt of an expensive request, so that a hedge waits for a failure.
    exclusive: tokio::sync::Mutex<()>,
    /// The nodes that have seen the request's nonce, and would refuse it now.
    nonce_used_at: Mutex<Vec<String>>,
    /// A node's response, which the application gets if no attempt succeeds.
    failed_response: Mutex<Option<Response<Bytes>>>,
    last_error: Mutex<String>,
}

impl Forwarder {
    pub(super) fn new(client: Client, upstream: Upstream) -> Self {
        Self { client, upstream, probe: Probe::default(), state_index: AtomicU64::new(0) }
    }

    /// Returns why no request would reach a ready node.
    pub(super) fn problem(&self) -> Option<&'static str> {
        if self.client.activity().nodes.iter().all(|node| node.is_ejected) {
            return Some("no node is reachable and unsealed");
        }
        (!self.probe.passes()).then_some("no node is ready on proxy.node-port; see the agent's log")
    }

    pub(super) async fn keep_probing(&self) -> Infallible {
        self.probe.repeat(&self.client, &self.upstream).await
    }

    pub(super) async fn forward(
        self: &Arc<Self>,
        api: Api,
        instance: Option<Arc<str>>,
        mut head: Parts,
        body: Bytes,
    ) -> Result<Response<Bytes>, Error> {
        let class = api.classify(&head, &body);
        head.version = Version::HTTP_2;
        head.headers.insert(MIN_STATE_INDEX, self.state_index.load(Ordering::Relaxed).into());
        let request = Request::from_parts(head, body);
        if api != Api::Vault || class == Class::Write {
            return self.route(api, class, &instance, request).await;
        }
        let mut read_only = request.clone();
        read_only.headers_mut().insert(READ_ONLY, 1.into());
        let response = self.route(api, class, &instance, read_only).await?;
        match response.status() {
            StatusCode::PRECONDITION_REQUIRED => {
                self.route(api, Class::Write, &instance, request).await
            }
            _ => Ok(response),
        }
    }

    async fn route(
        self: &Arc<Self>,
        api: Api,
        class: Class,
        instance: &Option<Arc<str>>,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Error> {
        let timing = Timing::of(api, request.headers());
        let call = Arc::new(Call {
            forwarder: Arc::clone(self),
            api,
            class,
            request,
            started: Instant::now(),
            timing,
            exclusive: Default::default(),
            nonce_used_at: Mutex::default(),
            failed_response: Mutex::default(),
            last_error: Mutex::default(),
        });
        let safety = match class {
            Class::Crypto => Safety::Crypto,
            Class::Batch | Class::Expensive => Safety::Batch,
            Class::Read => Safety::Read,
            Class::Write => Safety::Once,
        };
        let send = |node: &str| Arc::clone(&call).attempt((node.into(), instance.clone())).boxed();
        let client = self.client.with_deadline(timing.deadline(class));
        let mut response = match client.route(safety, send).await {
            Ok(response) => response,
            Err(error) if error.outcome() == Outcome::Unknown => return Err(error.into()),
            Err(error) => call.failed_response.lock().take().ok_or(error)?,
        };
        if response.headers().contains_key(STATE_INDEX) {
            self.probe.request_served();
        }
        let index = number(response.headers(), STATE_INDEX).unwrap_or(0);
        self.state_index.fetch_max(index, Ordering::Relaxed);
        // The node may have replicated the write before it lost its leader.
        let may_be_applied = matches!(response.status().as_u16(), 500 | 503)
            && !response.headers().contains_key(NOT_DONE);
        if api == Api::Vault && class == Class::Write && may_be_applied {
            return Err(Error::outcome_unknown(String::from_utf8_lossy(response.body()).trim()));
        }
        *response.version_mut() = Version::HTTP_11;
        Ok(response)
    }
}

impl Call {
    async fn attempt(self: Arc<Self>, target: Target) -> Result<Routed<Response<Bytes>>, Status> {
        if self.is_too_late() || self.nonce_used_at.lock().contains(&target.0) {
            // This code ends a write, uses up a read's attempts, and does not eject the node.
            return Err(Status::aborted(self.last_error.lock().clone()));
        }
        let _exclusive = match self.class {
            Class::Expensive => Some(self.exclusive.lock().await),
            _ => None,
        };
        let response = self.send(&target).await.inspect_err(|status| {
            let cause = std::error::Error::source(status).map(ToString::to_string);
            let cause = cause.as_deref().unwrap_or(status.message());
            tracing::debug!(node = target.0, cause, "an attempt failed");
            *self.last_error.lock() = cause.to_owned();
        })?;
        let is_stale = number(response.headers(), STALE).map(|stale| stale > 0);
        Ok(Routed { response, is_stale })
    }

    fn is_too_late(&self) -> bool {
        let elapsed = self.started.elapsed();
        elapsed > RETRY_FOR
            || (self.class == Class::Write
                && elapsed > self.timing.write_limit
                && !self.last_error.lock().is_empty())
    }

    async fn send(&self, target: &Target) -> Result<Response<Bytes>, Status> {
        let mut connection = self.forwarder.upstream.connect(target).await?;
        let lacks_leader = self.class == Class::Write && !check_ready(&mut connection).await?;
        if lacks_leader && self.started.elapsed() < self.timing.leader_wait {
            return Err(not_done("the node has lost contact with the leader"));
        }
        if self.api == Api::AlibabaOpen {
            self.nonce_used_at.lock().push(target.0.clone());
        }
        let response = match self.class {
            Class::Write => self.write(connection, lacks_leader).await?,
            _ => connection.send(self.request.clone()).await?,
        };
        if response.status() == StatusCode::PRECONDITION_FAILED {
            return Err(not_done("the node's state is older than what this agent has seen"));
        }
        // A node without a leader was the last resort.
        let Some(status) = retryable(self.class, &response).filter(|_| !lacks_leader) else {
            return Ok(response);
        };
        *self.failed_response.lock() = Some(response);
        Err(status)
    }

    async fn write(
        &self,
        mut connection: Connection,
        lacks_leader: bool,
    ) -> Result<Response<Bytes>, Status> {
        let left = self.timing.write_limit.saturating_sub(self.started.elapsed());
        let left = if lacks_leader { left.min(WITHOUT_LEADER) } else { left };
        let mut request = self.request.clone();
        request.headers_mut().insert(TIME_LEFT_MS, (left.as_millis() as u64).into());
        // The request outlasts the agent's deadline: cancelling it could leave an action half done.
        match tokio::spawn(timeout(DEADLINE, async move { connection.send(request).await })).await {
            Ok(Ok(result)) => result,
            _ => Err(Status::deadline_exceeded("the node did not respond")),
        }
    }
}

/// Spends a round trip to keep a write away from a silent or sealed node, where it would be lost.
/// Returns whether the node is in contact with a leader.
async fn check_ready(connection: &mut Connection) -> Result<bool, Status> {
    match timeout(READY_TIMEOUT, connection.readiness()).await {
        Ok(Ok(response)) if response.status().is_success() => {
            Ok(number(response.headers(), STALE) != Some(1))
        }
        Ok(Ok(_)) => Err(not_done("the node is sealed or not ready")),
        Ok(Err(_)) => Err(never_sent("the connection to the node has closed")),
        // The node is not ejected, because all streams of the connection may just be busy.
        Err(_) => Err(not_done("the node does not respond")),
    }
}

/// Returns the gRPC status of a response that another node may improve on.
pub(super) fn retryable(class: Class, response: &Response<Bytes>) -> Option<Status> {
    let headers = response.headers();
    let code = match response.status().as_u16() {
        ..400 => return None,
        503 => Code::Unavailable,
        _ => Code::from(i32::try_from(number(headers, CODE)?).ok()?),
    };
    let message = format!("the node responded {}", response.status());
    let mut status = match (class, code) {
        (Class::Write, Code::Unavailable) if headers.contains_key(NOT_DONE) => not_done(&message),
        (Class::Write, _) => return None,
        (_, Code::Unavailable | Code::Aborted | Code::Internal | Code::DeadlineExceeded) => {
            Status::new(code, message)
        }
        _ => return None,
    };
    if let Some(delay) = number(headers, RETRY_AFTER_MS) {
        status.metadata_mut().insert(PUSHBACK_MS, delay.into());
    }
    Some(status)
}

fn not_done(message: &str) -> Status {
    let mut status = Status::unavailable(message);
    status.metadata_mut().insert(NOT_DONE, 1.into());
    status
}

fn number(headers: &HeaderMap, name: HeaderName) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
