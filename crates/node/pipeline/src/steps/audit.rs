//! The audit record of a call in progress.
//!
//! A [`PendingRecord`] is created before anything else is known about a call. It takes a permit
//! from the log, so that no key is used unless the use can be recorded. It produces exactly one
//! record: in [`PendingRecord::complete`], or when it is dropped because the client disconnected.
//! The followers in its group get copies of that record with their own inputs.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tonic::Code;
use twinkeep_audit::call::{Call, Context, Decision, Principal, Resources, Surface, UNANSWERED};
use twinkeep_audit::{AppendError, Log, Outage, Permit, Text, Ticket, Wait};
use twinkeep_core::clock::Clock;
use twinkeep_core::id::{InstanceId, RequestId};
use twinkeep_core::policy::PolicyRefusal;
use twinkeep_proto::v1::method::Method;

use super::attempt::Actor;
use super::context::{EncryptMode, RequestContext};
use super::holder::Holder;
use super::plan::Plan;
use super::principal::Peer;
use super::refusals::{Refusals, is_countable};
use super::request_audit::RequestAudit;
use super::shed::{Cause, Shedding};
use super::trails::Attribution;
use crate::error::reason::Coded as _;
use crate::error::{CallError, failure};
use crate::steps::message::AuditFields;
use crate::steps::meter::{InstanceType, Meter};
use crate::steps::operation::AuditClass;

/// A record, and its resources in each other trail that shows it.
type Copies = (Call, Vec<(InstanceId, Resources)>);

/// The fields in which a follower's record differs from that of its group's first call.
pub(super) struct FollowerRecord {
    /// The request id and client trace of a call on a stream. The items of a batch share theirs.
    pub(super) own_request: Option<(RequestId, Option<Text<64>>)>,
    pub(super) context: Option<Context>,
    pub(super) input_bytes: usize,
    pub(super) output_bytes: usize,
}

/// A queued record that must be synced before its call returns.
#[must_use = "the call's result must wait for `PendingRecord::synced`"]
pub(super) struct Unsynced(Ticket, Code);

/// The audit record of a call that has no response yet.
pub struct PendingRecord {
    pub method: Method,
    pub request: RequestId,
    pub peer: Arc<Peer>,
    surface: Surface,
    class: AuditClass,
    client_trace: Option<Text<64>>,
    pub(super) clock: Arc<dyn Clock>,
    meter: Meter,
    /// When the call came in, by the node's steady clock.
    began: Duration,
    pub(super) waited: Duration,
    pub(super) deadline: Instant,
    /// Whether the call has been authorized for a resource, or has a permission that needs none.
    is_authorized: AtomicBool,
    pub(super) encrypt_mode: EncryptMode,
    /// See [`RequestContext::with_unused_context`].
    pub ignores_unused_context: bool,
    /// Whether DescribeKey leaves out the key's versions.
    pub omits_key_versions: bool,
    /// See [`RequestContext::with_caught_up`].
    pub(super) has_caught_up: bool,
    /// See [`RequestContext::with_names_only`].
    pub lists_names_only: bool,
    pub(super) request_audit: Option<Arc<RequestAudit>>,
    /// The other changes of the front end's action.
    pub(super) plan: Option<Arc<Plan>>,
    pub(super) shedding: Shedding,
    inner: Mutex<Inner>,
}

struct Inner {
    permit: Option<Permit>,
    principal: Principal,
    fields: AuditFields,
    /// The operation that the request asked for, if the call only records its refusal.
    operation: Option<&'static str>,
    /// Set if a call with a known credential has failed.
    attribution: Option<Box<Attribution>>,
    /// The trails of a call that ends before it is authorized or refused.
    waiting_trails: Vec<InstanceId>,
    retries: u32,
    /// The age of the state that the response reflects; `None` while the state is fresh.
    state_age: Option<Duration>,
    /// Whether the private half of an asymmetric key is used: its record is synced first.
    private_key: bool,
    instance_type: InstanceType,
    end: End,
    /// This call and its followers, for metrics.
    calls: u32,
}

/// How a call ended, for metrics.
#[derive(Clone, Copy)]
enum End {
    /// It has not: dropped like that, the client went away.
    Open,
    /// The status, and the monotonic time at which the record was queued or synced, give or take
    /// the microsecond that queueing takes. A streaming call continues after that.
    Completed(Code, Duration),
    /// Its items are counted instead.
    Batched,
    /// The client will repeat it, if possible on another node.
    Shed(Cause),
}

