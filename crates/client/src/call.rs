//! Drives one call from its first attempt to its response, with retries and hedges.
//!
//! | result of an attempt              | crypto, batch, read | repeatable          | once       |
//! |-----------------------------------|---------------------|---------------------|------------|
//! | never sent: no connection         | next node           | next node           | next node  |
//! | never sent: certificate refused   | next node⁴          | next node⁴          | next node⁴ |
//! | sent, then the connection broke   | next node¹          | next node           | unknown    |
//! | `UNAVAILABLE`                     | next node¹          | leader or next node | unknown³   |
//! | `RATE_LIMITED`                    | wait, retry⁵        | wait, retry⁵        | same⁵      |
//! | other `RESOURCE_EXHAUSTED`, delay | wait, next node¹    | fails               | fails      |
//! | `ABORTED`: `CONCURRENT_CHANGE`    | next node¹          | next node, 10 tries | fails      |
//! | other `ABORTED`, `INTERNAL`       | next node¹          | fails               | fails      |
//! | checksum mismatch, `DATA_LOSS`    | next node¹          | next node           | next node² |
//! | any other error                   | fails               | fails               | fails      |
//!
//! "Unknown" means that the call fails with [`crate::Outcome::Unknown`].
//!
//! 1. At most [`ATTEMPTS_MAX`] attempts, and each after the first costs a token of the retry
//!    budget. A crypto call pays no token after `UNAVAILABLE` with a retry delay, by which a node
//!    reports that its HSM is unavailable. Other nodes are then preferred.
//! 2. A node returns `DATA_LOSS` before it does anything. If the response was corrupted instead,
//!    the call is not sent again.
//! 3. If the node guarantees that nothing was changed, the call goes to the next node. At most
//!    [`ATTEMPTS_MAX`] attempts may fail on an unavailable HSM.
//! 4. The call fails once this has happened on every node, because waiting does not fix a
//!    certificate. If nodes refuse the caller's certificate, the call also fails when the remaining
//!    nodes are unreachable: they belong to the same cluster and would refuse it too.
//! 5. After the node's delay, as often as the deadline allows, even if the call is pinned.
//!
//! A batch response whose items have retryable errors is retried in the same way. If no node serves
//! every item, the response with the fewest failed items is returned.
//!
//! Once all nodes have been tried, each further attempt follows a short backoff, until the
//! deadline. A call that is pinned to one node gets one attempt.
//!
//! **Hedging.** If an attempt has no response after [`Shared::hedge_after`], it continues while
//! another attempt goes to a second node, in another zone if possible. A write is hedged at most
//! [`WRITE_HEDGES_MAX`] times. Other writes then avoid the slow node for a while
//! ([`Node::suspect`]): if it is a leader that became unresponsive, the other nodes hold the write
//! until the next election. A slow write never ejects a node, because the whole cluster may be
//! slow.
//!
//! A write that is retried after a failure may be hedged once more, even to the node where it
//! failed. Partitioned nodes hold a write for as long as the caller waits, and the nodes that can
//! commit it have usually failed it once, because they forwarded it to the lost leader.
//!
//! Writes have their own retry budget. While there is no leader every write is hedged, and that is
//! when crypto calls need their budget most.
//!
//! **Shedding.** A crypto call lets a node shed it instead of waiting for a slow disk
//! ([`Shared::may_shed`]). A shed attempt counts as never made: it costs no token, and the call may
//! return to that node if there is no better one. The node must then serve it. After [`SHEDS_MAX`]
//! sheds, so must every other node.
//!
//! **Revocations.** `NOT_IN_FORCE` extends the default deadline to [`REVOCATION_LIMIT`], so that
//! the repeats outlast the default grace period of a node that is cut off. A pinned call is
//! repeated too. A revocation that may be sent only once has that deadline from the start.
//!
//! **Logins.** A client with a login first waits for a token. If a node refuses that token, the
//! call is made once more with the next one, within the same deadline.
//!
//! A call on a crypto stream makes its first attempt on a fast path ([`crate::exchange`]). It
//! enters this module, with that attempt, only if the attempt is slow or fails.

