//! Errors as callers see them. `reason.rs` decides their reasons and codes.
//!
//! An internal failure reaches the caller as fixed text with the request id; its causes go to the
//! log.

use std::error::Error;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tonic::Code;
use twinkeep_core::id::RequestId;
use twinkeep_core::outcome::Refusal;
use twinkeep_crypto::{Error as BackendError, InvalidInput, Unavailable};
use twinkeep_proto::v1::method::Method;
use twinkeep_proto::v1::{CallError as CallFailure, ErrorReason, ItemError, JwtIssuer};

use crate::error::log_limit::LogLimit;
use crate::error::reason::{Coded as _, code_of};
use crate::error::{CallError, ClusterError, ControlError, CustodyError, Unauthenticated};
use crate::limits::{BUSY_RETRY, OVERLOADED_RETRY};

/// Returns a code's name as the protocol writes it.
#[must_use]
pub const fn name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

/// Returns the number of a code's name. Any other text, such as the outcome of a call without a
/// response, gives 2, `UNKNOWN`.
pub fn number(name_of: &str) -> i32 {
    let named = (0..=16).find(|number| name(Code::from_i32(*number)) == name_of);
    named.unwrap_or(Code::Unknown as i32)
}

/// A failed call, as any front end reports it.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    /// The call's id in the audit log.
    pub request: RequestId,
    /// Why it failed, for programs.
    pub reason: ErrorReason,
    /// Why it failed, for people.
    pub message: String,
    /// The leader's gRPC address, with `UNAVAILABLE`.
    pub leader: Option<SocketAddr>,
    /// When the same call may succeed, if that is known.
    pub retry_after: Option<Duration>,
    /// Whether the call exceeds a limit that no retry can meet.
    pub is_permanent_limit: bool,
    /// Whether the call is known to have changed nothing, although its code leaves that open.
    pub not_done: bool,
    /// Where a caller without a credential can sign in.
    pub sign_in: Vec<JwtIssuer>,
}

impl Failure {
    /// Returns what the caller learns of an error.
    pub fn new(
        error: &CallError,
        request: RequestId,
        method: Method,
        leader: Option<SocketAddr>,
    ) -> Self {
        Self {
            request,
            reason: error.reason(),
            message: text(error, request, method),
            leader: leader.filter(|_| error.code() == Code::Unavailable),
            retry_after: retry_after(error),
            is_permanent_limit: is_permanent_limit(error),
            // A call that returns a secret is checked for stale state after its change too.
            not_done: never_proposed(error)
                || (matches!(error, CallError::StaleState { .. }) && !method.returns_secret),
            sign_in: Vec::new(),
        }
    }

    /// Returns the status code of a reason.
    #[must_use]
    pub const fn code_of(reason: ErrorReason) -> Code {
        code_of(reason)
    }
}

/// Tells whether the same request would exceed the same limit again.
fn is_permanent_limit(error: &CallError) -> bool {
    matches!(
        error,
        CallError::OverLimit(_)
            | CallError::Refused(Refusal::LimitReached { .. })
            | CallError::Cluster(ClusterError::Refused(Refusal::LimitReached { .. }))
            | CallError::Backend(BackendError::InvalidInput(InvalidInput::TooLong { .. }))
    )
}

/// Tells whether a change was refused before it was proposed, as documented for each variant of
/// [`ControlError`]. Calls that change the cluster itself take several steps, so their errors give
/// no such guarantee.
pub fn never_proposed(error: &CallError) -> bool {
    let error = match error {
        CallError::Control(error) => error,
        // Returned before the handler runs, or when it opens a key to prepare the change.
        CallError::Unauthenticated(Unauthenticated::Unverifiable(_))
        | CallError::AuditAtAdmission(_)
        | CallError::DiskUnconfirmed
        | CallError::MigrationRequired
        | CallError::ConnectionsFull
        | CallError::AuditBacklogFull(_)
        | CallError::OtherZone(_)
        | CallError::NotDurableYet { .. }
        | CallError::VersionNotSeen { .. } => return true,
        // Returned no later than the call's first authorization.
        CallError::RateLimited { .. } | CallError::WritesOverdue => return true,
        // Key custody is used while a change is prepared, before the proposal.
        CallError::Custody(CustodyError::Sealed) => return true,
        // So is the backend. Material that it has generated by then belongs to no key.
        CallError::Backend(BackendError::Unavailable(_) | BackendError::External(_))
        | CallError::HsmNotReached(_) => {
            return true;
        }
        // Returned before the first of those steps.
        CallError::Cluster(
            ClusterError::Control(ControlError::AskLeader(_)) | ClusterError::RootNotHeld,
        ) => return true,
        _ => return false,
    };
    match error {
        ControlError::NoLeader
        | ControlError::AskLeader(_)
        | ControlError::Sealed
        | ControlError::Busy { .. }
        | ControlError::Stopping
        | ControlError::EpochChanged => true,
        ControlError::Unknown | ControlError::Lagging { .. } | ControlError::Fault(_) => false,
    }
}

