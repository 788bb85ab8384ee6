//! The gate, which runs the steps of every call in the order that the parent module lists.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::stream::BoxStream;
use futures::{StreamExt as _, stream};
use twinkeep_audit::{Log, Text};
use twinkeep_core::clock::Clock;
use twinkeep_core::id::{ClusterId, RequestId};
use twinkeep_net::budget::Ledger;
use twinkeep_proto::v1::ErrorReason;
use twinkeep_proto::v1::method::{ApprovalMode, Method};

use super::audit::{FollowerRecord, PendingRecord, Unsynced};
use super::batch::{self, BatchState};
use super::call::AdmittedCall;
use super::change::Changes;
use super::context::RequestContext;
use super::group::{Follower, Followers};
use super::handle::{Handle, HandleStream, Responses};
use super::memory::charge_batch;
use super::message::{RequestMessage as _, ResponseMessage, Wiped};
use super::meter::Meter;
use super::operation::{AuditClass, Batched, Declared, Operation, OperationSpec};
use super::permits::CallerPermits;
use super::principal::{Peer, Principal};
use super::propagation::may_repeat_removal;
use super::refusals::Refusals;
use super::request_ids::RequestIds;
use super::scan::is_scan;
use super::session::Session;
use super::short_path::NextStep;
use super::trace;
use crate::error::failure::{self, Failure};
use crate::error::{CallError, Invalid};
use crate::limits::{
    BATCH_BYTES_MAX, BATCH_ITEMS_MAX, CALLER_CALLS_MAX, CALLER_STREAMS_MAX, check,
};
use crate::ports::{ControlPlane, Ports};
use crate::state::Caches;

/// The single entry point of all calls. Shared by all services of a node.
pub struct Gate {
    pub(super) cluster: ClusterId,
    pub(super) control: Arc<dyn ControlPlane>,
    pub(super) caches: Arc<Caches>,
    audit: Arc<Log>,
    changes: Changes,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) call_permits: CallerPermits,
    /// Of streams of calls.
    stream_permits: CallerPermits,
    pub(super) ledger: Arc<Ledger>,
    pub(super) requests: RequestIds,
    pub(super) refusals: Refusals,
    meter: Meter,
    previewer: super::Previewer,
    /// Set once the cluster is known to need no migration.
    pub(super) is_migrated: AtomicBool,
}

impl Gate {
    /// Creates the gate of a node.
    pub fn new(
        cluster: ClusterId,
        ports: &Ports,
        caches: Arc<Caches>,
        previewer: super::Previewer,
    ) -> Self {
        Self {
            cluster,
            control: Arc::clone(&ports.control),
            caches,
            audit: Arc::clone(&ports.audit),
            changes: Changes::new(ports),
            clock: Arc::clone(&ports.clock),
            call_permits: CallerPermits::new(CALLER_CALLS_MAX, || CallError::Busy),
            stream_permits: CallerPermits::new(CALLER_STREAMS_MAX, || CallError::TooManyStreams),
            ledger: crate::metrics::ledger(),
            requests: RequestIds::default(),
            refusals: Refusals::default(),
            meter: Meter::default(),
            previewer,
            is_migrated: AtomicBool::new(false),
        }
    }

    /// Runs one call from any front end. Its audit record is written when this returns.
    pub async fn call<O, H>(
        &self,
        operation: &'static OperationSpec,
        handler: &H,
        mut context: RequestContext,
        message: O::Request,
    ) -> (RequestId, Result<O::Response, CallError>)
    where
        O: Operation,
        H: Handle<O>,
    {
        let message = Wiped(message);
        // A login's other credentials, such as an expired token, must not change its outcome. Only
        // AssumeRole comes with an AccessKey, which is its proof.
        if message.login().is_some() && context.peer.access_key().is_none() {
            context.peer =
                Arc::new(Peer { principal: Principal::Anonymous, ..Peer::clone(&context.peer) });
        }
        let (id, started) = {
            let record = self.new_audit_record(operation.method, operation.audit, context);
            let alone = &mut Followers::new(self, &|_| None);
            (record.request, self.start::<O, H>(operation, handler, record, &message, alone))
        };
        let result = self.complete::<O, H>(handler, &message, started).await;
        trace::end(result.as_ref().err());
        (id, result)
    }

