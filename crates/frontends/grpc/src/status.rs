//! Failures as gRPC statuses.

use std::sync::{Mutex, PoisonError};

use http::{HeaderMap, HeaderName, Response};
use tonic::Status;
use tonic::metadata::MetadataValue;
use tonic_types::{ErrorDetails, StatusExt as _};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::error::failure::Failure;
use twinkeep_pipeline::error::reason::code_of;
use twinkeep_proto::metadata;
use twinkeep_proto::v1::ErrorReason;

use crate::response::id_header;

/// The `domain` of every `ErrorInfo`.
const ERROR_DOMAIN: &str = "twinkeep";

/// Returns a status with the code of `reason`, and the reason as a `google.rpc.ErrorInfo` detail.
pub(crate) fn with_reason(reason: ErrorReason, message: impl Into<String>) -> Status {
    Status::with_error_details(code_of(reason), message, details(reason))
}

fn details(reason: ErrorReason) -> ErrorDetails {
    let name = reason.as_str_name().trim_start_matches("ERROR_REASON_");
    ErrorDetails::with_error_info(name, ERROR_DOMAIN, [])
}

/// Returns the status of a failure, with its metadata.
pub(crate) fn status(failure: Failure) -> Status {
    let mut details = details(failure.reason);
    if failure.retry_after.is_some() {
        details.set_retry_info(failure.retry_after);
    }
    let mut status = Status::with_error_details(code_of(failure.reason), failure.message, details);
    let headers = status.metadata_mut();
    headers.insert(metadata::REQUEST_ID, id_value(failure.request));
    if let Some(leader) = failure.leader {
        let address = MetadataValue::try_from(leader.to_string());
        headers.insert(metadata::LEADER, address.expect("an address is written in visible ASCII"));
    }
    if let Some(after) = failure.retry_after {
        headers.insert(metadata::PUSHBACK_MS, MetadataValue::from(after.as_millis() as u64));
    } else if failure.is_permanent_limit {
        // A negative pushback stops gRPC's built-in retries (gRFC A6), which otherwise repeat
        // RESOURCE_EXHAUSTED.
        headers.insert(metadata::PUSHBACK_MS, MetadataValue::from_static("-1"));
    }
    if failure.not_done {
        headers.insert(metadata::NOT_DONE, MetadataValue::from_static("1"));
    }
    for issuer in &failure.sign_in {
        let encoded = prost::Message::encode_to_vec(issuer);
        headers.append_bin(metadata::SIGN_IN, MetadataValue::from_bytes(&encoded));
    }
    status
}

/// The last failure with a retry delay on a connection, and its response's headers.
///
/// A throttled caller gets the same failure again and again, and encoding a status costs more than
/// the call that it refuses.
#[derive(Default)]
pub(crate) struct LastFailure(Mutex<Option<(Failure, HeaderMap)>>);

impl LastFailure {
    /// Returns the response with a failure's [`status`].
    pub(crate) fn response<B: Default>(&self, failure: Failure) -> Response<B> {
        if failure.retry_after.is_none() {
            return status(failure).into_http();
        }
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|(last, _)| {
            last.request = failure.request;
            *last != failure
        });
        let (failure, headers) = last.get_or_insert_with(|| {
            (failure.clone(), status(failure).into_http::<()>().into_parts().0.headers)
        });
        let mut response = Response::new(B::default());
        *response.headers_mut() = headers.clone();
        let name = const { HeaderName::from_static(metadata::REQUEST_ID) };
        response.headers_mut().insert(name, id_header(failure.request));
        response
    }
}

fn id_value(request: RequestId) -> MetadataValue<tonic::metadata::Ascii> {
    let value = MetadataValue::try_from(request.to_string());
    let mut value = value.expect("an id is written in hex digits");
    // Not secret, but unique: this keeps it out of HPACK's dynamic table (RFC 7541, 7.1.3).
    value.set_sensitive(true);
    value
}

#[cfg(test)]
mod tests {
    use tonic::Code;
    use twinkeep_core::access::Permission;
    use twinkeep_core::state::Fault;
    use twinkeep_crypto::{Error as BackendError, Unavailable};
    use twinkeep_pipeline::error::failure::{item_error, name, number};
    use twinkeep_pipeline::error::{CallError, ControlError, CustodyError};
    use twinkeep_pipeline::ports::Leader;
    use twinkeep_proto::v1::method;

