//! The audit record of a request that never becomes a call, for example because it is malformed or
//! unsupported.
//!
//! Each listener passes such requests to [`Gate::audit_request`]. A front end can add what it knows
//! to the request's [`RequestNotes`], but the record does not depend on that.

use std::error::Error;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use tonic::Code;
use twinkeep_audit::call::{Call, Decision, Resources, UNANSWERED};
use twinkeep_core::access::Permission;
use twinkeep_core::id::InstanceId;

use super::holder::Holder;
use super::message::AuditFields;
use super::trails::Attribution;
use super::{Actor, FrontEnd, Gate, Peer, Principal};
use crate::error::failure;

/// The operation of a request that corresponds to no RPC.
pub const UNKNOWN_OPERATION: &str = "UnknownOperation";

/// All credentials that a request carries.
#[derive(Debug, Default)]
pub struct Credentials {
    /// The connection, with its client certificate.
    pub connection: Arc<Peer>,
    /// The sender according to each bearer token.
    pub bearers: Vec<Arc<Peer>>,
    /// The ids of the AccessKeys and client keys that it claims to be signed with.
    pub key_ids: Vec<String>,
}

/// What a front end has found out about a request. Names are validated before they are recorded.
#[derive(Default)]
pub struct RequestNotes {
    /// The sender, by the credential that the front end uses.
    pub peer: Option<Arc<Peer>>,
    /// The id of an AccessKey that the body names.
    pub access_key_id: Option<String>,
    /// The RPC that the request corresponds to.
    pub operation: Option<&'static str>,
    /// The kind and name of the action or path, in the front end's own API.
    pub action: Option<(&'static str, &'static str)>,
    /// Whether the request asks for an action or path that the front end does not have.
    pub is_unsupported: bool,
    /// Whether the client left while its body was being read.
    pub is_abandoned: bool,
    /// The instance that the request is addressed to.
    pub instance: Option<InstanceId>,
    /// The id or alias of its key.
    pub key: String,
    /// A ciphertext whose header names the key, if `key` is empty.
    pub ciphertext: bytes::Bytes,
    /// The instance and name of its secret.
    pub secret: (String, String),
}

impl RequestNotes {
    pub(super) fn annotate(&self, fields: &mut AuditFields) {
        if fields.first_key().is_none() {
            fields.key_of(&self.key, &self.ciphertext);
        }
        if !self.secret.1.is_empty() {
            fields.secret(&self.secret.1, &self.secret.0);
        }
    }
}

/// Tracks whether a request has an audit record.
pub struct RequestAudit {
    front_end: FrontEnd,
    credentials: LazyLock<Credentials, Box<dyn FnOnce() -> Credentials + Send>>,
    notes: Mutex<RequestNotes>,
    is_settled: AtomicBool,
}

impl RequestAudit {
    /// Starts to track a request. `credentials` does not run if its calls succeed.
    pub fn new(
        front_end: FrontEnd,
        credentials: impl FnOnce() -> Credentials + Send + 'static,
    ) -> Self {
        Self {
            front_end,
            credentials: LazyLock::new(Box::new(credentials)),
            notes: Mutex::default(),
            is_settled: AtomicBool::new(false),
        }
    }

    /// Tracks a request whose protocol has only one sender.
    pub fn of_peer(front_end: FrontEnd, peer: Arc<Peer>, operation: Option<&'static str>) -> Self {
        let request = Self::new(front_end, Credentials::default);
        request.note(|notes| (notes.peer, notes.operation) = (Some(peer), operation));
        request
    }

    /// Reads or changes the notes.
    pub fn note<T>(&self, note: impl FnOnce(&mut RequestNotes) -> T) -> T {
        note(&mut self.notes.lock())
    }

    /// Declares that the request needs no further record: it has made a call, or is a health check
    /// that ignores credentials.
    pub fn settle(&self) {
        self.is_settled.store(true, Ordering::Relaxed);
    }