    /// Runs cryptographic calls of one sender, in groups where they can share their work. Unlike
    /// the items of a batch, each has its own request id, and the limits of a single call.
    pub async fn call_each<O, H>(
        &self,
        handler: &H,
        context: RequestContext,
        messages: Vec<O::Request>,
    ) -> Vec<Result<(RequestId, O::Response), Failure>>
    where
        O: Operation + Declared,
        H: Handle<O>,
    {
        let messages: Vec<_> = messages.into_iter().map(Wiped).collect();
        let client_trace = context.trace.as_ref().map_or("", Text::as_str);
        let mut at = 0_usize;
        let groups = std::iter::from_fn(|| {
            let (first, later) = messages[at..].split_first()?;
            let message = &first.0;
            let candidate = |at: usize| {
                later.get(at).map(|next| Follower { request: &next.0, trace: client_trace })
            };
            let mut followers = Followers::<O>::new(self, &candidate);
            let record = self.new_audit_record(O::SPEC.method, O::SPEC.audit, context.clone());
            let id = record.request;
            let started = self.start::<O, H>(O::SPEC, handler, record, message, &mut followers);
            let others = followers.responses;
            at += 1 + others.len();
            Some(
                async move { (id, self.complete::<O, H>(handler, message, started).await, others) },
            )
        });
        let mut outcomes = Vec::with_capacity(messages.len());
        for (id, first, others) in batch::run_all(groups).await {
            trace::end(first.as_ref().err());
            match first {
                Ok(response) => {
                    outcomes.push(Ok((id, response)));
                    outcomes.extend(others.into_iter().map(Ok));
                }
                Err(error) => {
                    let ids = std::iter::once(id).chain(others.into_iter().map(|(id, _)| id));
                    outcomes.extend(ids.map(|id| Err(self.failure(&error, id, O::SPEC.method))));
                }
            }
        }
        outcomes
    }

    /// The general path: runs the remaining steps of a call, each of which may wait.
    pub(super) async fn resume<O: Operation, H: Handle<O>>(
        &self,
        handler: &H,
        message: &O::Request,
        mut next: Box<NextStep>,
    ) -> Result<O::Response, CallError> {
        loop {
            *next = match *next {
                NextStep::Admit(operation, record) => {
                    match self
                        .admit(operation, record, message.min_state_index(), message.login())
                        .await
                    {
                        Ok(call) => NextStep::Handle(call, 1),
                        Err((record, error)) => NextStep::Refuse(record, error),
                    }
                }
                NextStep::Refuse(ref record, error) => {
                    return Err(self.audit_refusal(record, error).await.at_admission());
                }
                NextStep::Handle(ref call, attempt) => {
                    let result = self.run_handler::<O, H>(handler, call, message, attempt).await;
                    return self.finish(call, result).await;
                }
            };
        }
    }

    /// Opens a stream of calls. The opening has its own audit record, and each call on the stream
    /// passes the gate again.
    pub async fn open(
        self: &Arc<Self>,
        operation: &'static OperationSpec,
        context: RequestContext,
    ) -> Result<(RequestId, Session), Failure> {
        let peer = Arc::clone(&context.peer);
        let audit_record = self.new_audit_record(operation.method, operation.audit, context);
        let id = audit_record.request;
        match self.admit(operation, audit_record, 0, None).await {
            Ok(call) => {
                let permit = self.stream_permits.take(call.account());
                let error = permit.as_ref().err();
                self.attribute(&call, error);
                if let Err(unrecorded) = call.audit_record.complete(&self.refusals, error, 0).await
                {
                    return Err(self.status(&call.audit_record, &unrecorded));
                }
                match permit {
                    Ok(permit) => Ok((
                        id,
                        Session {
                            gate: Arc::clone(self),
                            peer,
                            authenticated: call.authenticated,
                            _permit: permit,
                        },
                    )),
                    Err(error) => Err(self.status(&call.audit_record, &error)),
                }
            }
            Err((audit_record, error)) => Err(self.refuse(&audit_record, error).await),
        }
    }

