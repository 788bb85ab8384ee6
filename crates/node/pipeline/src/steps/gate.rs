//! The gate, which runs the steps of every call in the order that the parent module lists.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use twinkeep_audit::Log;
use twinkeep_core::access::{Class, Permission, Resource};
use twinkeep_core::clock::Clock;
use twinkeep_core::id::{ClusterId, RequestId};
use twinkeep_core::login::RoleIdentity;
use twinkeep_core::name::CallerName;
use twinkeep_net::budget::Ledger;
use twinkeep_proto::v1::method::{self, ApprovalMode, Method};
use twinkeep_proto::v1::{ErrorReason, LoginRequest};

use super::audit::{FollowerRecord, PendingRecord, Unsynced};
use super::authenticate::Authenticated;
use super::batch::{self, BatchState};
use super::call::AdmittedCall;
use super::change::Changes;
use super::context::RequestContext;
use super::deadline;
use super::group::{Follower, Followers};
use super::memory::charge_batch;
use super::message::{RequestMessage as _, ResponseMessage, Wiped};
use super::meter::Meter;
use super::operation::{AuditClass, Batched, Declared, Operation, OperationSpec};
use super::permits::{CallerPermits, Permit};
use super::principal::{Peer, Principal};
use super::propagation::may_repeat_removal;
use super::rate_limit::count_for_caller;
use super::refusals::Refusals;
use super::scan::is_scan;
use super::session::Session;
use super::short_path::NextStep;
use super::trace;
use crate::error::failure::{self, Failure};
use crate::error::{CallError, Invalid, Unauthenticated};
use crate::limits::{
    BATCH_BYTES_MAX, BATCH_ITEMS_MAX, CALLER_CALLS_MAX, CALLER_STREAMS_MAX, QUEUE_TIME_MAX, check,
};
use crate::ports::{ControlPlane, Ports};
use crate::state::Caches;
use crate::state::caller::Caller;
use crate::state::records::Cached;

/// Runs one operation. The gate may call it again with the same request if state that it depends on
/// changed meanwhile ([`CallError::ConcurrentChange`]).
pub trait Handle<O: Operation>: Send + Sync {
    /// Whether [`Self::handle_now`] is implemented. Logins and calls that may need an approval
    /// cannot have a short path.
    const HAS_SHORT_PATH: bool = false;

    /// As [`Self::handle`], without waiting, and also for the followers that can share the work.
    /// Returns `None` if the call has to wait.
    fn handle_now(
        &self,
        _call: &AdmittedCall,
        _request: &O::Request,
        _followers: &mut Followers<'_, O>,
    ) -> Result<Option<O::Response>, CallError> {
        Ok(None)
    }

    /// Handles an admitted call.
    fn handle(
        &self,
        call: &AdmittedCall,
        request: &O::Request,
    ) -> impl Future<Output = Result<O::Response, CallError>> + Send;
}

/// Opens the stream of one operation.
pub trait HandleStream<O: Operation>: Send + Sync {
    /// Handles an admitted call by opening a stream. Before each message, the gate checks that the
    /// caller is still authorized.
    fn open(
        &self,
        call: &AdmittedCall,
        request: &O::Request,
    ) -> impl Future<Output = Result<ResponseStream<O>, CallError>> + Send;
}

/// The messages of a stream.
pub type ResponseStream<O> =
    Pin<Box<dyn Stream<Item = Result<<O as Operation>::Response, CallError>> + Send>>;