mod policy;
mod report;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use crate::client::Shared;
use crate::error::{Error, Outcome};
use crate::jitter::jitter;
use crate::message::{ChecksumMismatch, ResponseMessage};
use crate::node::Node;
use crate::pool::Avoid;
use crate::refusal::Refusal;
use crate::safety::Safety;

/// Maximum attempts of a crypto call or a read.
pub(crate) const ATTEMPTS_MAX: u32 = 3;
/// After this many sheds a call waits: all nodes may be slow, and each shed can take 25 ms.
const SHEDS_MAX: usize = 2;
/// The default deadline of calls that are not cryptographic.
pub(crate) const CONTROL_LIMIT: Duration = Duration::from_secs(10);
/// The default deadline of a revocation that is stored, but not in force yet.
pub(crate) const REVOCATION_LIMIT: Duration = Duration::from_secs(60);
/// Maximum hedges of a write.
const WRITE_HEDGES_MAX: u32 = 2;
/// How long a rejected write waits for its other attempts if its outcome is already unknown.
const SETTLE_MAX: Duration = Duration::from_millis(300);
/// The backoff before each attempt once all nodes have been tried. It doubles up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(80);

/// The parameters of a call, apart from its request.
pub(crate) struct CallOptions {
    pub(crate) safety: Safety,
    /// The time allowed for all attempts.
    pub(crate) limit: Duration,
    /// Whether the caller has left the limit at its default, which a revocation may exceed.
    pub(crate) is_default_limit: bool,
    /// The node that the call is pinned to, if any.
    pub(crate) pinned: Option<Arc<Node>>,
    /// Whether the call needs the token of the client's login, if the client has one.
    pub(crate) needs_login: bool,
}

/// Sends a request to a node, with the remaining time as its timeout. The flag says whether the
/// node may shed it.
pub(crate) type Send<'a, A> =
    &'a (dyn Fn(&Arc<Node>, Duration, bool) -> BoxFuture<'static, Result<A, Status>> + Sync);
/// Verifies the checksums of a response.
pub(crate) type Check<'a, A> = &'a (dyn Fn(&A) -> Result<(), ChecksumMismatch> + Sync);

/// The state of a call's first attempt when the retry logic takes over.
pub(crate) enum FirstAttempt<A> {
    /// No attempt has been made.
    NotStarted,
    /// The attempt has exceeded the hedge delay and is still in flight.
    Slow(Arc<Node>, BoxFuture<'static, Result<A, Status>>),
    /// The attempt has failed.
    Failed(Arc<Node>, Status),
}

/// Runs a call to completion. Its deadline counts from `started`.
pub(crate) async fn call<A: ResponseMessage>(
    shared: &Shared,
    options: &CallOptions,
    started: Instant,
    mut first_attempt: FirstAttempt<A>,
    send: Send<'_, A>,
    check: Check<'_, A>,
) -> Result<A, Error> {
    let session = shared.session(options);
    let is_unknown = |error: &Error| error.outcome() == Outcome::Unknown;
    let mut refusal: Option<Error> = None;
    let error = loop {
        let first = std::mem::replace(&mut first_attempt, FirstAttempt::NotStarted);
        let (is_sent, mut sent) = (!matches!(first, FirstAttempt::NotStarted), started);
        if let Some(session) = session.filter(|_| !is_sent) {
            if let Err(error) = session.until_signed_in(started, options.limit).await {
                break refusal.filter(is_unknown).unwrap_or(error);
            }
            sent = Instant::now();
        }
        let maybe_done = refusal.as_ref().is_some_and(is_unknown);
        let error = match attempts(shared, options, started, first, maybe_done, send, check).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        let Some(session) = session.filter(|_| error.is_unauthenticated()) else { break error };
        session.reject(sent);
        if refusal.is_some() || (is_unknown(&error) && !options.safety.repeats()) {
            break error;
        }
        refusal = Some(error);
    };
    shared.totals.failed_calls.add();
    Err(error)
}

/// Makes attempts until one decides the call. `maybe_done` is whether it may already be applied.
async fn attempts<A: ResponseMessage>(
    shared: &Shared,
    options: &CallOptions,
    started: Instant,
    first_attempt: FirstAttempt<A>,
    maybe_done: bool,
    send: Send<'_, A>,
    check: Check<'_, A>,
) -> Result<A, Error> {
    let mut state = CallState {
        shared,
        options,
        send,
        check,
        started,
        limit: options.limit,
        deadline: started + options.limit,
        pending: FuturesUnordered::new(),
        pending_nodes: Vec::new(),
        avoid: Avoid { suspected: options.safety.writes(), ..Avoid::default() },
        backoff: BACKOFF_MIN,
        is_backing_off: false,
        tried_since_backoff: Vec::new(),
        attempts: 0,
        hsm_failures: 0,
        shed_by: Vec::new(),
        conflicts: 0,
        has_attempted: false,
        hedges: 0,
        hedge_at: started,
        maybe_done,
        is_settling: false,
        refused: Vec::new(),
        unreachable: Vec::new(),
        has_connected: false,
        failed_on_certificates: false,
        last_failure: None,
        partial: None,
    };
    let result = state.run(first_attempt).await;
    match state.partial.take() {
        Some((_, response)) if result.is_err() => {
            shared.observe_state_index(response.state_index());
            Ok(response)
        }
        _ => result,
    }
}

/// Turns a corrupted response into `DATA_LOSS`, the status that a node returns for a corrupted
/// request.
pub(crate) fn checked<A>(
    response: A,
    check: impl FnOnce(&A) -> Result<(), ChecksumMismatch>,
) -> Result<A, Status> {
    match check(&response) {
        Ok(()) => Ok(response),
        Err(ChecksumMismatch(field)) => Err(Status::data_loss(format!("{field} was corrupted"))),
    }
}

/// A finished attempt.
struct FinishedAttempt<A> {
    node: Arc<Node>,
    cause: Cause,
    started: Instant,
    result: Result<A, Status>,
}

/// Why an attempt was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// It is the first attempt, or a retry after a failure.
    Sequential,
    /// Another attempt has exceeded the hedge delay.
    Hedge,
}