    /// Runs a batch. Each item has its own result and audit record.
    pub async fn batch<O, H>(
        &self,
        handler: &H,
        context: RequestContext,
        batch: O::Batch,
    ) -> Result<(RequestId, O::Results), Failure>
    where
        O: Batched,
        H: Handle<O>,
    {
        let audit_record = self.new_audit_record(O::BATCH, O::SPEC.audit, context);
        let id = audit_record.request;
        let (items, min_state_index) = O::items(batch);
        let min_state_index =
            items.iter().map(|item| item.min_state_index()).fold(min_state_index, u64::max);
        // Before the caller is checked, whose access may change during the wait.
        let memory = charge_batch(&audit_record.peer, &items, audit_record.deadline).await;
        let call = match self.admit(O::SPEC, audit_record, min_state_index, None).await {
            Ok(call) => call,
            Err((audit_record, error)) => return Err(self.refuse(&audit_record, error).await),
        };
        let _memory = match check_batch(&items).and(memory) {
            Ok(memory) => memory,
            Err(error) => {
                self.attribute(&call, Some(&error));
                return Err(self.refuse(&call.audit_record, error).await);
            }
        };
        let shared = Arc::new(BatchState::new(items.len()));
        // Each item leaves a record of its own; the batch as a whole leaves none beside them.
        call.audit_record.hand_over_to_items(items.len());
        let mut at = 0_usize;
        let groups = std::iter::from_fn(|| {
            let (item, later) = items[at..].split_first()?;
            let candidate =
                |at: usize| later.get(at).map(|request| Follower { request, trace: "" });
            let mut followers = Followers::<O>::new(self, &candidate);
            let call = call.item(Arc::clone(&shared), at);
            let started = self.start_item(handler, call, item, &mut followers);
            let others = followers.responses;
            at += 1 + others.len();
            Some(async move { (self.complete::<O, H>(handler, item, started).await, others) })
        });
        let mut results = Vec::with_capacity(items.len());
        for (first, others) in batch::run_all(groups).await {
            match first {
                Ok(response) => {
                    results.push(Ok(response));
                    results.extend(others.into_iter().map(|(_, response)| Ok(response)));
                }
                Err(error) => {
                    let error = failure::item_error(&error, id, O::BATCH);
                    results.extend(std::iter::repeat_n(error, 1 + others.len()).map(Err));
                }
            }
        }
        // A batch is shed as a whole, so that clients never have to merge results.
        let mut errors = results.iter().filter_map(|result| result.as_ref().err());
        if let Some(shed) = errors.find(|error| error.reason() == ErrorReason::NodeSlow) {
            let error = CallError::AuditLogSlow;
            trace::end(Some(&error));
            let message = shed.message.clone();
            return Err(Failure { message, ..self.status(&call.audit_record, &error) });
        }
        let observed_index =
            results.iter_mut().flatten().map(|response| *response.state_index()).max();
        let results = O::results(results, observed_index.unwrap_or(call.state_index));
        trace::end(None);
        Ok((id, results))
    }

    /// Runs a server-streaming call. Its audit record is written before the first message.
    pub async fn stream<O, H>(
        self: &Arc<Self>,
        handler: &H,
        context: RequestContext,
        message: O::Request,
    ) -> Result<(RequestId, Responses<O::Response>), Failure>
    where
        O: Operation + Declared,
        H: HandleStream<O>,
    {
        let operation = O::SPEC;
        let message = Wiped(message);
        let audit_record = self.new_audit_record(operation.method, operation.audit, context);
        audit_record.annotate(|fields| message.annotate(fields));
        let call = match self
            .admit(operation, audit_record, message.min_state_index(), message.login())
            .await
        {
            Ok(call) => call,
            Err((audit_record, error)) => return Err(self.refuse(&audit_record, error).await),
        };
        let id = call.audit_record.request;
        let opened = handler.open(&call, &message).await;
        let opened = opened.and_then(|responses| call.check_may_read().map(|()| responses));
        let error = opened.as_ref().err();
        self.attribute(&call, error);
        if let Err(unrecorded) = call.audit_record.complete(&self.refusals, error, 0).await {
            return Err(self.status(&call.audit_record, &unrecorded));
        }
        trace::end(error);
        match opened {
            Ok(responses) => {
                let outgoing = Arc::clone(self).guard_stream(call, responses);
                Ok((id, outgoing))
            }
            Err(error) => Err(self.status(&call.audit_record, &error)),
        }
    }

