//! Groups: consecutive calls of a batch or stream that use one key version, and run as one unit of
//! work.
//!
//! The first call passes every step of the gate. Its *followers* share its admission, key lookup,
//! recheck and append to the audit log. Only successes follow: a request that would fail ends the
//! group, and then runs as the first call of the next.

use twinkeep_audit::Text;
use twinkeep_core::id::RequestId;
use twinkeep_core::record::KeyRecord;

use super::audit::FollowerRecord;
use super::message::{AuditFields, RequestMessage as _, ResponseMessage as _};
use super::operation::Operation;
use super::permits::Permit;
use super::{AdmittedCall, Authorized, Gate};
use crate::state::records::Cached;

/// A request that has arrived behind the one that is running, from the same sender.
pub struct Follower<'a, R> {
    /// The request.
    pub request: &'a R,
    /// The `traceparent` of a stream message; may be empty.
    pub trace: &'a str,
}

/// The requests that may join a call, and the responses of those that have.
pub struct Followers<'a, O: Operation> {
    gate: &'a Gate,
    /// Returns the request at a position behind the call's own.
    candidate: &'a Candidates<'a, O::Request>,
    selected: Vec<Follower<'a, O::Request>>,
    /// Counts the selected calls of a stream against their caller's limit of open calls.
    pub(super) permit: Option<Permit>,
    /// For the first of the selected requests.
    pub(super) responses: Vec<(RequestId, O::Response)>,
}

type Candidates<'a, R> = dyn Fn(usize) -> Option<Follower<'a, R>> + 'a;

impl<'a, O: Operation> Followers<'a, O> {
    pub(super) fn new(gate: &'a Gate, candidate: &'a Candidates<'a, O::Request>) -> Self {
        Self { gate, candidate, selected: Vec::new(), permit: None, responses: Vec::new() }
    }

    /// Selects requests up to the first that `may_join` refuses, as far as the audit log and the
    /// caller's limit have room, and returns their number. They must name their key exactly as the
    /// call does, because their audit records get its resources.
    pub fn select(
        &mut self,
        call: &AdmittedCall,
        mut may_join: impl FnMut(&'a O::Request) -> bool,
    ) -> usize {
        while let Some(next) = (self.candidate)(self.selected.len())
            && next.request.min_state_index() <= call.state_index
            && may_join(next.request)
        {
            self.selected.push(next);
        }
        let mut count = self.selected.len();
        // A batch has one permit for all of its items.
        if count > 0 && call.batch.is_none() {
            match self.gate.call_permits.take_many(call.account(), count as u32) {
                Ok(permit) => self.permit = Some(permit),
                Err(_) => count = 0,
            }
        }
        if count > 0 {
            count = call.audit_record.extend_permit(count);
        }
        self.selected.truncate(count);
        count
    }

    /// Computes the selected requests, each at `cost`, until one has no response or exceeds a
    /// limit. `compute` must check another context than the call's with
    /// [`Authorized::allows_context`].
    pub fn run(
        &mut self,
        key: &Authorized<'_, Cached<KeyRecord>>,
        cost: u32,
        mut compute: impl FnMut(&'a O::Request) -> Option<O::Response>,
    ) {
        if self.selected.is_empty() {
            return;
        }
        let call = key.call();
        let Ok(instance) = call.records().instance_of(key.resource()) else { return };
        self.responses.reserve(self.selected.len());
        for follower in &self.selected {
            let Some(response) = compute(follower.request) else { return };
            // Counted afterwards, because a request that fails is counted when it runs again.
            if call.charge(cost).is_err() || call.count_against_quota(&instance).is_err() {
                return;
            }
            let id = match call.batch {
                Some(_) => call.audit_record.request,
                None => self.gate.requests.next(),
            };
            self.responses.push((id, response));
        }
    }

    /// Describes the followers that have a response, for the audit log.
    pub(super) fn records(&self, is_batch: bool) -> impl ExactSizeIterator<Item = FollowerRecord> {
        let mut fields = AuditFields::default();
        self.selected.iter().zip(&self.responses).map(move |(follower, (id, response))| {
            fields.resources.clear();
            follower.request.annotate(&mut fields);
            let trace = (!follower.trace.is_empty()).then(|| Text::shared(follower.trace.into()));
            FollowerRecord {
                own_request: (!is_batch).then_some((*id, trace)),
                context: fields.context.take(),
                input_bytes: fields.input_bytes,
                output_bytes: response.output_bytes(),
            }
        })
    }
}