/// All attempts of one call.
struct CallState<'a, A> {
    shared: &'a Shared,
    options: &'a CallOptions,
    send: Send<'a, A>,
    check: Check<'a, A>,
    started: Instant,
    /// The time allowed for all attempts.
    limit: Duration,
    deadline: Instant,
    pending: FuturesUnordered<BoxFuture<'a, FinishedAttempt<A>>>,
    /// The nodes of the attempts in flight, oldest first.
    pending_nodes: Vec<Arc<Node>>,
    avoid: Avoid,
    backoff: Duration,
    /// Whether all nodes have been tried, so that each further attempt needs a backoff.
    is_backing_off: bool,
    /// The nodes tried since the last backoff. Leader hints must not bounce a call between them.
    tried_since_backoff: Vec<Arc<Node>>,
    attempts: u32,
    /// Attempts that failed on an unavailable HSM. Counted separately, because a write may spend
    /// any number of attempts waiting for a leader.
    hsm_failures: u32,
    /// The nodes that shed an attempt.
    shed_by: Vec<Arc<Node>>,
    /// Attempts of a write that failed with `CONCURRENT_CHANGE`.
    conflicts: u32,
    has_attempted: bool,
    hedges: u32,
    /// When to hedge, if the attempts in flight still have no response.
    hedge_at: Instant,
    /// Whether an attempt was sent and its outcome is unknown.
    maybe_done: bool,
    /// Whether a rejected write is waiting for its attempts in flight.
    is_settling: bool,
    /// The nodes whose connection failed on a certificate.
    refused: Vec<(Arc<Node>, Refusal)>,
    /// The nodes whose connection failed for another reason.
    unreachable: Vec<Arc<Node>>,
    /// Whether any node accepted a connection.
    has_connected: bool,
    /// Whether the call is failing because of refused certificates.
    failed_on_certificates: bool,
    /// The last error and its node.
    last_failure: Option<(Arc<Node>, Status)>,
    /// The batch response with the fewest unserved items, and their number. It is returned if no
    /// attempt succeeds.
    partial: Option<(usize, A)>,
}