/// The messages of a stream as a front end receives them.
pub type Responses<T> = BoxStream<'static, Result<T, Failure>>;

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
    is_migrated: AtomicBool,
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

    /// Authenticates the caller and checks that it has the permission in some scope, before the
    /// request is validated.
    #[expect(clippy::result_large_err, reason = "both variants hold the audit record")]
    async fn admit(
        &self,
        operation: &'static OperationSpec,
        audit_record: PendingRecord,
        min_state_index: u64,
        login: Option<&LoginRequest>,
    ) -> Result<AdmittedCall, (PendingRecord, CallError)> {
        let checked = self.check_caller(operation, &audit_record, min_state_index, login).await;
        match checked {
            Ok(checked) => Ok(self.admitted(operation, audit_record, checked)),
            Err(error) => {
                self.attribute_failure(&audit_record, &error, true);
                Err((audit_record, error))
            }
        }
    }

    pub(super) fn admitted(
        &self,
        operation: &'static OperationSpec,
        audit_record: PendingRecord,
        CheckedCaller { authenticated, caller, permit, state_index }: CheckedCaller,
    ) -> AdmittedCall {
        let deadline = audit_record.deadline;
        AdmittedCall {
            operation,
            audit_record,
            authenticated,
            caller,
            managed_keys: Mutex::default(),
            used_access: Mutex::default(),
            searched: Mutex::default(),
            gating: Mutex::default(),
            read_secret: Mutex::default(),
            _permit: permit,
            caches: Arc::clone(&self.caches),
            dependencies: Mutex::default(),
            counted_in: Mutex::default(),
            is_rate_counted: AtomicBool::new(false),
            open_write: Mutex::default(),
            deadline,
            admitted_at: deadline::now(),
            state_index,
            observed: AtomicU64::new(0),
            batch: None,
        }
    }

    async fn check_caller(
        &self,
        operation: &OperationSpec,
        audit_record: &PendingRecord,
        min_state_index: u64,
        login: Option<&LoginRequest>,
    ) -> Result<CheckedCaller, CallError> {
        audit_record.take_permit(&self.audit)?;
        // Also here, because a login has effects before its sender is checked.
        self.check_migrated(operation)?;
        let authenticated = match login {
            Some(login) => Box::pin(self.log_in(login, audit_record)).await,
            None => {
                Authenticated::of(
                    &audit_record.peer,
                    &self.caches,
                    self.cluster,
                    self.clock.unix_ms(),
                )
                .await
            }
        };
        let (authenticated, permit) = self.check_sender(operation, audit_record, authenticated)?;
        if min_state_index > self.control.applied_index() {
            self.place_waiting(audit_record, &authenticated);
            let applied = self.control.wait_applied(min_state_index, audit_record.deadline);
            audit_record.shedding.bound(applied).await.ok_or(CallError::StateBehind)??;
        }
        self.check_permission(operation, audit_record, authenticated, permit)
    }

    /// Until the cluster is migrated, admits only the calls that unseal, seal or examine a node.
    /// All other handlers, and the access rules, assume a served cluster version.
    fn check_migrated(&self, operation: &OperationSpec) -> Result<(), CallError> {
        const ALLOWED: [Method; 5] = [
            method::UNSEAL,
            method::SEAL,
            method::GET_STATUS,
            method::LIST_MEMBERS,
            method::DIAGNOSE,
        ];
        if self.is_migrated.load(Ordering::Relaxed) {
            return Ok(());
        }
        if !self.caches.records.cluster_version()?.needs_migration() {
            self.is_migrated.store(true, Ordering::Relaxed);
        } else if !ALLOWED.contains(&operation.method) {
            return Err(CallError::MigrationRequired);
        }
        Ok(())
    }

    /// The checks that precede the wait for `min_state_index`.
    pub(super) fn check_sender(
        &self,
        operation: &OperationSpec,
        audit_record: &PendingRecord,
        authenticated: Result<Authenticated, CallError>,
    ) -> Result<(Authenticated, Option<Permit>), CallError> {
        self.check_migrated(operation)?;
        let authenticated = authenticated.inspect_err(|error| {
            if let CallError::Unauthenticated(Unauthenticated::Revoked(id)) = error {
                audit_record.annotate(|fields| fields.detail("revoked-credential", id));
            }
        })?;
        let name = &authenticated.name;
        self.claim_connection(&audit_record.peer, name, authenticated.instance());
        audit_record.set_principal(audit_record.peer.principal(Some(name)));
        audit_record.annotate(|fields| authenticated.annotate(fields));
        self.check_connection(&audit_record.peer, &authenticated)?;
        if is_too_late(operation, audit_record.waited) {
            return Err(CallError::Overloaded);
        }
        audit_record.shed_if_disk_is_slow()?;
        // Before roles and keys are looked up: an old disk that lacks one would cause a
        // non-retryable error.
        if !self.control.is_disk_confirmed() && !operation.method.allows_unconfirmed_disk {
            return Err(CallError::DiskUnconfirmed);
        }
        // Before the wait, which any authenticated caller can reach.
        let is_counted =
            !operation.method.server_streaming && operation.audit != AuditClass::BestEffort;
        let permit =
            is_counted.then(|| self.call_permits.take(authenticated.account())).transpose()?;
        Ok((authenticated, permit))
    }

    /// The checks that follow the wait for `min_state_index`.
    pub(super) fn check_permission(
        &self,
        operation: &OperationSpec,
        audit_record: &PendingRecord,
        authenticated: Authenticated,
        permit: Option<Permit>,
    ) -> Result<CheckedCaller, CallError> {
        let name = &authenticated.name;
        // Read before the state, so that the response never claims a newer index than it reflects.
        let state_index = self.control.applied_index();
        let caller = self.caches.records.caller_in(name, authenticated.instance())?;
        // Before the permission, because a denied write costs a synced audit record.
        count_for_caller(&self.caches, operation, &caller, authenticated.account(), &*self.clock)?;
        if !caller.holds(operation.permission) {
            return Err(CallError::Denied(operation.permission));
        }
        if let Some(request) = &audit_record.peer.vault_request
            && caller.binding.refuses_vault_request(operation.permission, request)
        {
            return Err(CallError::Denied(operation.permission));
        }
        authenticated.check_may_call(operation.permission, &caller)?;
        if let Some(statement) =
            caller.denying_statement(operation.permission, audit_record.source())
        {
            audit_record.annotate(|fields| fields.denied_by(statement));
            return Err(CallError::DeniedByPolicy(operation.permission));
        }
        // The wait may have applied its revocation.
        if !authenticated.holds(&self.caches.records)? {
            return Err(CallError::ConcurrentChange);
        }
        // Other permissions are authorized by the handler, for each resource.
        audit_record.set_authorized(operation.permission.class() == Class::Basic);
        Ok(CheckedCaller { authenticated, caller, permit, state_index })
    }

    /// Admits a connection that is over the port's limit for an operator, or in place of one of an
    /// instance that has more.
    fn check_connection(&self, peer: &Peer, sender: &Authenticated) -> Result<(), CallError> {
        let Some(slot) = peer.spare.as_ref().filter(|slot| !slot.try_promote()) else {
            return Ok(());
        };
        let caller = self.caches.records.caller_in(&sender.name, sender.instance())?;
        let has = |permission| caller.rights.allow(permission, Resource::Cluster);
        if !has(Permission::GetClusterStatus) && !has(Permission::Unseal) {
            let has_slot = peer.account.as_ref().is_some_and(|one| one.displace_larger_instance());
            return has_slot.then_some(()).ok_or(CallError::ConnectionsFull);
        }
        slot.keep();
        Ok(())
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
        Failure::new(error, request, method, self.control.leader().map(|leader| leader.address))
    }

    pub(super) fn time_left(
        &self,
        authenticated: &Authenticated,
        peer: &Peer,
    ) -> Result<Duration, Unauthenticated> {
        if matches!(authenticated.holds(&self.caches.records), Ok(false)) {
            return Err(Unauthenticated::Signature(
                "the credential was revoked, its CA was retired, or its JWT issuer has changed",
            ));
        }
        authenticated.time_left(peer, self.cluster, self.clock.unix_ms())
    }

    /// Tells whether a sender has a certificate that is not known to be revoked, or a valid bearer
    /// token. Its connection then counts against its caller. Unlike [`Self::accepts`], this has no
    /// effect on the call, which may wait for newer state.
    pub async fn has_valid_credential(&self, peer: &Peer) -> bool {
        let now_ms = self.clock.unix_ms();
        let Some(facts) = peer.certificate() else {
            let known = Authenticated::of(peer, &self.caches, self.cluster, now_ms).await;
            return known.map(|one| self.claim_connection(peer, &one.name, one.instance())).is_ok();
        };
        let id = twinkeep_core::credential::CredentialId::Certificate(facts.serial);
        let is_valid = !self.caches.records.is_revoked(id).is_ok_and(|is_revoked| *is_revoked);
        if is_valid && let Ok(name) = peer.caller(self.cluster, now_ms / 1000) {
            self.claim_connection(peer, &name, None);
        }
        is_valid
    }

    /// Checks a credential ahead of its call. If a bearer token fails, so will the call, whatever
    /// happens in between.
    pub async fn accepts(&self, peer: &Peer) -> bool {
        peer.certificate().is_some() || self.bearer_caller(peer).await.is_some()
    }

    /// As [`Self::accepts`], for a bearer token only; returns its caller and its login role.
    pub async fn bearer_caller(&self, peer: &Peer) -> Option<(CallerName, Option<RoleIdentity>)> {
        let Principal::Bearer(bearer) = &peer.principal else { return None };
        let refusal =
            match Authenticated::of(peer, &self.caches, self.cluster, self.clock.unix_ms()).await {
                Ok(known) => {
                    self.claim_connection(peer, &known.name, known.instance());
                    return Some((known.name.clone(), known.role().cloned()));
                }
                Err(CallError::Unauthenticated(refusal)) => refusal,
                Err(_) => Unauthenticated::Unverifiable(
                    "this node cannot read its state; call another node",
                ),
            };
        bearer.0.refusal.get_or_init(|| refusal);
        None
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

/// A caller that has passed the gate's checks.
pub(super) struct CheckedCaller {
    authenticated: Authenticated,
    caller: Cached<Caller>,
    permit: Option<Permit>,
    state_index: u64,
}

/// Tells whether a cryptographic call was queued too long. Opening a stream is exempt: it costs
/// little, and flow control bounds its messages.
fn is_too_late(operation: &OperationSpec, waited: Duration) -> bool {
    waited > QUEUE_TIME_MAX
        && matches!(operation.method.service, "CryptoService" | "DataKeyService")
        && !operation.method.client_streaming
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

/// Gives each request an id: eight random bytes of the process, then a counter.
pub(super) struct RequestIds {
    process: u64,
    next: AtomicU64,
}

impl Default for RequestIds {
    fn default() -> Self {
        // The standard library seeds its hasher from the operating system; ids are names, not
        // secrets.
        use std::hash::{BuildHasher as _, RandomState};
        Self { process: RandomState::new().hash_one(0_u8), next: AtomicU64::new(0) }
    }
}

impl RequestIds {
    pub(super) fn next(&self) -> RequestId {
        let count = self.next.fetch_add(1, Ordering::Relaxed);
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.process.to_be_bytes());
        bytes[8..].copy_from_slice(&count.to_be_bytes());
        RequestId::from_bytes(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::operation::{CreateKey, CryptoStream, Encrypt, Seal};

    #[test]
    fn use_of_keys_is_shed_and_control_is_not() {
        let late = QUEUE_TIME_MAX + Duration::from_millis(1);
        assert!(is_too_late(Encrypt::SPEC, late));
        assert!(!is_too_late(Encrypt::SPEC, QUEUE_TIME_MAX));
        assert!(!is_too_late(CreateKey::SPEC, late) && !is_too_late(Seal::SPEC, late));
        assert!(!is_too_late(CryptoStream::SPEC, late));
    }
}
