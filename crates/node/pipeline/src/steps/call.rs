//! An admitted call, and the proof that it is authorized for a resource.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::time::timeout_at;
use twinkeep_core::access::{Permission, Resource};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::name::CallerName;
use twinkeep_core::policy::{Class, Request, Subject};
use twinkeep_core::record::{Binding, InstanceRecord, KeyRecord};
use twinkeep_core::secret::Secret;
use twinkeep_envelope::{Context, Randomness};
use twinkeep_proto::v1::method::ENCRYPT;

use super::approval::Gating;
use super::audit::PendingRecord;
use super::authenticate::{Authenticated, Proof};
use super::batch::BatchState;
use super::context::EncryptMode;
use super::deadline;
use super::operation::OperationSpec;
use super::permits::Permit;
use super::recheck::KeyDependency;
use crate::error::CallError;
use crate::limits::OverLimit;
use crate::parse::reference::{InstanceRef, KeyRef};
use crate::state::caller::Caller;
use crate::state::keyed_locks::KeyedGuard;
use crate::state::records::{Cached, Records};
use crate::state::{Caches, RetryQueue};

/// A call whose caller is known and holds the permission *somewhere*. It becomes an
/// [`Authorized`] for each resource that it is to touch.
pub struct AdmittedCall {
    /// For a batch, the operation of its items.
    pub(super) operation: &'static OperationSpec,
    pub(super) audit_record: PendingRecord,
    pub(super) authenticated: Authenticated,
    pub(super) caller: Cached<Caller>,
    /// The keys that the call was authorized to manage. Their policies are checked again before it
    /// proposes.
    pub(super) managed_keys: Mutex<Vec<KeyId>>,
    /// The access that the call has used. A change of the caller's other access does not affect it.
    pub(super) used_access: Mutex<Vec<(Permission, Resource)>>,
    /// The scopes in which the call has listed keys or secrets, or has not found its secret.
    pub(super) searched: Mutex<BTreeSet<InstanceId>>,
    /// `None` for calls that no approval rule gates.
    pub(super) gating: Mutex<Option<Box<Gating>>>,
    /// The secret whose key the call uses.
    pub(super) read_secret: Mutex<Option<Cached<Secret>>>,
    /// `None` for calls that are not counted: streams, and calls that repair a node.
    pub(super) _permit: Option<Permit>,
    pub(super) caches: Arc<Caches>,
    /// The keys that the handler has used so far.
    pub(super) dependencies: Mutex<Vec<KeyDependency>>,
    /// The instance whose QPS quota has counted the call.
    pub(super) counted_in: Mutex<Option<InstanceId>>,
    /// Whether an instance's rate limit for control calls has counted the call.
    pub(super) is_rate_counted: AtomicBool,
    /// Counts a write in its instance's backlog until the call ends.
    pub(super) open_write: Mutex<Option<crate::state::write_backlog::OpenWrite>>,
    pub(super) deadline: Instant,
    /// When the call, or the batch that contains it, was admitted.
    pub(super) admitted_at: Instant,
    /// This node's applied index when the call was admitted.
    pub(super) state_index: u64,
    /// The highest index passed to [`Self::observe`]; 0 if the response reflects all of
    /// `state_index`.
    pub(super) observed: AtomicU64,
    /// The batch that the call is an item of, and its position there.
    pub(super) batch: Option<(Arc<BatchState>, usize)>,
}

/// Proof that the caller may run the call's operation on a resource. Only [`AdmittedCall`] creates
/// one, and a handler needs one to reach a key, an instance or the cluster.
pub struct Authorized<'a, R> {
    call: &'a AdmittedCall,
    resource: R,
}

/// The cluster itself, or everything in it.
#[derive(Debug, Clone, Copy)]
pub struct Cluster;