/// What to do after an attempt failed.
enum NextStep {
    /// Retry now.
    Retry,
    /// Retry at this time.
    RetryAt(Instant),
    /// Do not retry, but an attempt in flight may still succeed.
    Wait,
    /// A write was rejected. Start no more attempts, and wait for those in flight: only their
    /// results tell whether the write was applied. Keep-alive pings end those to dead nodes.
    Settle,
    /// Fail the call; no other node would respond differently.
    Fail,
}

impl<'a, A: ResponseMessage> CallState<'a, A> {
    async fn run(&mut self, first_attempt: FirstAttempt<A>) -> Result<A, Error> {
        let mut resume_at = match first_attempt {
            FirstAttempt::NotStarted => self.start().err(),
            FirstAttempt::Slow(node, response) => {
                self.adopt(node, response);
                None
            }
            FirstAttempt::Failed(node, status) => {
                self.count(&node);
                let step = self.on_failure(&node, &status);
                self.last_failure = Some((node, status));
                self.apply_step(step, None)?
            }
        };
        loop {
            let hedging = resume_at.is_none() && !self.is_settling && self.may_hedge();
            tokio::select! {
                biased;
                Some(finished) = self.pending.next() => {
                    self.pending_nodes.retain(|node| !Arc::ptr_eq(node, &finished.node));
                    match self.on_result(finished) {
                        Ok(response) => return Ok(response),
                        Err(step) => resume_at = self.apply_step(step, resume_at)?,
                    }
                }
                () = sleep_until(self.deadline), if self.is_settling => return Err(self.error()),
                // Checked before the next attempt, which would have no time left and would make the
                // outcome unknown.
                () = sleep_until(self.deadline) => return Err(self.deadline_error()),
                () = sleep_until(resume_at.unwrap_or(self.deadline)), if resume_at.is_some() => {
                    resume_at = self.resume().err();
                }
                () = sleep_until(self.hedge_at), if hedging => self.hedge(),
            }
        }
    }

    /// Acts on the decision after a failed attempt. Returns when the next attempt is due, if later.
    fn apply_step(
        &mut self,
        step: NextStep,
        resume_at: Option<Instant>,
    ) -> Result<Option<Instant>, Error> {
        if self.is_settling {
            return self.settle();
        }
        match step {
            NextStep::Settle => self.settle(),
            NextStep::Retry => Ok(self.start().err()),
            NextStep::RetryAt(resume_at) => Ok(Some(resume_at)),
            NextStep::Wait if resume_at.is_some() || !self.pending.is_empty() => Ok(resume_at),
            NextStep::Wait | NextStep::Fail => Err(self.error()),
        }
    }

    /// Lets a rejected write wait for its attempts in flight. A partitioned node holds one until
    /// the deadline, which is worth waiting for only if the outcome can still be `NotDone`.
    fn settle(&mut self) -> Result<Option<Instant>, Error> {
        self.is_settling = true;
        if self.maybe_done {
            self.deadline = self.deadline.min(Instant::now() + SETTLE_MAX);
        }
        if self.pending.is_empty() { Err(self.error()) } else { Ok(None) }
    }

    /// Takes over an attempt in flight that has already exceeded the hedge delay.
    fn adopt(&mut self, node: Arc<Node>, response: BoxFuture<'static, Result<A, Status>>) {
        self.count(&node);
        self.track_attempt(node, Cause::Sequential, self.started, response);
        if Instant::now() < self.deadline && self.may_hedge() {
            self.hedge();
        }
    }

    /// Starts an attempt. If all nodes have been tried, returns the end of the backoff as `Err`.
    fn start(&mut self) -> Result<(), Instant> {
        // A new leader hint is followed without a backoff.
        if self.is_backing_off && self.untried_leader().is_none() {
            return Err(self.next_backoff());
        }
        let node = self.choose().ok_or_else(|| self.next_backoff())?;
        self.start_attempt(node, Cause::Sequential);
        Ok(())
    }

    fn next_backoff(&mut self) -> Instant {
        self.is_backing_off = true;
        let resume_at = Instant::now() + jitter(self.backoff);
        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
        resume_at
    }

    /// Starts the attempt that follows a backoff.
    fn resume(&mut self) -> Result<(), Instant> {
        self.tried_since_backoff.clone_from(&self.pending_nodes);
        let node = self.choose().or_else(|| {
            self.avoid.tried.clone_from(&self.pending_nodes);
            self.choose()
        });
        // If there is no node, every node already has an attempt in flight.
        let node = node.ok_or_else(|| self.next_backoff())?;
        self.start_attempt(node, Cause::Sequential);
        Ok(())
    }

