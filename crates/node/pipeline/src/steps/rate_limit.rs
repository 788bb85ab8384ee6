//! Which calls count against the rate limits of their caller and their instance.
//!
//! A call counts against its caller when it is admitted, and against an instance only once it is
//! authorized there. Nobody can therefore spend the rate of an instance without access to it.
//!
//! A flood must not block its own remedy. Administrative calls and DisableKey do not count against
//! the instance, and administrative calls under a cluster-wide role do not count at all: the flood
//! may come from a stolen credential of the admin who has to revoke it.

use std::sync::atomic::Ordering;

use twinkeep_core::access::{Class, Permission, Resource};
use twinkeep_core::clock::Clock;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;

use super::AdmittedCall;
use super::deadline;
use super::operation::{AuditClass, OperationSpec};
use crate::error::CallError;
use crate::state::Caches;
use crate::state::caller::Caller;
use crate::state::tenant::Tenant;

#[derive(Clone, Copy)]
enum ControlCall {
    Write,
    Read,
}

impl ControlCall {
    /// Returns `None` for the use of keys and secrets, for logins and streams, and for calls that
    /// repair a node.
    fn of(operation: &OperationSpec) -> Option<Self> {
        let permission = operation.permission;
        if permission.uses_key()
            || matches!(
                permission,
                Permission::GenerateRandom | Permission::GetSecretValue | Permission::Login
            )
            || operation.method.server_streaming
        {
            return None;
        }
        match operation.audit {
            AuditClass::Synced => Some(Self::Write),
            AuditClass::Queued => Some(Self::Read),
            AuditClass::BestEffort => None,
        }
    }
}

/// Tells whether a call is administration under a cluster-wide role, which no limit counts.
pub(super) fn is_exempt(permission: Permission, caller: &Caller) -> bool {
    permission.class() == Class::Administrative
        && caller.rights.allow(permission, Resource::Cluster)
}

/// Tells whether the limits that an instance's callers share apply to a permission.
fn counts_for_instance(permission: Permission) -> bool {
    permission.class().has_resource() && permission != Permission::DisableKey
}

/// Counts a call against its caller's limit.
pub(super) fn count_for_caller(
    caches: &Caches,
    operation: &OperationSpec,
    caller: &Caller,
    account: &CallerName,
    clock: &dyn Clock,
) -> Result<(), CallError> {
    let Some(call) = ControlCall::of(operation) else { return Ok(()) };
    if is_exempt(operation.permission, caller) {
        return Ok(());
    }
    let (limiter, limits) = (&caches.rate_limiter, caches.records.rate_limits()?);
    let (buckets, per_s) = match call {
        ControlCall::Write => (&limiter.caller_writes, limits.caller_writes),
        ControlCall::Read => (&limiter.caller_reads, limits.caller_reads),
    };
    buckets.take(account, per_s, clock.elapsed())
}

impl AdmittedCall {
    /// Returns the tenant that the caller belongs to, which is known before any authorization.
    pub(super) fn tenant(&self) -> Tenant {
        let confined = self.authenticated.instance();
        confined.map_or_else(|| Tenant::of_caller(&self.caller.binding), Tenant::of)
    }

    /// Counts the write of a counted login, a renewal or a logout. The caller's limit is not
    /// enough, because a tenant can name any number of callers.
    pub fn count_login_write(&self, tenant: InstanceId) -> Result<(), CallError> {
        let per_s = self.records().rate_limits()?.instance_writes;
        self.caches.rate_limiter.login_writes.take(
            &tenant,
            per_s,
            self.audit_record.clock.elapsed(),
        )
    }

    /// Counts the call, once, against the limits of an instance in which it was authorized.
    pub(super) fn count_for_instance(&self, instance: InstanceId) -> Result<(), CallError> {
        let Some(call) = ControlCall::of(self.operation) else { return Ok(()) };
        if !counts_for_instance(self.operation.permission)
            || self.is_rate_counted.load(Ordering::Relaxed)
        {
            return Ok(());
        }
        if matches!(call, ControlCall::Write) {
            let write = self.caches.write_backlog.begin(instance, deadline::now())?;
            *self.open_write.lock() = Some(write);
        }
        let (limiter, limits) = (&self.caches.rate_limiter, self.records().rate_limits()?);
        let (buckets, per_s) = match call {
            ControlCall::Write => (&limiter.instance_writes, limits.instance_writes),
            ControlCall::Read => (&limiter.instance_reads, limits.instance_reads),
        };
        buckets.take(&instance, per_s, self.audit_record.clock.elapsed())?;
        self.is_rate_counted.store(true, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::operation as op;
    use crate::steps::operation::Declared as _;

    #[test]
    fn use_of_keys_and_secrets_is_not_a_control_call() {
        for operation in [
            op::Encrypt::SPEC,
            op::Sign::SPEC,
            op::GetPublicKey::SPEC,
            op::GenerateRandom::SPEC,
            op::GenerateDataKeyPair::SPEC,
            op::GetSecretValue::SPEC,
            op::CryptoStream::SPEC,
            op::WatchTopology::SPEC,
        ] {
            assert!(ControlCall::of(operation).is_none(), "{}", operation.method.name);
        }
    }
}