    /// Tells whether the request needs no further record.
    pub fn is_settled(&self) -> bool {
        self.is_settled.load(Ordering::Relaxed)
    }

    /// The front end's sender comes first, so that a second credential cannot take its place.
    fn senders(&self) -> Vec<Arc<Peer>> {
        let noted = self.note(|notes| notes.peer.clone());
        noted.into_iter().chain(self.credentials.bearers.iter().cloned()).collect()
    }

    pub(super) fn claimed_holder(&self, gate: &Gate) -> Option<Holder> {
        let noted = self.note(|notes| notes.access_key_id.clone());
        noted.iter().chain(&self.credentials.key_ids).find_map(|id| gate.claimed_holder(id))
    }

    fn holder(&self, gate: &Gate) -> Option<(Holder, Arc<Peer>)> {
        let connection = &self.credentials.connection;
        let known = |peer: &Arc<Peer>| Some((gate.holder(peer, None)?, Arc::clone(peer)));
        let anonymous = || Peer { principal: Principal::Anonymous, ..Peer::clone(connection) };
        self.senders()
            .iter()
            .find_map(known)
            .or_else(|| Some((self.claimed_holder(gate)?, Arc::new(anonymous()))))
            .or_else(|| known(connection))
    }
}

impl fmt::Debug for RequestAudit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestAudit").finish_non_exhaustive()
    }
}

impl Gate {
    /// Records a request that has ended without a call, if its credential is known.
    /// [`Code::Cancelled`] means that the client left before the request was complete.
    pub async fn audit_request(&self, request: &RequestAudit, code: Code) {
        for peer in request.senders() {
            // Loads the keys of a JWT's issuer.
            if self.accepts(&peer).await {
                break;
            }
        }
        self.audit_request_now(request, Some(code).filter(|code| *code != Code::Cancelled));
    }

    /// As [`Self::audit_request`], without loading an issuer's keys. `code` is `None` if the client
    /// has disconnected.
    pub fn audit_request_now(&self, request: &RequestAudit, code: Option<Code>) {
        if request.is_settled.swap(true, Ordering::Relaxed) {
            return;
        }
        let Some((holder, peer)) = request.holder(self) else { return };
        let notes = request.note(std::mem::take);
        let mut fields = AuditFields::default();
        holder.annotate(&mut fields);
        notes.action.iter().for_each(|(kind, name)| fields.detail(kind, name));
        notes.annotate(&mut fields);
        if let Ok(caller) = peer.access(&holder.name, &self.caches.records) {
            if fields.first_key().is_some() || !notes.key.is_empty() || !notes.secret.1.is_empty() {
                self.resolve_own(&mut fields, &peer, &caller, Permission::DescribeKey);
            }
            let addressed = notes.instance.or(peer.instance);
            self.place_refused(&mut fields, &peer, &holder, &caller, addressed);
        }
        fields.instance.get_or_insert(InstanceId::CLUSTER);
        let id = self.requests.next();
        let actor = Actor {
            request: id,
            client_trace: None,
            principal: holder.principal(&peer),
            source: peer.remote,
            surface: request.front_end.into(),
        };
        let operation = notes.operation.unwrap_or(UNKNOWN_OPERATION);
        let outcome = code.map_or(UNANSWERED, failure::name);
        let decision = if code == Some(Code::Ok) { Decision::Allow } else { Decision::Deny };
        let record = |instance| Call {
            decision,
            resources: Resources::new(fields.shown_in(instance, Decision::Deny)),
            ..actor.record_at(self.clock.unix_ms(), instance, operation, outcome)
        };
        let mut records = fields.trails().map(record).collect();
        self.refusals.count(&mut records, Some(&Attribution { holder, foreign: Vec::new() }));
        for record in records {
            if let Err(error) = self.audit().append(record) {
                tracing::error!(
                    request = %id,
                    operation,
                    error = &error as &dyn Error,
                    "a request leaves no audit record"
                );
            }
        }
    }
}
