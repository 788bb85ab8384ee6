//! The gate's checks of a caller, which precede the handler.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use twinkeep_core::access::{Class, Permission, Resource};
use twinkeep_proto::v1::LoginRequest;
use twinkeep_proto::v1::method::{self, Method};

use super::audit::PendingRecord;
use super::authenticate::Authenticated;
use super::call::AdmittedCall;
use super::deadline;
use super::gate::Gate;
use super::operation::{AuditClass, OperationSpec};
use super::permits::Permit;
use super::principal::Peer;
use super::rate_limit::count_for_caller;
use crate::error::{CallError, Unauthenticated};
use crate::limits::QUEUE_TIME_MAX;
use crate::state::caller::Caller;
use crate::state::records::Cached;

/// A caller that has passed the gate's checks.
pub(super) struct CheckedCaller {
    authenticated: Authenticated,
    caller: Cached<Caller>,
    permit: Option<Permit>,
    state_index: u64,
}

impl Gate {
    /// Authenticates the caller and checks that it has the permission in some scope, before the
    /// request is validated.
    #[expect(clippy::result_large_err, reason = "both variants hold the audit record")]
    pub(super) async fn admit(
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
        audit_record.take_permit(self.audit())?;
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
        // Read before the state, so that the response never claims a newer index than it reflects.
        let state_index = self.control.applied_index();
        let authenticated = authenticated.unless_offboarded(&self.caches.records)?;
        let caller = authenticated.access(&self.caches.records)?;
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
        let caller = sender.access(&self.caches.records)?;
        let has = |permission| caller.rights.allow(permission, Resource::Cluster);
        if !has(Permission::GetClusterStatus) && !has(Permission::Unseal) {
            let has_slot = peer.account.as_ref().is_some_and(|one| one.displace_larger_instance());
            return has_slot.then_some(()).ok_or(CallError::ConnectionsFull);
        }
        slot.keep();
        Ok(())
    }
}

/// Tells whether a cryptographic call was queued too long. Opening a stream is exempt: it costs
/// little, and flow control bounds its messages.
fn is_too_late(operation: &OperationSpec, waited: Duration) -> bool {
    waited > QUEUE_TIME_MAX
        && matches!(operation.method.service, "CryptoService" | "DataKeyService")
        && !operation.method.client_streaming
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::operation::{CreateKey, CryptoStream, Declared as _, Encrypt, Seal};

    #[test]
    fn use_of_keys_is_shed_and_control_is_not() {
        let late = QUEUE_TIME_MAX + Duration::from_millis(1);
        assert!(is_too_late(Encrypt::SPEC, late));
        assert!(!is_too_late(Encrypt::SPEC, QUEUE_TIME_MAX));
        assert!(!is_too_late(CreateKey::SPEC, late) && !is_too_late(Seal::SPEC, late));
        assert!(!is_too_late(CryptoStream::SPEC, late));
    }
}
