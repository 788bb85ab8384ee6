//! Chooses the instances whose trails show a request.
//!
//! A record belongs to the instance that its request names. It also goes to the caller's own
//! instances if it would otherwise be in none that the caller has access to. These rules never add
//! a record to another tenant's trail.

use std::borrow::Cow;

use twinkeep_audit::call::Decision;
use twinkeep_core::access::{Class, Permission, PermissionSet, Scope};
use twinkeep_core::id::InstanceId;
use twinkeep_core::record::InstanceRecord;

use super::audit::PendingRecord;
use super::authenticate::Authenticated;
use super::holder::{Evidence, Holder};
use super::message::AuditFields;
use super::names::{annotate_refused, has_access_to, namespace_candidates};
use super::operation::is_cryptographic;
use super::shed::Cause;
use super::{AdmittedCall, Gate, Peer};
use crate::error::CallError;
use crate::parse::reference::InstanceRef;
use crate::parse::wire;
use crate::state::caller::Caller;
use crate::state::records::Cached;

/// Most of a caller's own instances that get a copy of one record.
const COPIES_MAX: usize = 16;

/// The credential of a refused request.
pub(super) struct Attribution {
    pub(super) holder: Holder,
    /// The record's instances to which the holder has no access.
    pub(super) foreign: Vec<InstanceId>,
}