    use super::*;

    fn status(
        error: &CallError,
        request: RequestId,
        method: method::Method,
        leader: Option<Leader>,
    ) -> Status {
        super::status(Failure::new(error, request, method, leader.map(|leader| leader.address)))
    }

    const REQUEST: RequestId = RequestId::from_bytes([7; 16]);

    fn leader() -> Leader {
        let node = twinkeep_core::id::NodeId::FIRST;
        Leader { node, address: "127.0.1.11:7101".parse().unwrap() }
    }

    #[test]
    fn repeated_failure_gets_the_same_response_as_a_first_one() {
        let last = LastFailure::default();
        for (request, qps, ms) in [(1, 5, 20), (2, 5, 20), (3, 5, 21), (4, 6, 21), (5, 6, 21)] {
            let error = CallError::Throttled {
                instance: twinkeep_core::id::InstanceId::from_bytes([1; 16]),
                qps,
                retry_after: std::time::Duration::from_millis(ms),
            };
            let request = RequestId::from_bytes([request; 16]);
            let failure = Failure::new(&error, request, method::ENCRYPT, None);
            let expected = super::status(failure.clone()).into_http::<()>();
            assert_eq!(last.response::<()>(failure).headers(), expected.headers());
        }
    }

    #[test]
    fn failure_inside_reaches_the_caller_as_fixed_text() {
        let error = CallError::State(Fault::new("row 7 of table `keys` is damaged"));
        let status = status(&error, REQUEST, method::ENCRYPT, Some(leader()));
        assert_eq!(status.code(), Code::Internal);
        let expected =
            format!("internal error; give the service's operator the request id {REQUEST}");
        assert_eq!(status.message(), expected);
        assert!(status.metadata().get(metadata::LEADER).is_none());
    }

    /// Clients use the retry delay to distinguish a node without its HSM from a failing node.
    #[test]
    fn unreachable_hsm_or_missing_key_is_unavailable_with_a_retry_delay() {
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
    fn only_a_change_that_was_never_proposed_is_marked_not_done() {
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
        let sealed = CallError::Custody(CustodyError::Sealed);
        let status = status(&sealed, REQUEST, method::CREATE_KEY, None);
        assert!(status.metadata().contains_key(metadata::NOT_DONE));
    }

    /// Clients reported these refusals as "may have been applied".
    #[test]
    fn refusal_before_the_proposal_is_marked_not_done() {
        let is_marked = |error: &CallError, method| {
            status(error, REQUEST, method, None).metadata().contains_key(metadata::NOT_DONE)
        };
        let instance = twinkeep_core::id::InstanceId::from_bytes([1; 16]);
        let stale = || CallError::StaleState { age: None };
        for error in [
            CallError::AuditBacklogFull(instance),
            CallError::OtherZone(instance),
            CallError::DiskUnconfirmed,
            twinkeep_pipeline::error::Unauthenticated::Unverifiable("no keys").into(),
            stale(),
        ] {
            assert!(is_marked(&error, method::PUT_SECRET_VALUE), "{error}");
        }
        // The token exists by then.
        assert!(!is_marked(&stale(), method::CREATE_TOKEN));
    }

    /// Only the leader can transfer leadership before its removal, and a client retries a removal
    /// only if it has not started.
    #[test]
    fn removal_of_the_leader_is_redirected_to_it() {
        let response = |error: ControlError| {
            let error = CallError::Cluster(error.into());
            status(&error, REQUEST, method::REMOVE_NODE, Some(leader()))
        };
        let sent_on = response(ControlError::AskLeader(leader().node));
        assert_eq!(sent_on.metadata().get(metadata::LEADER).unwrap(), "127.0.1.11:7101");
        assert!(sent_on.metadata().contains_key(metadata::NOT_DONE));
        // A removal that has lost its leader may have begun.
        assert!(!response(ControlError::NoLeader).metadata().contains_key(metadata::NOT_DONE));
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