    /// Forwards the messages of a stream while the caller remains authorized.
    fn guard_stream<T: Send + 'static>(
        self: Arc<Self>,
        call: AdmittedCall,
        responses: BoxStream<'static, Result<T, CallError>>,
    ) -> Responses<T> {
        Box::pin(stream::unfold(Some((self, call, responses)), |state| async move {
            let (gate, call, mut responses) = state?;
            let message = match responses.next().await? {
                Ok(message) => gate.still_allowed(&call).map(|()| message),
                Err(error) => Err(error),
            };
            Some(match message {
                Ok(message) => (Ok(message), Some((gate, call, responses))),
                Err(error) => (Err(gate.status(&call.audit_record, &error)), None),
            })
        }))
    }

    fn still_allowed(&self, call: &AdmittedCall) -> Result<(), CallError> {
        self.time_left(&call.authenticated, &call.audit_record.peer)?;
        call.check_may_read()?;
        if call.roles_unchanged()? { Ok(()) } else { Err(CallError::ConcurrentChange) }
    }

    pub(super) fn new_audit_record(
        &self,
        method: Method,
        audit: AuditClass,
        context: RequestContext,
    ) -> PendingRecord {
        let (request, clock) = (self.requests.next(), Arc::clone(&self.clock));
        trace::name(request);
        PendingRecord::new(method, audit, request, context, clock, self.meter.clone())
    }

    /// Runs the handler and the recheck, and repeats both if the handler's dependencies changed.
    async fn run_handler<O, H>(
        &self,
        handler: &H,
        call: &AdmittedCall,
        message: &O::Request,
        mut attempt: usize,
    ) -> Result<O::Response, CallError>
    where
        O: Operation,
        H: Handle<O>,
    {
        if is_scan(call.operation.method) {
            Box::pin(call.begin_scan()).await?;
        }
        loop {
            if call.operation.method.approval != ApprovalMode::Exempt {
                Box::pin(call.read_approval_rules(message, self.previewer)).await?;
            }
            let result = handler.handle(call, message).await;
            if let Some(result) = call.conclude(attempt, result) {
                if result.as_ref().is_err_and(|error| may_repeat_removal(call, error)) {
                    Box::pin(self.changes.await_earlier_removal(call)).await?;
                }
                return result;
            }
            attempt += 1;
        }
    }

    /// Writes the audit record; only then the result may leave.
    async fn finish<T: ResponseMessage>(
        &self,
        call: &AdmittedCall,
        mut result: Result<T, CallError>,
    ) -> Result<T, CallError> {
        let queued = self.queue_record(call, &result, &mut std::iter::empty())?;
        if let Some(unsynced) = queued {
            call.audit_record.synced(unsynced).await?;
        }
        stamp(call, result.iter_mut());
        result
    }

    pub(super) fn queue_record<T: ResponseMessage>(
        &self,
        call: &AdmittedCall,
        result: &Result<T, CallError>,
        followers: &mut dyn ExactSizeIterator<Item = FollowerRecord>,
    ) -> Result<Option<Unsynced>, CallError> {
        let output_bytes = result.as_ref().map_or(0, |response| response.output_bytes());
        match result {
            Ok(response) => call.audit_record.annotate(|fields| {
                response.annotate(fields);
                self.place_allowed(&call.audit_record, &call.caller, fields);
            }),
            Err(error) => self.attribute(call, Some(error)),
        }
        call.audit_record.queue(&self.refusals, result.as_ref().err(), output_bytes, followers)
    }

    async fn refuse(&self, audit_record: &PendingRecord, error: CallError) -> Failure {
        let error = self.audit_refusal(audit_record, error).await;
        trace::end(Some(&error));
        self.status(audit_record, &error)
    }

    /// Writes the audit record of a refusal, and returns why the call fails.
    async fn audit_refusal(&self, audit_record: &PendingRecord, error: CallError) -> CallError {
        audit_record.complete(&self.refusals, Some(&error), 0).await.err().unwrap_or(error)
    }

    pub(super) fn audit(&self) -> &Log {
        &self.audit
    }

    /// Writes the records of refusals that were only counted.
    pub fn flush_refusals(&self) {
        self.refusals.flush(&self.audit, self.clock.unix_ms());
    }

    fn status(&self, audit_record: &PendingRecord, error: &CallError) -> Failure {
        self.failure(error, audit_record.request, audit_record.method)
    }

    /// Returns what the caller learns of an error, with the leader's address.
    pub fn failure(&self, error: &CallError, request: RequestId, method: Method) -> Failure {
        let leader = self.control.leader().map(|leader| leader.address);
        let sign_in = self.sign_in_issuers(error, method);
        Failure { sign_in, ..Failure::new(error, request, method, leader) }
    }
}

/// Sets the index and age of the state that a call's responses reflect.
pub(super) fn stamp<'a, T: ResponseMessage>(
    call: &AdmittedCall,
    responses: impl Iterator<Item = &'a mut T>,
) {
    let (index, age_ms) = (call.observed_index(), call.audit_record.state_age_ms());
    for response in responses {
        let state_index = response.state_index();
        *state_index = index.max(*state_index);
        if let Some(state_age_ms) = response.state_age_ms() {
            *state_age_ms = age_ms;
        }
    }
}

fn check_batch<R: prost::Message>(items: &[R]) -> Result<(), CallError> {
    if items.is_empty() {
        let hint = "give at least one item";
        return Err(Invalid::Missing { field: "items", hint }.into());
    }
    check("items", items.len(), BATCH_ITEMS_MAX, "split the batch")?;
    let bytes = items.iter().map(prost::Message::encoded_len).sum();
    Ok(check("bytes of all items", bytes, BATCH_BYTES_MAX, "split the batch")?)
}
