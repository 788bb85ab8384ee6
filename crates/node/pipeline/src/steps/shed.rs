//! Shedding: a node fails a cryptographic call instead of making it wait for this node's disk, so
//! that the client can use another node (ADR 61).
//!
//! Only a call that allows it is shed. Every other call waits, so a caller without another node is
//! served slowly and does not fail.

use tokio::time::timeout;
use twinkeep_audit::SLOW_AFTER;
use twinkeep_proto::v1::method::Method;

use super::operation::is_cryptographic;
use crate::error::CallError;

/// Whether a call may be shed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shedding {
    pub(super) is_allowed: bool,
}

impl Shedding {
    /// Ignores the caller's consent on other calls: a write may have taken effect by the time it
    /// waits.
    pub(super) fn new(method: Method, may_shed: bool) -> Self {
        Self { is_allowed: may_shed && is_cryptographic(method) }
    }

    /// Runs a wait that a slow disk prolongs. Returns `None` if the call is to be shed, because it
    /// allows that and has waited for [`SLOW_AFTER`].
    pub(super) async fn bound<T>(self, wait: impl Future<Output = T>) -> Option<T> {
        if self.is_allowed {
            // Boxed, so that calls that never wait do not carry a timer.
            Box::pin(timeout(SLOW_AFTER, wait)).await.ok()
        } else {
            Some(wait.await)
        }
    }
}

/// What a shed call would have waited for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cause {
    AuditLog,
    State,
}

impl Cause {
    /// Returns the cause if the error is that of a shed call.
    pub(super) const fn of(error: &CallError) -> Option<Self> {
        match error {
            CallError::AuditLogSlow => Some(Self::AuditLog),
            CallError::StateBehind => Some(Self::State),
            _ => None,
        }
    }
}
