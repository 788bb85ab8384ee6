//! Errors as HTTP responses.

use axum::response::{IntoResponse, Response};
use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};
use serde_json::json;
use tonic::Code;
use twinkeep_pipeline::{Failure, code_name};
use twinkeep_proto::metadata;
use twinkeep_proto::v1::ErrorReason;

/// A request that failed, in the gateway or in the operation layer.
pub(crate) enum Error {
    /// It did not become a call, so it has no request id.
    Request(StatusCode, ErrorReason, String),
    Call(Failure),
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let failure = match self {
            Self::Request(status, reason, message) => return respond(status, reason, &message, ""),
            Self::Call(failure) => failure,
        };
        let status = match failure.reason {
            ErrorReason::RequestTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            // Not 429, which HTTP clients retry.
            ErrorReason::QuotaExceeded => StatusCode::CONFLICT,
            reason => status_of(Failure::code_of(reason)),
        };
        let request = failure.request.to_string();
        let mut response = respond(status, failure.reason, &failure.message, &request);
        let headers = response.headers_mut();
        headers
            .insert(metadata::REQUEST_ID, HeaderValue::try_from(request).expect("an id is ASCII"));
        if let Some(after) = failure.retry_after {
            headers.insert(RETRY_AFTER, (after.as_millis().div_ceil(1000) as u64).into());
        }
        if failure.not_done {
            headers.insert(metadata::NOT_DONE, HeaderValue::from_static("1"));
        }
        response
    }
}

fn respond(status: StatusCode, reason: ErrorReason, message: &str, request: &str) -> Response {
    let body = json!({
        "code": code_name(Failure::code_of(reason)),
        "reason": reason.as_str_name().trim_start_matches("ERROR_REASON_"),
        "message": message,
        "requestId": request,
    });
    crate::http::json_response(status, format!("{body}\n"))
}

/// The mapping of `google.rpc.Code`.
const fn status_of(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange | Code::Cancelled => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}