impl Gate {
    /// Returns the instances in which a caller's names resolve. A cluster-wide caller has no own
    /// instances: its requests may concern any tenant.
    fn own_instances<'a>(&self, peer: &Peer, caller: &'a Caller) -> Cow<'a, [InstanceId]> {
        let records = &self.caches.records;
        let is_cluster_wide = caller.cluster_wide != PermissionSet::default()
            && (caller.binding.grants.iter().any(|grant| grant.scope == Scope::Cluster)
                || records.reach_of(caller).is_ok_and(|reach| reach.has_policy_everywhere));
        if is_cluster_wide {
            return Cow::default();
        }
        namespace_candidates(records, peer, caller).unwrap_or_default()
    }

    fn has_access(&self, peer: &Peer, caller: &Caller, id: InstanceId) -> bool {
        let records = &self.caches.records;
        self.own_instances(peer, caller).contains(&id)
            || has_access_to(records, caller, id).unwrap_or(false)
                && matches!(records.instance(id), Ok(Some(_)))
    }

    /// Tells whether a peer's credential is known, even if it is revoked or has expired.
    pub fn knows(&self, peer: &Peer) -> bool {
        self.holder(peer, None).is_some()
    }

    /// Returns the instance that a refused request with a known credential was meant for, so that
    /// a front end can describe the request. The result must not affect the response.
    pub fn intended_instance(
        &self,
        peer: &Peer,
        named: Option<&str>,
    ) -> Option<Cached<InstanceRecord>> {
        let records = &self.caches.records;
        let caller = peer.access(&self.holder(peer, None)?.name, records).ok()?;
        let id = match named.map(str::parse).transpose().ok()? {
            Some(InstanceRef::Id(id)) => id,
            Some(InstanceRef::Name(name)) => records.instance_named(&name).ok()??,
            None => {
                match (peer.instance, &namespace_candidates(records, peer, &caller).ok()?[..]) {
                    (Some(id), _) | (None, &[id]) => id,
                    _ => return None,
                }
            }
        };
        records.instance(id).ok()?.filter(|_| self.has_access(peer, &caller, id))
    }

    /// Adds the credential and the trails to the record of an admitted call.
    pub(super) fn attribute(&self, call: &AdmittedCall, error: Option<&CallError>) {
        match error {
            Some(error) => self.attribute_failure(&call.audit_record, error, false),
            None => call
                .audit_record
                .annotate(|fields| self.place_allowed(&call.audit_record, &call.caller, fields)),
        }
    }

    /// Chooses the trail of an authorized call that names no instance, such as GetCallerIdentity.
    pub(super) fn place_allowed(
        &self,
        record: &PendingRecord,
        caller: &Caller,
        fields: &mut AuditFields,
    ) {
        if fields.instance.is_some()
            || wire::permission(record.method.permission).class() == Class::Administrative
        {
            return;
        }
        let peer = &*record.peer;
        let addressed = record.addressed_instance().filter(|id| self.has_access(peer, caller, *id));
        let trails = match addressed {
            Some(_) => Cow::Borrowed(addressed.as_slice()),
            None => self.own_instances(peer, caller),
        };
        let copies = if is_cryptographic(record.method) { 1 } else { COPIES_MAX };
        trails.iter().take(copies).for_each(|id| fields.add_trail(*id));
    }

    /// Chooses the trails for a call that is abandoned or shed while it waits for newer state. That
    /// wait tells the sender that its credential is valid.
    pub(super) fn place_waiting(&self, record: &PendingRecord, sender: &Authenticated) {
        if let Ok(caller) = sender.access(&self.caches.records) {
            let own = self.own_instances(&record.peer, &caller);
            record.set_waiting_trails(own.iter().copied().take(COPIES_MAX).collect());
        }
    }

    /// Adds the credential and the trails to the record of a failed call.
    pub(super) fn attribute_failure(
        &self,
        record: &PendingRecord,
        error: &CallError,
        is_at_admission: bool,
    ) {
        // A slow node sheds calls without reading its state.
        if Cause::of(error).is_some() {
            return;
        }
        let (records, permission) =
            (&self.caches.records, wire::permission(record.method.permission));
        let holder = match error {
            CallError::Unauthenticated(refusal) => self
                .holder(&record.peer, Some(refusal))
                .or_else(|| record.request_audit.as_ref()?.claimed_holder(self))
                .inspect(|holder| record.describe_unauthenticated(holder)),
            _ => self.holder(&record.peer, None),
        };
        let caller =
            holder.as_ref().and_then(|holder| record.peer.access(&holder.name, records).ok());
        // An overloaded node resolves no names.
        let permission =
            (!matches!(error, CallError::Overloaded | CallError::Busy)).then_some(permission);
        if is_at_admission && let Some(permission) = permission {
            let asked = (caller.as_deref(), permission);
            // If the store fails, the record has only what the request names.
            record.annotate(|fields| drop(annotate_refused(fields, records, &record.peer, asked)));
        }
        let Some((holder, caller)) = holder.zip(caller) else { return };
        let mut foreign = Vec::new();
        record.annotate(|fields| {
            holder.annotate(fields);
            if record.decision(Some(error)) == Decision::Allow {
                return self.place_allowed(record, &caller, fields);
            }
            if let Some(permission) = permission.filter(|_| fields.instance.is_none()) {
                self.resolve_own(fields, &record.peer, &caller, permission);
            }
            let addressed = record.addressed_instance();
            self.place_refused(fields, &record.peer, &holder, &caller, addressed);
            foreign
                .extend(fields.trails().filter(|id| !self.has_access(&record.peer, &caller, *id)));
        });
        record.set_attribution(Attribution { holder, foreign });
    }

    /// Finds the instance of a request that was refused before its names were resolved, unless
    /// that is another tenant's.
    pub(super) fn resolve_own(
        &self,
        fields: &mut AuditFields,
        peer: &Peer,
        caller: &Caller,
        permission: Permission,
    ) {
        drop(annotate_refused(fields, &self.caches.records, peer, (Some(caller), permission)));
        fields.instance = fields.instance.filter(|id| self.has_access(peer, caller, *id));
    }

    /// Adds the caller's own instances to the trails of a refusal. An invalid credential always
    /// shows there.
    pub(super) fn place_refused(
        &self,
        fields: &mut AuditFields,
        peer: &Peer,
        holder: &Holder,
        caller: &Caller,
        addressed: Option<InstanceId>,
    ) {
        fields.instance =
            fields.instance.or(addressed.filter(|id| self.has_access(peer, caller, *id)));
        let own = self.own_instances(peer, caller);
        let is_shown = fields.trails().any(|id| match holder.evidence {
            Evidence::Valid => self.has_access(peer, caller, id),
            Evidence::Invalid | Evidence::Unverified => own.contains(&id),
        });
        if !is_shown {
            own.iter().take(COPIES_MAX).for_each(|id| fields.add_trail(*id));
        }
    }
}