impl AdmittedCall {
    /// Creates the call of one item of a batch.
    pub(super) fn item(&self, batch: Arc<BatchState>, position: usize) -> Self {
        let audit_record = self.audit_record.item();
        audit_record.annotate(|fields| self.authenticated.annotate(fields));
        Self {
            audit_record,
            authenticated: self.authenticated.clone(),
            managed_keys: Mutex::default(),
            used_access: Mutex::default(),
            searched: Mutex::default(),
            gating: Mutex::default(),
            read_secret: Mutex::default(),
            caller: self.caller.clone(),
            // The batch has one, for all of its items.
            _permit: None,
            caches: Arc::clone(&self.caches),
            dependencies: Mutex::default(),
            counted_in: Mutex::default(),
            is_rate_counted: AtomicBool::new(false),
            open_write: Mutex::default(),
            deadline: self.deadline,
            admitted_at: self.admitted_at,
            state_index: self.state_index,
            observed: AtomicU64::new(0),
            batch: Some((batch, position)),
            operation: self.operation,
        }
    }

    /// Authorises the operation on the cluster.
    pub fn on_cluster(&self) -> Result<Authorized<'_, Cluster>, CallError> {
        self.require(&self.request(Subject::Cluster))?;
        Ok(Authorized { call: self, resource: Cluster })
    }

    /// Authorizes the operation on an instance. A missing instance gives the same error as a
    /// forbidden one, except for callers who may list all instances.
    pub fn on_instance(
        &self,
        instance: impl Into<InstanceRef>,
    ) -> Result<Authorized<'_, Cached<InstanceRecord>>, CallError> {
        self.on_instance_as(instance.into(), Subject::Instance)
    }

    /// As [`Self::on_instance`], for a subject in the instance.
    pub(super) fn on_instance_as<'s>(
        &self,
        instance: InstanceRef,
        subject: impl FnOnce(InstanceId) -> Subject<'s>,
    ) -> Result<Authorized<'_, Cached<InstanceRecord>>, CallError> {
        let id = self.instance_id(instance)?;
        let Some(instance) = self.records().instance(id)? else {
            return Err(self.missing("instance", id.to_string(), Permission::ListInstances));
        };
        self.reach(id, &self.request(subject(id)))?;
        self.audit_record.works_on(instance.kind);
        Ok(Authorized { call: self, resource: instance })
    }

    pub(super) fn instance_id(&self, instance: InstanceRef) -> Result<InstanceId, CallError> {
        match instance {
            InstanceRef::Id(id) => Ok(id),
            InstanceRef::Name(name) => {
                let missing =
                    || self.missing("instance", name.to_string(), Permission::ListInstances);
                let id = self.records().instance_named(&name)?.ok_or_else(missing)?;
                self.audit_record.annotate(|fields| fields.resolved_instance(id));
                Ok(id)
            }
        }
    }

    /// Authorizes the operation on a key. A missing key gives the same error as a forbidden one,
    /// except for callers who may list all keys.
    pub fn on_key(
        &self,
        key: impl Into<KeyRef>,
    ) -> Result<Authorized<'_, Cached<KeyRecord>>, CallError> {
        self.on_key_with(key, &Context::NONE, false)
    }

    /// As [`Self::on_key`], for a call that encrypts or `decrypts` with an encryption context.
    pub fn on_key_with(
        &self,
        key: impl Into<KeyRef>,
        context: &Context<'_>,
        decrypts: bool,
    ) -> Result<Authorized<'_, Cached<KeyRecord>>, CallError> {
        let key = self.find_key(key.into())?;
        self.reach(key.instance, &self.key_request(&key, context, decrypts))?;
        if self.operation.permission.class() == Class::Key && !self.operation.permission.uses_key()
        {
            self.managed_keys.lock().push(key.id);
        }
        Ok(Authorized { call: self, resource: key })
    }

    fn key_request<'a>(
        &'a self,
        key: &'a KeyRecord,
        context: &'a Context<'a>,
        decrypts: bool,
    ) -> Request<'a> {
        Request { context: context.pairs(), decrypts, ..self.request(Subject::Key(key)) }
    }

    /// Finds a key without authorizing it.
    pub(super) fn find_key(&self, key: KeyRef) -> Result<Cached<KeyRecord>, CallError> {
        let id = match key {
            KeyRef::Id(id) => id,
            KeyRef::Alias(alias) => self.resolve(&alias)?,
        };
        self.records()
            .key(id)?
            .ok_or_else(|| self.missing("key", id.to_string(), Permission::ListKeys))
    }

    /// Tells whether a role allows the operation on a resource. Lists check each entry with this.
    pub fn sees(&self, resource: Resource) -> bool {
        let permission = self.operation.permission;
        let sees = self.is_reached(resource) && self.caller.rights.allow(permission, resource);
        if sees {
            self.used_access.lock().push((permission, resource));
        }
        self.noted(sees)
    }

    /// Tells whether roles and policies allow the operation on a key or secret that a list shows.
    pub fn allows(&self, subject: Subject<'_>) -> bool {
        let allows = self.is_reached(subject.resource())
            && self.caller.decide(&self.request(subject)).is_allowed();
        if allows {
            self.searched.lock().extend(subject.instance());
        }
        self.noted(allows)
    }

    /// Returns what the call has been authorized for or has searched, possibly with repeats.
    pub(super) fn resources(&self) -> Vec<Resource> {
        let mut all = Vec::from_iter(self.used_access.lock().iter().map(|(_, used)| *used));
        all.extend(self.searched.lock().iter().map(|scope| match *scope == InstanceId::CLUSTER {
            true => Resource::Cluster,
            false => Resource::Instance(*scope),
        }));
        all.dedup();
        all
    }

    /// Tells whether the caller has another permission, on which a part of the response depends.
    pub fn also_has(&self, permission: Permission, subject: Subject<'_>) -> bool {
        self.caller.decide(&Request { permission, ..self.request(subject) }).is_allowed()
    }

    /// Notes in the audit record that a resource was authorized, if it was.
    fn noted(&self, is_allowed: bool) -> bool {
        if is_allowed {
            self.audit_record.set_authorized(true);
        }
        is_allowed
    }

    fn is_reached(&self, resource: Resource) -> bool {
        self.endpoint_instance().is_none_or(|only| match resource {
            Resource::Cluster => false,
            Resource::Instance(instance) | Resource::Key(instance, _) => instance == only,
        })
    }

    pub(super) fn request<'a>(&'a self, subject: Subject<'a>) -> Request<'a> {
        Request {
            vault: self.audit_record.peer.vault_request.as_deref(),
            role: self.authenticated.role(),
            rule_default: self.rule_default(),
            ..Request::new(self.permission(), subject, self.audit_record.source())
        }
    }

    pub(super) const fn authorized<R>(&self, resource: R) -> Authorized<'_, R> {
        Authorized { call: self, resource }
    }

    /// Returns the instance whose name the caller connected to, or to which its token is confined.
    /// The call reaches nothing else.
    pub fn endpoint_instance(&self) -> Option<InstanceId> {
        self.audit_record.peer.instance.or(self.authenticated.instance())
    }

    /// Authorizes a resource of an instance, notes both in the audit record, and counts a control
    /// call against the instance's rate limit.
    pub(super) fn reach(
        &self,
        instance: InstanceId,
        request: &Request<'_>,
    ) -> Result<(), CallError> {
        let verdict = self.require(request);
        self.audit_record.annotate(|fields| fields.reach(instance, verdict.is_ok()));
        verdict.and_then(|()| self.count_for_instance(instance))
    }

    pub(super) fn require(&self, request: &Request<'_>) -> Result<(), CallError> {
        match request.subject.resource() {
            resource if self.is_reached(resource) => {}
            // Only for the cluster: elsewhere, a distinct error would distinguish a missing key
            // from another tenant's.
            Resource::Cluster if self.authenticated.instance().is_none() => {
                return Err(CallError::InstanceEndpoint);
            }
            _ => return Err(CallError::Denied(request.permission)),
        }
        let decision = self.caller.decide(request);
        match decision.denied_by {
            // Nor does a caller without any access learn that there is a policy.
            _ if !decision.has_allow() => Err(CallError::Denied(request.permission)),
            Some(statement) => {
                self.audit_record.annotate(|fields| fields.denied_by(statement));
                // A Deny of Decrypt also stops the other actions that decrypt.
                let is_named = statement.statement.permissions().contains(request.permission);
                let is_implied = request.decrypts && !is_named;
                let denied = if is_implied { Permission::Decrypt } else { request.permission };
                Err(CallError::DeniedByPolicy(denied))
            }
            None => {
                if let Some(group) = self.caller.allowing_group(request, &decision) {
                    self.audit_record.annotate(|fields| fields.group(group));
                }
                self.audit_record.set_authorized(true);
                self.used_access.lock().push((request.permission, request.subject.resource()));
                self.note_reached(request.subject.resource());
                Ok(())
            }
        }
    }

    /// Fails if a statement denies a request, which needs no Allow.
    pub(super) fn require_not_denied(&self, request: &Request<'_>) -> Result<(), CallError> {
        let Some(statement) = self.caller.decide(request).denied_by else { return Ok(()) };
        self.audit_record.annotate(|fields| fields.denied_by(statement));
        Err(CallError::DeniedByPolicy(request.permission))
    }

    /// Authorizes the managed keys again, by their policies and tags as they are now.
    pub(super) fn reauthorize(&self) -> Result<(), CallError> {
        let ids = self.managed_keys.lock().clone();
        for id in ids {
            self.records()
                .key(id)?
                .iter()
                .try_for_each(|key| self.require(&self.request(Subject::Key(key))))?;
        }
        Ok(())
    }

    pub(super) fn missing(
        &self,
        what: &'static str,
        id: String,
        sees_all: Permission,
    ) -> CallError {
        let may_know =
            self.sees(Resource::Cluster) && self.caller.rights.allow(sees_all, Resource::Cluster);
        if may_know {
            CallError::NotFound { what, id }
        } else {
            CallError::Denied(self.permission())
        }
    }

    /// Returns the permission that the call's RPC declares.
    pub const fn permission(&self) -> Permission {
        self.operation.permission
    }

    /// Returns the audit record that is written when the call ends.
    pub fn audit_record(&self) -> &PendingRecord {
        &self.audit_record
    }

    /// Returns the caller's name.
    pub fn caller(&self) -> &CallerName {
        &self.caller.name
    }

    /// Returns the name under which limits count the call.
    pub fn account(&self) -> &CallerName {
        self.authenticated.account()
    }

    /// Returns the caller with the access that its credential gives it.
    pub fn access(&self) -> &Caller {
        &self.caller
    }

    /// Tells whether the caller also has another permission on a subject.
    pub fn has(&self, permission: Permission, subject: Subject<'_>) -> bool {
        self.caller.decide(&Request { permission, ..self.request(subject) }).is_allowed()
    }

    /// Tells whether a statement denies the caller another permission on a subject.
    pub fn is_denied(&self, permission: Permission, subject: Subject<'_>) -> bool {
        self.caller.decide(&Request { permission, ..self.request(subject) }).denied_by.is_some()
    }

    /// Returns the caller's roles and policies.
    pub fn binding(&self) -> &Binding {
        &self.caller.binding
    }

    /// Returns the permissions that a policy may give the caller on some resource.
    pub fn policy_permissions(&self) -> impl Iterator<Item = &Permission> {
        Permission::ALL.iter().filter(|permission| self.caller.by_policy.contains(**permission))
    }

    /// Returns the caller's credential, and when it expires.
    pub const fn credential(&self) -> (&Proof, Option<UnixMs>) {
        (&self.authenticated.proof, self.authenticated.expires_ms)
    }

    /// Returns the SHA-256 of the caller's public key, if it calls with a certificate.
    pub fn certificate_key(&self) -> Option<[u8; 32]> {
        let has_certificate = matches!(self.authenticated.proof, Proof::Certificate(..));
        self.audit_record.actor().principal.credential.filter(|_| has_certificate)
    }

    /// Returns the details of the call that are sent to an external key manager's proxy.
    pub fn attribution(&self) -> twinkeep_xks::Attribution {
        twinkeep_xks::Attribution {
            caller: self.caller().clone(),
            operation: self.operation.method.name,
            request: self.audit_record.request,
        }
    }

    /// Returns a number that identifies the caller for fair sharing of slow workers.
    pub fn share(&self) -> u64 {
        self.caller.share
    }

    /// Returns the node's cached records. Reading them authorizes nothing.
    pub fn records(&self) -> &Records {
        &self.caches.records
    }

    /// Returns the variant of Encrypt that the front end asked for.
    pub fn encrypt_mode(&self) -> EncryptMode {
        self.audit_record.encrypt_mode
    }

    /// Returns when the caller stops waiting.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Waits for this node's state to advance. Sheds the call, if it allows that, when the wait is
    /// long: a node applies an entry only after its own disk has synced the entry.
    pub async fn wait_for_state<T>(&self, wait: impl Future<Output = T>) -> Result<T, CallError> {
        self.audit_record.shedding.bound(wait).await.ok_or(CallError::StateBehind)
    }

    /// Waits until a change may be retried after a conflict; returns `false` at the deadline. A
    /// caller's calls retry one at a time: otherwise n parallel calls make n²/2 proposals and, for
    /// rotations, as many HSM objects.
    pub async fn may_retry<'a>(&'a self, guard: &mut Option<KeyedGuard<'a, RetryQueue>>) -> bool {
        if guard.is_none() {
            let lock =
                self.caches.retries.take((self.account().clone(), self.operation.method.index));
            *guard = timeout_at(self.deadline.into(), lock).await.ok();
        }
        guard.is_some() && deadline::now() < self.deadline
    }

    /// Returns the deadline of a short wait: `longest` after admission, or the call's deadline if
    /// that is earlier.
    pub fn wait_deadline(&self, longest: Duration) -> Instant {
        self.deadline.min(self.admitted_at + longest)
    }

    /// Notes that the response depends only on the caller's roles and on state up to `index`. May
    /// be called once for each record that was read.
    ///
    /// A client requires from every node the highest index that it has seen. If responses carried
    /// the node's applied index, other nodes could serve no key operation while the newest entries
    /// are being replicated, or are delayed by a leader failure.
    pub fn observe(&self, index: u64) {
        self.observed.fetch_max(self.caller.shown_at().max(index), Ordering::Relaxed);
    }

    /// Returns the index that the response reflects: the observed one, or else the applied index at
    /// admission.
    pub(super) fn observed_index(&self) -> u64 {
        match self.observed.load(Ordering::Relaxed) {
            0 => self.state_index,
            index => index,
        }
    }

    /// Charges work to the batch that the call is an item of.
    pub fn charge(&self, cost: u32) -> Result<(), OverLimit> {
        self.batch.as_ref().map_or(Ok(()), |(batch, _)| batch.charge(cost))
    }

    /// Returns the salt and IV that an EncryptBatch has generated for this item, once. Other
    /// batches get none, because their plaintexts are not part of the request.
    pub fn take_randomness(&self) -> Option<Randomness> {
        let (batch, position) = self.batch.as_ref()?;
        (self.operation.method.index == ENCRYPT.index).then(|| batch.take_randomness(*position))?
    }

    /// Tells whether the roles and policies that authorized the call still do, and its credential
    /// is not revoked.
    pub fn roles_unchanged(&self) -> Result<bool, CallError> {
        let records = self.records();
        if !self.authenticated.holds(records)? {
            return Ok(false);
        }
        if records.is_current(&self.caller) {
            return Ok(true);
        }
        let (now, source) = (self.authenticated.access(records)?, self.audit_record.source());
        let retains = |used: &(Permission, Resource)| now.retains(&self.caller, *used, source);
        Ok(now.holds(self.operation.permission)
            && now.denying_statement(self.operation.permission, source).is_none()
            && self.used_access.lock().iter().all(retains))
    }
}

impl<'a, R> Authorized<'a, R> {
    /// Returns the resource.
    pub fn resource(&self) -> &R {
        &self.resource
    }

    /// Returns the call.
    pub fn call(&self) -> &'a AdmittedCall {
        self.call
    }
}

impl Authorized<'_, Cached<KeyRecord>> {
    /// Tells whether the caller may also use the key with another encryption context.
    pub fn allows_context(&self, context: &Context<'_>, decrypts: bool) -> bool {
        let request = self.call.key_request(&self.resource, context, decrypts);
        self.call.caller.decide(&request).is_allowed()
    }
}

impl<R: fmt::Debug> fmt::Debug for Authorized<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorized")
            .field("caller", &self.call.caller.name)
            .field("resource", &self.resource)
            .finish_non_exhaustive()
    }
}