    fn choose(&self) -> Option<Arc<Node>> {
        if let Some(pinned) = &self.options.pinned {
            return Some(Arc::clone(pinned));
        }
        self.untried_leader().or_else(|| self.shared.pool.choose(&self.avoid, Instant::now()))
    }

    /// Returns the leader, if this call is a write that has not tried it since the last backoff.
    fn untried_leader(&self) -> Option<Arc<Node>> {
        if !self.options.safety.writes() || self.options.pinned.is_some() {
            return None;
        }
        let leader = self.shared.pool.leader(Instant::now());
        leader.filter(|node| !self.tried_since_backoff.iter().any(|tried| Arc::ptr_eq(tried, node)))
    }

    fn start_attempt(&mut self, node: Arc<Node>, cause: Cause) {
        node.counters.attempts.add();
        match cause {
            Cause::Hedge => node.counters.hedges.add(),
            Cause::Sequential if self.has_attempted => {
                node.counters.retries.add();
                // The retry may reach a partitioned node, so allow one more hedge.
                self.hedges = self.hedges.min(WRITE_HEDGES_MAX - 1);
            }
            Cause::Sequential => {}
        }
        self.count(&node);
        let started = Instant::now();
        let may_shed = self.shed_by.len() < SHEDS_MAX
            && !self.was_shed_by(&node)
            && self.shared.may_shed(self.options, &node, started);
        let left = self.deadline.saturating_duration_since(started);
        let sending = (self.send)(&node, left, may_shed);
        self.track_attempt(node, cause, started, sending);
    }

    fn was_shed_by(&self, node: &Arc<Node>) -> bool {
        self.shed_by.iter().any(|shed_by| Arc::ptr_eq(shed_by, node))
    }

    fn count(&mut self, node: &Arc<Node>) {
        self.attempts += 1;
        self.has_attempted = true;
        self.avoid.tried.push(Arc::clone(node));
        self.tried_since_backoff.push(Arc::clone(node));
        self.avoid.zones = true;
    }

    fn track_attempt(
        &mut self,
        node: Arc<Node>,
        cause: Cause,
        started: Instant,
        sending: BoxFuture<'static, Result<A, Status>>,
    ) {
        // Each attempt gets the full hedge delay, even after a backoff.
        self.hedge_at = Instant::now() + self.hedge_after();
        self.pending_nodes.push(Arc::clone(&node));
        let guard = node.enter(started);
        let attempt = async move {
            let result = sending.await;
            drop(guard);
            FinishedAttempt { node, cause, started, result }
        };
        self.pending.push(attempt.boxed());
    }

    fn may_hedge(&self) -> bool {
        let more = if self.options.safety.writes() {
            self.hedges < WRITE_HEDGES_MAX
        } else {
            self.attempts < ATTEMPTS_MAX
        };
        more && self.options.safety.repeats()
            && self.options.pinned.is_none()
            && !self.pending.is_empty()
    }

    fn hedge(&mut self) {
        self.hedges += 1;
        let now = Instant::now();
        self.hedge_at = now + self.hedge_after();
        if self.options.safety.writes() {
            self.pending_nodes.iter().for_each(|node| node.suspect(now));
        }
        let Some(node) = self.choose_for_hedge(now) else { return };
        if self.shared.spend(self.options.safety) {
            self.start_attempt(node, Cause::Hedge);
        }
    }

    fn choose_for_hedge(&self, now: Instant) -> Option<Arc<Node>> {
        if self.options.safety.writes() && self.last_failure.is_some() {
            // A node that failed this write may know a leader by now, so avoid only the nodes that
            // have an attempt in flight.
            let avoid = Avoid { tried: self.pending_nodes.clone(), zones: true, suspected: false };
            return self.shared.pool.choose(&avoid, now);
        }
        self.shared.pool.choose(&self.avoid, now)
    }

    fn hedge_after(&self) -> Duration {
        self.shared.hedge_after(self.options.safety)
    }
}

#[cfg(test)]
mod tests;
