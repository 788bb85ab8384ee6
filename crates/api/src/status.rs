//! Errors as gRPC statuses. `reason.rs` decides their reasons and codes.
//!
//! An internal failure reaches the caller as fixed text with the request id; its causes go to the log.

use std::error::Error;
use std::time::{Duration, Instant};

use tonic::metadata::MetadataValue;
use tonic::{Code, Response, Status};
use tonic_types::{ErrorDetails, StatusExt as _};
use twinkeep_core::id::RequestId;
use twinkeep_core::outcome::Refusal;
use twinkeep_crypto::{Error as BackendError, InvalidInput, Unavailable};
use twinkeep_proto::metadata;
use twinkeep_proto::v1::method::Method;
use twinkeep_proto::v1::{CallError as CallFailure, ErrorReason, ItemError};

use crate::error::CallError;
use crate::limits::{BUSY_RETRY, OVERLOADED_RETRY};
use crate::ports::{ClusterError, ControlError, Leader, VaultError};
use crate::ration::Ration;
use crate::reason::{Coded as _, code_of};

/// The `domain` of every `ErrorInfo`.
const ERROR_DOMAIN: &str = "twinkeep";

/// Returns a status with the code of `reason`, and the reason as a `google.rpc.ErrorInfo` detail.
pub(crate) fn with_reason(reason: ErrorReason, message: impl Into<String>) -> Status {
    let name = reason.as_str_name().trim_start_matches("ERROR_REASON_");
    let details = ErrorDetails::with_error_info(name, ERROR_DOMAIN, []);
    Status::with_error_details(code_of(reason), message, details)
}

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

/// Returns the number of a code's name; 2, `UNKNOWN`, for a name that is none, such as the outcome of a call without
/// an answer.
pub(crate) fn number(name_of: &str) -> i32 {
    let named = (0..=16).find(|number| name(Code::from_i32(*number)) == name_of);
    named.unwrap_or(Code::Unknown as i32)
}