impl Inner {
    fn of(principal: Principal) -> Self {
        let fields = AuditFields::default();
        Self {
            permit: None,
            principal,
            fields,
            operation: None,
            attribution: None,
            waiting_trails: Vec::new(),
            retries: 0,
            state_age: None,
            private_key: false,
            instance_type: InstanceType::None,
            end: End::Open,
            calls: 1,
        }
    }
}

impl PendingRecord {
    pub(crate) fn new(
        method: Method,
        class: AuditClass,
        request: RequestId,
        context: RequestContext,
        clock: Arc<dyn Clock>,
        meter: Meter,
    ) -> Self {
        let RequestContext {
            peer,
            front_end,
            trace,
            waited,
            deadline,
            details,
            encrypt_mode,
            may_shed,
            ignores_unused_context,
            omits_key_versions,
            has_caught_up,
            lists_names_only,
            request_audit,
            plan,
        } = context;
        request_audit.iter().for_each(|request| request.settle());
        meter.began(1);
        let mut inner = Inner::of(peer.principal(None));
        peer.access_key().iter().for_each(|id| inner.fields.detail("access-key", id));
        details.into_iter().for_each(|(kind, value)| inner.fields.truncated_detail(kind, value));
        Self {
            method,
            request,
            surface: front_end.into(),
            deadline,
            encrypt_mode,
            ignores_unused_context,
            omits_key_versions,
            has_caught_up,
            lists_names_only,
            request_audit,
            plan,
            shedding: Shedding::new(method, may_shed),
            class,
            client_trace: trace,
            began: clock.elapsed().saturating_sub(waited),
            waited,
            clock,
            meter,
            is_authorized: AtomicBool::new(false),
            inner: Mutex::new(inner),
            peer,
        }
    }

    /// Creates the record of one item of a batch.
    pub(crate) fn item(&self) -> Self {
        let inner = Inner::of(self.inner.lock().principal.clone());
        self.meter.began(1);
        Self {
            method: self.method,
            request: self.request,
            surface: self.surface,
            class: self.class,
            client_trace: self.client_trace.clone(),
            began: self.began,
            waited: self.waited,
            deadline: self.deadline,
            encrypt_mode: self.encrypt_mode,
            ignores_unused_context: self.ignores_unused_context,
            omits_key_versions: self.omits_key_versions,
            has_caught_up: self.has_caught_up,
            lists_names_only: self.lists_names_only,
            request_audit: None,
            plan: None,
            shedding: self.shedding,
            clock: Arc::clone(&self.clock),
            meter: self.meter.clone(),
            is_authorized: AtomicBool::new(self.is_authorized()),
            inner: Mutex::new(inner),
            peer: Arc::clone(&self.peer),
        }
    }

    /// Gives the permit back: the items of a batch leave the records, and are counted.
    pub(crate) fn hand_over_to_items(&self, items: usize) {
        self.meter.batch(self.method, items);
        let mut inner = self.inner.lock();
        inner.end = End::Batched;
        drop(inner.permit.take());
    }