/// Returns the error of one call of a stream.
pub(crate) fn call_error(error: &CallError, request: RequestId, method: Method) -> CallFailure {
    CallFailure {
        code: error.code() as i32,
        reason: error.reason() as i32,
        message: text(error, request, method),
        retry_after_ms: retry_after(error).map_or(0, |after| after.as_millis() as u32),
    }
}

/// Returns the delay after which the same call may succeed, if it is known. The delay is short for
/// an HSM that is unreachable or lacks the key, because gRPC's built-in retries wait that long
/// before they try another node.
fn retry_after(error: &CallError) -> Option<Duration> {
    let is_busy = matches!(
        error,
        CallError::Busy
            | CallError::NoRoomForResponse
            | CallError::AuditBacklogFull(_)
            | CallError::TooManySearches
            | CallError::HsmNotReached(_)
            | CallError::Backend(BackendError::Unavailable(
                Unavailable::Busy { .. }
                    | Unavailable::Throttled
                    | Unavailable::Unreachable(_)
                    | Unavailable::KeyNotFound
            ))
    );
    match error {
        CallError::Overloaded | CallError::TooManyScans | CallError::WritesOverdue => {
            Some(OVERLOADED_RETRY)
        }
        CallError::Backend(BackendError::External(external)) => {
            external.kind.is_transient().then_some(BUSY_RETRY)
        }
        CallError::Throttled { retry_after, .. } | CallError::RateLimited { retry_after, .. } => {
            Some(*retry_after)
        }
        _ => is_busy.then_some(BUSY_RETRY),
    }
}

/// Returns the error of one item of a batch.
pub fn item_error(error: &CallError, request: RequestId, method: Method) -> ItemError {
    let CallFailure { code, message, retry_after_ms, reason } = call_error(error, request, method);
    ItemError { code, message, retry_after_ms, reason }
}

/// Returns the message for the caller, and logs the details that only the operator may see.
fn text(error: &CallError, request: RequestId, method: Method) -> String {
    let operation = method.name;
    match error.code() {
        Code::Internal => {
            tracing::error!(%request, operation, error = error as &dyn Error, "call failed inside");
            format!("internal error; give the service's operator the request id {request}")
        }
        Code::Unavailable if deserves_warning(error) => {
            log_not_served(error, request, operation);
            match error {
                CallError::Control(ControlError::NoLeader | ControlError::Busy { .. }) => {
                    format!("{error}: this attempt changed nothing")
                }
                _ => error.to_string(),
            }
        }
        _ => {
            tracing::debug!(
                target: "twinkeep_api::calls",
                %request, operation, error = error as &dyn Error, "call refused"
            );
            error.to_string()
        }
    }
}

/// Tells whether an `UNAVAILABLE` is logged as a warning. A caller can repeatedly request a state
/// index that will never be reached, and shed calls have a metric.
fn deserves_warning(error: &CallError) -> bool {
    !matches!(error, CallError::Control(ControlError::Lagging { .. }))
        && error.reason() != ErrorReason::NodeSlow
}

/// Warns of a call that the node could not serve; in a flood, of the first few in each second.
fn log_not_served(error: &(dyn Error + 'static), request: RequestId, operation: &str) {
    // One for the process, as its log is.
    static WARNINGS: LogLimit = LogLimit::new();
    match WARNINGS.admit(Instant::now()) {
        Some(left_out) => tracing::warn!(%request, operation, error, left_out, "call not served"),
        None => tracing::debug!(
            target: "twinkeep_api::calls",
            %request, operation, error, "call not served"
        ),
    }
}