/// Returns the status of an error, with the request's id and, where it helps, the leader.
pub(crate) fn status(
    error: &CallError,
    request: RequestId,
    method: Method,
    leader: Option<Leader>,
) -> Status {
    let code = error.code();
    let mut status = with_reason(error.reason(), text(error, request, method));
    status.metadata_mut().insert(metadata::REQUEST_ID, id_value(request));
    if let (Code::Unavailable, Some(leader)) = (code, leader) {
        let address = MetadataValue::try_from(leader.address.to_string());
        let address = address.expect("an address is written in visible ASCII");
        status.metadata_mut().insert(metadata::LEADER, address);
    }
    if let Some(after) = retry_after(error) {
        let value = MetadataValue::from(after.as_millis() as u64);
        status.metadata_mut().insert(metadata::PUSHBACK_MS, value);
    } else if is_permanent_limit(error) {
        // A negative pushback stops gRPC's built-in retries (gRFC A6), which otherwise repeat RESOURCE_EXHAUSTED.
        status.metadata_mut().insert(metadata::PUSHBACK_MS, MetadataValue::from_static("-1"));
    }
    if never_proposed(error) {
        status.metadata_mut().insert(metadata::NOT_DONE, MetadataValue::from_static("1"));
    }
    status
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

/// Tells whether a change was refused before it was proposed, as [`ControlError`] says of each variant. Calls
/// that change the cluster itself take several steps, so of them nothing is said.
pub(crate) fn never_proposed(error: &CallError) -> bool {
    let error = match error {
        CallError::Control(error) => error,
        // The vault is asked for what goes into a change, before there is one.
        CallError::Vault(VaultError::Sealed) => return true,
        // So is the backend. What it has made by then belongs to no key.
        CallError::Backend(BackendError::Unavailable(_)) | CallError::HsmNotReached(_) => {
            return true;
        }
        // Said before the first of those steps.
        CallError::Cluster(ClusterError::Control(ControlError::AskLeader(_))) => return true,
        _ => return false,
    };
    match error {
        ControlError::NoLeader
        | ControlError::AskLeader(_)
        | ControlError::Sealed
        | ControlError::Busy { .. }
        | ControlError::Stopping => true,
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

/// Returns when the same call may succeed, where that is known. For an HSM that is away or lacks the key it is short: gRPC's
/// own retries wait so long before they go to another node.
fn retry_after(error: &CallError) -> Option<Duration> {
    let is_busy = matches!(
        error,
        CallError::Busy
            | CallError::HsmNotReached(_)
            | CallError::Backend(BackendError::Unavailable(
                Unavailable::Busy { .. }
                    | Unavailable::Throttled
                    | Unavailable::Unreachable(_)
                    | Unavailable::KeyNotFound
            ))
    );
    if matches!(error, CallError::Overloaded) {
        return Some(OVERLOADED_RETRY);
    }
    is_busy.then_some(BUSY_RETRY)
}

/// Returns the error of one item of a batch.
pub(crate) fn item_error(error: &CallError, request: RequestId, method: Method) -> ItemError {
    let CallFailure { code, message, retry_after_ms, reason } = call_error(error, request, method);
    ItemError { code, message, retry_after_ms, reason }
}

/// Puts the request's id on an answer.
pub(crate) fn tagged<T>(mut answer: Response<T>, request: RequestId) -> Response<T> {
    answer.metadata_mut().insert(metadata::REQUEST_ID, id_value(request));
    answer
}

fn id_value(request: RequestId) -> MetadataValue<tonic::metadata::Ascii> {
    let value = MetadataValue::try_from(request.to_string());
    let mut value = value.expect("an id is written in hex digits");
    // Not secret, but never the same again: HPACK is to waste no room of its table on it (RFC 7541, 7.1.3).
    value.set_sensitive(true);
    value
}

/// Returns what the caller reads, and logs what only the operator may read.
fn text(error: &CallError, request: RequestId, method: Method) -> String {
    let operation = method.name;
    match error.code() {
        Code::Internal => {
            tracing::error!(%request, operation, error = error as &dyn Error, "call failed inside");
            format!("the service failed; tell its operator the request id {request}")
        }
        // A caller may ask for a state that will never come, as often as it likes.
        Code::Unavailable if !matches!(error, CallError::Control(ControlError::Lagging { .. })) => {
            log_not_served(error, request, operation);
            match error {
                CallError::Control(ControlError::NoLeader | ControlError::Busy { .. }) => {
                    format!("{error}: this attempt changed nothing")
                }
                _ => error.to_string(),
            }
        }
        _ => {
            tracing::debug!(%request, operation, error = error as &dyn Error, "call refused");
            error.to_string()
        }
    }
}

/// Warns of a call that the node could not serve; in a flood, of the first few in each second.
fn log_not_served(error: &(dyn Error + 'static), request: RequestId, operation: &str) {
    // One for the process, as its log is.
    static WARNINGS: Ration = Ration::new();
    match WARNINGS.draw(Instant::now()) {
        Some(left_out) => tracing::warn!(%request, operation, error, left_out, "call not served"),
        None => tracing::debug!(%request, operation, error, "call not served"),
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::access::Permission;
    use twinkeep_core::state::Fault;
    use twinkeep_proto::v1::method;

    use super::*;

    const REQUEST: RequestId = RequestId::from_bytes([7; 16]);

    fn leader() -> Leader {
        let node = twinkeep_core::id::NodeId::FIRST;
        Leader { node, address: "127.0.1.11:7101".parse().unwrap() }
    }

    #[test]
    fn failure_inside_reaches_the_caller_as_fixed_text() {
        let error = CallError::State(Fault::new("row 7 of table `keys` is damaged"));
        let status = status(&error, REQUEST, method::ENCRYPT, Some(leader()));
        assert_eq!(status.code(), Code::Internal);
        let expected = format!("the service failed; tell its operator the request id {REQUEST}");
        assert_eq!(status.message(), expected);
        assert!(status.metadata().get(metadata::LEADER).is_none());
    }

    /// By that time clients tell a node that lacks its HSM from one that is failing.
    #[test]
    fn hsm_that_is_away_or_lacks_the_key_is_unavailable_with_a_time_to_retry() {
        for why in [Unavailable::Unreachable("gone".into()), Unavailable::KeyNotFound] {
            let error = CallError::Backend(BackendError::Unavailable(why));
            let status = status(&error, REQUEST, method::ENCRYPT, None);
            assert_eq!(status.code(), Code::Unavailable);
            assert!(status.metadata().contains_key(metadata::PUSHBACK_MS));
        }
    }

    #[test]
    fn unavailable_names_the_leader_and_every_status_the_request() {
        let error = CallError::Control(ControlError::NoLeader);
        let status = status(&error, REQUEST, method::CREATE_KEY, Some(leader()));
        assert_eq!(status.code(), Code::Unavailable);
        assert_eq!(status.metadata().get(metadata::LEADER).unwrap(), "127.0.1.11:7101");
        assert_eq!(status.metadata().get(metadata::REQUEST_ID).unwrap(), &*REQUEST.to_string());
    }

    #[test]
    fn change_that_was_never_proposed_is_vouched_for_and_one_of_unknown_end_is_not() {
        let vouched = |error| {
            let status = status(&CallError::Control(error), REQUEST, method::CREATE_KEY, None);
            status.metadata().contains_key(metadata::NOT_DONE)
        };
        assert!(vouched(ControlError::NoLeader));
        assert!(vouched(ControlError::Sealed));
        assert!(vouched(ControlError::Busy { waiting: 1 }));
        assert!(vouched(ControlError::Stopping));
        assert!(!vouched(ControlError::Unknown));
        assert!(!vouched(ControlError::Lagging { wanted: 2, applied: 1 }));
        let sealed = CallError::Vault(VaultError::Sealed);
        let status = status(&sealed, REQUEST, method::CREATE_KEY, None);
        assert!(status.metadata().contains_key(metadata::NOT_DONE));
    }

    /// Only the leader can hand over before it is taken out, and a client sends a removal on only if it surely has not begun.
    #[test]
    fn removal_of_the_leader_is_sent_on_to_it() {
        let answer = |error: ControlError| {
            let error = CallError::Cluster(error.into());
            status(&error, REQUEST, method::REMOVE_NODE, Some(leader()))
        };
        let sent_on = answer(ControlError::AskLeader(leader().node));
        assert_eq!(sent_on.metadata().get(metadata::LEADER).unwrap(), "127.0.1.11:7101");
        assert!(sent_on.metadata().contains_key(metadata::NOT_DONE));
        // A removal that has lost its leader may have begun.
        assert!(!answer(ControlError::NoLeader).metadata().contains_key(metadata::NOT_DONE));
    }

    #[test]
    fn item_of_a_batch_has_the_code_and_text_of_the_call_alone() {
        let error = CallError::Denied(Permission::Sign);
        let item = item_error(&error, REQUEST, method::SIGN_BATCH);
        let alone = status(&error, REQUEST, method::SIGN, None);
        assert_eq!((item.code, &*item.message), (alone.code() as i32, alone.message()));
    }

    #[test]
    fn names_of_codes_lead_back_to_their_numbers() {
        for code in (0..=16).map(Code::from_i32) {
            assert_eq!(number(name(code)), code as i32);
        }
        assert_eq!(number(twinkeep_audit::call::UNANSWERED), 2);
    }
}