    /// Reserves room in the log for the record. For calls that repair a node, a failure is only
    /// logged.
    pub(crate) fn take_permit(&self, log: &Log) -> Result<(), CallError> {
        match log.permit() {
            Ok(permit) => self.inner.lock().permit = Some(permit),
            Err(error) if self.class == AuditClass::BestEffort => self.lost(&error),
            Err(AppendError::QueueFull { .. } | AppendError::Unavailable(Outage::Stalled))
                if self.shedding.is_allowed =>
            {
                return Err(CallError::AuditLogSlow);
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Reserves room for the records of up to `followers` more calls, and returns for how many.
    pub(super) fn extend_permit(&self, followers: usize) -> usize {
        self.inner.lock().permit.as_mut().map_or(0, |permit| permit.extend(followers))
    }

    /// Sheds the call, if it allows that, before any work whose record would wait for the disk.
    pub(super) fn shed_if_disk_is_slow(&self) -> Result<(), CallError> {
        let is_shed = self.shedding.is_allowed
            && self.inner.lock().permit.as_ref().is_some_and(Permit::is_disk_slow);
        if is_shed { Err(CallError::AuditLogSlow) } else { Ok(()) }
    }

    pub(crate) fn set_principal(&self, principal: Principal) {
        self.inner.lock().principal = principal;
    }

    /// Names the owner of a credential that was not accepted, and what its request asked for.
    pub(super) fn describe_unauthenticated(&self, holder: &Holder) {
        let mut inner = self.inner.lock();
        inner.principal.name = Text::shared(holder.name.to_shared());
        if let Some(request) = &self.request_audit {
            request.note(|notes| {
                inner.operation = notes.operation;
                notes.annotate(&mut inner.fields);
            });
        }
    }

    pub(super) fn set_waiting_trails(&self, trails: Vec<InstanceId>) {
        self.inner.lock().waiting_trails = trails;
    }

    pub(super) fn set_attribution(&self, attribution: Attribution) {
        self.inner.lock().attribution = Some(Box::new(attribution));
    }

    /// Returns the instance of the request's namespace, path or endpoint.
    pub(super) fn addressed_instance(&self) -> Option<InstanceId> {
        let noted =
            self.request_audit.as_ref().and_then(|request| request.note(|notes| notes.instance));
        noted.or(self.peer.instance)
    }

    /// Returns the caller, for the records of HSM operations that run on its behalf.
    pub fn actor(&self) -> Actor {
        Actor {
            request: self.request,
            client_trace: self.client_trace.clone(),
            principal: self.inner.lock().principal.clone(),
            source: self.peer.remote,
            surface: self.surface,
        }
    }

    /// Tells whether the call came over HTTPS, where clients go by the status alone.
    pub(super) fn is_https(&self) -> bool {
        self.surface == Surface::Https
    }

    /// Returns the address that the call comes from.
    pub fn source(&self) -> Option<std::net::IpAddr> {
        self.peer.remote.map(|remote| remote.ip().to_canonical())
    }

    /// Adds fields to the record.
    pub fn annotate(&self, annotate: impl FnOnce(&mut AuditFields)) {
        annotate(&mut self.inner.lock().fields);
    }

    /// Describes the change that the call is about to propose, in place of an earlier attempt's. A
    /// response cannot do that: the change takes effect even if the caller disconnects.
    pub fn describe_change(&self, describe: impl FnOnce(&mut AuditFields)) {
        let mut change = AuditFields::default();
        describe(&mut change);
        self.inner.lock().fields.change = change.resources;
    }

    /// Notes whether the call is authorized. If it fails or is abandoned while it is not, its
    /// decision is `deny`.
    pub fn set_authorized(&self, is_authorized: bool) {
        self.is_authorized.store(is_authorized, Ordering::Relaxed);
    }

    fn is_authorized(&self) -> bool {
        self.is_authorized.load(Ordering::Relaxed)
    }

    /// Notes that the call is worked on once more.
    pub fn retried(&self) {
        self.inner.lock().retries += 1;
    }

    /// Notes that the state which the response reflects may be stale.
    pub fn stale(&self, age: Duration) {
        self.inner.lock().state_age = Some(age);
    }

    /// Returns how old that state may be, in milliseconds; 0 while it is fresh.
    pub fn state_age_ms(&self) -> u64 {
        self.inner.lock().state_age.map_or(0, millis)
    }

    /// Notes the type of the call's instance, for metrics.
    pub fn works_on(&self, instance_type: impl Into<InstanceType>) {
        self.inner.lock().instance_type = instance_type.into();
    }

    /// Notes that the private half of an asymmetric key is used.
    pub fn uses_private_key(&self) {
        self.inner.lock().private_key = true;
    }

    /// Writes the record, and waits until it is as durable as the call's audit class requires. If
    /// this fails, the call's result must not be returned.
    pub(crate) async fn complete(
        &self,
        refusals: &Refusals,
        error: Option<&CallError>,
        output_bytes: usize,
    ) -> Result<(), CallError> {
        let queued = self.queue(refusals, error, output_bytes, &mut std::iter::empty())?;
        let Some(unsynced) = queued else { return Ok(()) };
        self.synced(unsynced).await
    }

    /// The part of [`Self::complete`] that does not wait. Also queues the followers' records.
    pub(super) fn queue(
        &self,
        refusals: &Refusals,
        error: Option<&CallError>,
        output_bytes: usize,
        followers: &mut dyn ExactSizeIterator<Item = FollowerRecord>,
    ) -> Result<Option<Unsynced>, CallError> {
        let code = error.map_or(Code::Ok, |error| error.code());
        let shed = error.and_then(Cause::of);
        let now = self.clock.elapsed();
        let (permit, wait) = {
            let mut inner = self.inner.lock();
            let wait = match self.class {
                AuditClass::Synced => Wait::Durable,
                AuditClass::Queued if inner.private_key => Wait::Durable,
                AuditClass::Queued | AuditClass::BestEffort => Wait::Queued,
            };
            inner.end = shed.map_or(End::Completed(code, now), End::Shed);
            if let count @ 1.. = followers.len() as u32 {
                inner.calls += count;
                self.meter.began(count);
            }
            (inner.permit.take(), wait)
        };
        let Some(permit) = permit else { return Ok(None) };
        let mut copies = self.record(failure::name(code), self.decision(error), output_bytes, now);
        if error.is_some_and(|error| {
            matches!(error, CallError::Unauthenticated(_)) || is_countable(error.reason())
        }) {
            let Some(uncounted) = self.uncounted(refusals, copies) else { return Ok(None) };
            copies = uncounted;
        }
        // A shed call returns no result, and neither does the opening of a stream. The stream's
        // calls have later records, so their waits cover the opening's record too.
        let has_no_result = shed.is_some() || (self.method.client_streaming && error.is_none());
        match append(permit, copies, followers, now) {
            Ok(ticket) if ticket.waits(wait) && !has_no_result => Ok(Some(Unsynced(ticket, code))),
            Ok(_) => Ok(None),
            Err(error) => self.not_written(error).map(|()| None),
        }
    }

    /// The part of [`Self::complete`] that waits.
    pub(super) async fn synced(&self, Unsynced(ticket, code): Unsynced) -> Result<(), CallError> {
        let Some(synced) = self.shedding.bound(ticket.wait(Wait::Durable)).await else {
            // The record stays queued: the log shows an operation whose result never left.
            self.inner.lock().end = End::Shed(Cause::AuditLog);
            return Err(CallError::AuditLogSlow);
        };
        self.inner.lock().end = End::Completed(code, self.clock.elapsed());
        synced.or_else(|outage| self.not_written(outage.into()))
    }

    fn not_written(&self, error: AppendError) -> Result<(), CallError> {
        if self.class == AuditClass::BestEffort {
            self.lost(&error);
            return Ok(());
        }
        let error = CallError::from(error);
        self.inner.lock().end = End::Completed(error.code(), self.clock.elapsed());
        Err(error)
    }

    pub(super) fn decision(&self, error: Option<&CallError>) -> Decision {
        let denied = matches!(
            error,
            Some(
                CallError::Unauthenticated(_)
                    | CallError::Denied(_)
                    | CallError::DeniedByPolicy(_)
                    | CallError::Refused(twinkeep_core::outcome::Refusal::Policy(
                        PolicyRefusal::OwnGain | PolicyRefusal::SecondInstance(_)
                    ))
                    | CallError::OutsideVpc { .. }
                    | CallError::InstanceEndpoint
            )
        );
        // A list can succeed without an entry to authorize.
        let is_allowed = error.is_none() || (self.is_authorized() && !denied);
        if is_allowed { Decision::Allow } else { Decision::Deny }
    }

    /// Counts a refusal in the trails that have had their share of records, and returns the records
    /// for the other trails.
    fn uncounted(&self, refusals: &Refusals, (call, reached): Copies) -> Option<Copies> {
        let others = reached.into_iter().filter(|(instance, _)| *instance != call.instance);
        let mut all: Vec<_> = others
            .map(|(instance, resources)| Call { instance, resources, ..call.clone() })
            .collect();
        all.push(call);
        refusals.count(&mut all, self.inner.lock().attribution.as_deref());
        Some((all.pop()?, all.into_iter().map(|call| (call.instance, call.resources)).collect()))
    }

    fn lost(&self, error: &AppendError) {
        tracing::error!(
            request = %self.request, operation = self.method.name, error = error as &dyn Error,
            "a call leaves no audit record"
        );
    }

    fn record(
        &self,
        outcome: &'static str,
        decision: Decision,
        output_bytes: usize,
        now: Duration,
    ) -> Copies {
        let mut inner = self.inner.lock();
        let mut fields = std::mem::take(&mut inner.fields);
        fields.resources.append(&mut fields.change);
        if decision == Decision::Deny && inner.attribution.is_none() {
            inner.waiting_trails.iter().for_each(|id| fields.add_trail(*id));
        }
        let copy = |instance: &InstanceId| {
            (*instance, Resources::new(fields.shown_in(*instance, decision)))
        };
        let copies = fields.reached.iter().map(copy).collect();
        if let Some(instance) = fields.instance.filter(|_| decision == Decision::Deny) {
            fields.resources = fields.shown_in(instance, decision);
        }
        let latency = now.saturating_sub(self.began);
        let call = Call {
            time_unix_ns: self.clock.unix_ms().saturating_mul(1_000_000),
            request: self.request,
            client_trace: self.client_trace.clone(),
            instance: fields.instance.unwrap_or(InstanceId::CLUSTER),
            principal: inner.principal.clone(),
            source: self.peer.remote,
            surface: self.surface,
            operation: Text::new(inner.operation.unwrap_or(self.method.name)),
            resources: Resources::new(fields.resources),
            algorithm: fields.algorithm.map(|algorithm| Text::new(algorithm.as_str())),
            context: fields.context,
            input_bytes: fields.input_bytes as u64,
            output_bytes: output_bytes as u64,
            decision,
            outcome: Text::new(outcome),
            backend: fields.backend.map(Text::new),
            latency_us: u64::try_from(latency.as_micros()).unwrap_or(u64::MAX),
            retries: inner.retries,
            state_age_ms: inner.state_age.map(millis),
            count: None,
        };
        (call, copies)
    }
}

/// Queues the records of a call and its followers, and copies under each other instance that they
/// reached: each instance's trail must show them.
fn append(
    mut permit: Permit,
    (mut call, reached): Copies,
    mut followers: impl Iterator<Item = FollowerRecord>,
    now: Duration,
) -> Result<Ticket, AppendError> {
    loop {
        for (instance, resources) in reached.iter().filter(|(id, _)| *id != call.instance).cloned()
        {
            permit.stage(&Call { instance, resources, ..call.clone() });
        }
        let Some(follower) = followers.next() else { return permit.append_at(&call, now) };
        permit.stage(&call);
        if let Some(own) = follower.own_request {
            (call.request, call.client_trace) = own;
        }
        call.context = follower.context;
        call.input_bytes = follower.input_bytes as u64;
        call.output_bytes = follower.output_bytes as u64;
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl PendingRecord {
    /// Returns the node's recent traffic.
    pub fn node_traffic(&self) -> Vec<twinkeep_proto::v1::TrafficInterval> {
        self.meter.traffic(self.clock.elapsed())
    }

    /// Counts how the call ended. Called once, when it has.
    fn count(&mut self) {
        let Inner { end, instance_type, calls, .. } = *self.inner.get_mut();
        let (code, at) = match end {
            End::Open => (Code::Cancelled, self.clock.elapsed()),
            End::Completed(code, at) => (code, at),
            End::Batched => return self.meter.forgotten(),
            End::Shed(cause) => return self.meter.shed(cause, calls),
        };
        let elapsed = at.saturating_sub(self.began);
        self.meter.ended(self.method, code, instance_type, elapsed, calls);
        self.meter.add_traffic(self.method, code, at, elapsed, calls);
        // The manual gives `twinkeep_api=debug` as the filter that logs every call.
        tracing::debug!(
            target: "twinkeep_api::calls",
            request = %self.request, operation = self.method.name, outcome = failure::name(code),
            latency_us = elapsed.as_micros(), calls, "a call has ended"
        );
    }
}

impl Drop for PendingRecord {
    fn drop(&mut self) {
        self.count();
        let Some(permit) = self.inner.get_mut().permit.take() else { return };
        // The client has disconnected and gets no response, but the call may still take effect: a
        // proposed change continues, and a client that hedged has sent it to another node too. The
        // record therefore must not say "cancelled", which suggests that nothing happened. A call
        // that was not authorized yet is recorded as denied.
        let decision = if self.is_authorized() { Decision::Allow } else { Decision::Deny };
        let now = self.clock.elapsed();
        let record = self.record(UNANSWERED, decision, 0, now);
        if let Err(error) = append(permit, record, std::iter::empty(), now) {
            self.lost(&error);
        }
    }
}
