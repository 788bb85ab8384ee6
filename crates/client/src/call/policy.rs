//! Decides what the result of an attempt means for its call and for the node's health. This
//! implements the table in [`super`].

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tonic::{Code, Status};
use twinkeep_proto::metadata;

use super::{ATTEMPTS_MAX, CallState, Cause, FinishedAttempt, NextStep, REVOCATION_LIMIT, checked};
use crate::error::{is_transport_error, never_sent, not_done, retry_after};
use crate::jitter::jitter;
use crate::message::{ResponseMessage, Unserved};
use crate::node::Node;
use crate::reason::{is_concurrent_change, is_not_in_force, is_rate_limited, is_shed};
use crate::refusal::{Refusal, Refuser};

/// Terraform applies ten changes at a time, and each may change the caller's own access.
const CONFLICT_ATTEMPTS_MAX: u32 = 10;
/// A rate-limited call is retried only with this much time left: a write that runs into its
/// deadline has an unknown outcome.
const RATE_LIMITED_TIME_LEFT_MIN: Duration = Duration::from_millis(250);
/// A node gives up on a revocation shortly before the deadline, and would do so again at once.
const REVOCATION_TIME_LEFT_MIN: Duration = Duration::from_secs(1);

impl<A: ResponseMessage> CallState<'_, A> {
    pub(super) fn on_result(&mut self, finished: FinishedAttempt<A>) -> Result<A, NextStep> {
        let FinishedAttempt { node, cause, started, result } = finished;
        let responded = result.is_ok();
        match result.and_then(|response| checked(response, self.check)) {
            Ok(response) => {
                node.record_state_age(response.state_age_ms());
                if self.options.pinned.is_none()
                    && let Some(Unserved { items, partly, status }) = response.unserved()
                {
                    let step = self.on_failure(&node, &status);
                    if partly {
                        // The node is healthy and the response is partly usable, so shorten the
                        // wait for a better one.
                        node.succeeded();
                        self.deadline = self.deadline.min(Instant::now() + 2 * self.hedge_after());
                    }
                    self.last_failure = Some((node, status));
                    if self.partial.as_ref().is_none_or(|(least, _)| items < *least) {
                        self.partial = Some((items, response));
                    }
                    return Err(step);
                }
                self.on_success(&node, cause, started);
                self.shared.observe_state_index(response.state_index());
                if response.is_single_zone() {
                    self.shared.totals.single_zone_writes.add();
                }
                Ok(response)
            }
            Err(status) => {
                // A corrupted response still means that the node executed the request.
                self.maybe_done |= responded && self.options.safety.writes();
                let step = self.on_failure(&node, &status);
                self.record_failure(node, status);
                Err(step)
            }
        }
    }

    /// Records the error to report to the caller: the latest, unless an earlier one is more
    /// informative.
    fn record_failure(&mut self, node: Arc<Node>, status: Status) {
        let is_connect_error = never_sent(&status) && Refusal::of(&node.address, &status).is_none();
        let has_response =
            self.last_failure.as_ref().is_some_and(|(_, last)| !is_transport_error(last));
        // A rejected write reports the rejection, not the errors of its other attempts.
        let keeps_earlier = self.is_settling || (is_connect_error && has_response);
        if !keeps_earlier {
            self.last_failure = Some((node, status));
        }
    }

    fn on_success(&self, node: &Node, cause: Cause, started: Instant) {
        node.succeeded();
        if cause == Cause::Hedge {
            node.counters.hedges_won.add();
        }
        self.shared.budget(self.options.safety).refund();
        self.shared.record_latency(self.options.safety, started.elapsed());
        // Attempts that started earlier and are still in flight lost to this hedge.
        let earlier =
            self.avoid.tried.iter().take_while(|tried| !std::ptr::eq(tried.as_ref(), node));
        let is_pending = |tried: &&Arc<Node>| {
            self.pending_nodes.iter().any(|pending| Arc::ptr_eq(pending, tried))
        };
        let mut losers = earlier.filter(is_pending).peekable();
        if !self.options.safety.writes() {
            losers.for_each(|slow| slow.out_hedged());
        } else if losers.peek().is_some() {
            // The node that did not respond has failed or lost leadership, perhaps with its whole
            // zone. Start the next write where this one succeeded, instead of waiting for each of
            // those nodes in turn.
            self.shared.pool.set_leader(&node.address);
        }
    }

    pub(super) fn on_failure(&mut self, node: &Arc<Node>, status: &Status) -> NextStep {
        let safety = self.options.safety;
        if never_sent(status) {
            node.unreachable();
            self.shared.pool.forget_leader(node);
            self.attempts -= 1;
            return self.on_connect_failure(node, Refusal::of(&node.address, status));
        }
        self.has_connected = true;
        if is_transport_error(status) {
            node.failed();
            self.shared.pool.forget_leader(node);
            self.maybe_done |= safety.writes();
            return self.retry_if(safety.repeats());
        }
        let is_hsm_unavailable = retry_after(status).is_some()
            && (safety.crypto() || (!safety.repeats() && not_done(status)));
        match status.code() {
            // Once per node, which bounds these retries even if a node sheds without permission.
            Code::Unavailable if safety.crypto() && is_shed(status) && !self.was_shed_by(node) => {
                node.shed();
                self.shed_by.push(Arc::clone(node));
                self.attempts -= 1;
                self.avoid.tried.retain(|tried| !Arc::ptr_eq(tried, node));
                self.retry_unless_pinned()
            }
            // The node is healthy but its HSM is not. That may last for days while the node serves
            // other keys, so its next success does not clear the mark. The retry is not charged to
            // the budget, because the failed attempt cost the service nothing.
            Code::Unavailable if is_hsm_unavailable => {
                node.degraded();
                self.hsm_failures += 1;
                let counted = if safety.writes() { self.hsm_failures } else { self.attempts };
                if counted < ATTEMPTS_MAX { self.retry_unless_pinned() } else { NextStep::Wait }
            }
            Code::Unavailable if is_not_in_force(status) => self.on_not_in_force(),
            Code::Unavailable => {
                let unknown = safety.writes() && !not_done(status);
                self.maybe_done |= unknown;
                self.on_unavailable(node, status);
                self.retry_if(safety.repeats() || !unknown)
            }
            Code::ResourceExhausted if is_rate_limited(status) => {
                self.on_rate_limited(node, retry_after(status))
            }
            Code::ResourceExhausted if !safety.writes() => match retry_after(status) {
                Some(after) => self.retry_after_delay(after),
                None => NextStep::Fail,
            },
            Code::DataLoss => self.retry_if(!self.maybe_done || safety.repeats()),
            // For example, the caller was granted another role. A new attempt is authorized again.
            Code::Aborted if safety.writes() && is_concurrent_change(status) => {
                self.conflicts += 1;
                self.retry_if(safety.repeats() && self.conflicts < CONFLICT_ATTEMPTS_MAX)
            }
            Code::Aborted => self.retry_if(!safety.writes()),
            Code::Internal | Code::Unknown | Code::Cancelled => {
                self.maybe_done |= safety.writes();
                self.retry_if(!safety.writes() && status.code() == Code::Internal)
            }
            Code::DeadlineExceeded => {
                node.failed();
                self.maybe_done |= safety.writes();
                NextStep::Wait
            }
            _ => {
                node.succeeded();
                // The write's other attempts will most likely be rejected too, and then the
                // outcome is known to be `NotDone`.
                if safety.writes() && !self.pending.is_empty() {
                    NextStep::Settle
                } else {
                    NextStep::Fail
                }
            }
        }
    }

    /// Records a failed connection, with or without a refused certificate. The call continues as
    /// long as another node, or waiting, could help.
    fn on_connect_failure(&mut self, node: &Arc<Node>, refusal: Option<Refusal>) -> NextStep {
        match refusal {
            Some(refusal) if !self.is_refused(node) => {
                self.refused.push((Arc::clone(node), refusal));
            }
            None if !self.is_unreachable(node) => self.unreachable.push(Arc::clone(node)),
            _ => {}
        }
        self.failed_on_certificates = self.is_blocked_by_certificates() && self.choose().is_none();
        if self.failed_on_certificates { NextStep::Fail } else { self.retry_unless_pinned() }
    }

    /// Returns whether certificates block the call on all nodes that were tried in this round.
    fn is_blocked_by_certificates(&self) -> bool {
        let tried = &self.avoid.tried;
        if tried.iter().all(|node| self.is_refused(node)) {
            return true;
        }
        // A node that is down would refuse the caller's certificate too when it returns.
        let refuses_caller = |(_, refusal): &(_, Refusal)| refusal.by == Refuser::Node;
        !self.has_connected
            && !self.refused.is_empty()
            && self.refused.iter().all(refuses_caller)
            && tried.iter().all(|node| self.is_refused(node) || self.is_unreachable(node))
    }

    pub(super) fn is_refused(&self, node: &Arc<Node>) -> bool {
        self.refused.iter().any(|(refused, _)| Arc::ptr_eq(refused, node))
    }

    fn is_unreachable(&self, node: &Arc<Node>) -> bool {
        self.unreachable.iter().any(|unreachable| Arc::ptr_eq(unreachable, node))
    }

    /// Handles `UNAVAILABLE`: follows its leader hint, and counts a failure if this is a crypto
    /// call.
    fn on_unavailable(&self, node: &Arc<Node>, status: &Status) {
        let hint = status.metadata().get(metadata::LEADER).and_then(|hint| hint.to_str().ok());
        // A leader that was already tried in this round is retried only after the backoff, so that
        // two nodes that name each other cannot bounce a call between them.
        if hint.and_then(|address| self.shared.pool.set_leader(address)).is_none() {
            self.shared.pool.forget_leader(node);
        }
        if self.options.safety.crypto() {
            node.failed();
        }
    }

    /// Repeats a revocation that is stored, even if the call is pinned: any node can wait for it.
    fn on_not_in_force(&mut self) -> NextStep {
        self.maybe_done = true;
        if self.options.is_default_limit && !self.is_settling {
            (self.limit, self.deadline) = (REVOCATION_LIMIT, self.started + REVOCATION_LIMIT);
        }
        let has_time = Instant::now() + REVOCATION_TIME_LEFT_MIN < self.deadline;
        if has_time && self.options.safety.repeats() { NextStep::Retry } else { NextStep::Wait }
    }

    /// Waits out a rate limit until the deadline. The node changed nothing, so every kind of call
    /// is retried, and the node sets the pace, so no attempt or token is counted.
    fn on_rate_limited(&mut self, node: &Arc<Node>, after: Option<Duration>) -> NextStep {
        node.succeeded();
        self.attempts = self.attempts.saturating_sub(1);
        self.avoid.tried.retain(|tried| !Arc::ptr_eq(tried, node));
        match after.map(|after| Instant::now() + after + jitter(after / 2)) {
            Some(at) if at + RATE_LIMITED_TIME_LEFT_MIN < self.deadline => NextStep::RetryAt(at),
            _ => NextStep::Wait,
        }
    }

    fn retry_unless_pinned(&self) -> NextStep {
        if self.options.pinned.is_none() { NextStep::Retry } else { NextStep::Fail }
    }

    fn retry_if(&self, allowed: bool) -> NextStep {
        let safety = self.options.safety;
        let within = safety.writes() || (self.attempts < ATTEMPTS_MAX && self.shared.spend(safety));
        if allowed && within { self.retry_unless_pinned() } else { NextStep::Wait }
    }

    /// Retries after the delay that the service requested, if the deadline allows it.
    fn retry_after_delay(&self, after: Duration) -> NextStep {
        let resume_at = Instant::now() + after;
        match self.retry_if(resume_at < self.deadline) {
            NextStep::Retry => NextStep::RetryAt(resume_at),
            step => step,
        }
    }
}
