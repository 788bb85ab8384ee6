//! Errors in Vault's format: a status, and a list of messages.

use std::time::Duration;

use axum::response::Response;
use http::StatusCode;
use http::header::RETRY_AFTER;
use serde_json::json;
use tonic::Code;
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::Failure;
use twinkeep_proto::metadata;
use twinkeep_proto::v1::ErrorReason;

use crate::http::json_response;

#[derive(Debug, Clone)]
pub(super) struct Error {
    pub(super) status: StatusCode,
    /// Empty for a missing key or secret, which clients recognize by the empty list.
    pub(super) message: String,
    /// Set if an RPC failed.
    pub(super) reason: Option<ErrorReason>,
    pub(super) request: Option<RequestId>,
    pub(super) retry_after: Option<Duration>,
}

impl Error {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), reason: None, request: None, retry_after: None }
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(super) fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "")
    }

    pub(super) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// Tells whether an RPC failed for this reason.
    pub(super) fn is(&self, reason: ErrorReason) -> bool {
        self.reason == Some(reason)
    }

    /// Tells whether a node with newer state might not fail. RPCs catch up by themselves for a key
    /// version that this node lacks.
    pub(super) fn may_be_stale(&self) -> bool {
        use ErrorReason::{InvalidCiphertext, InvalidField, RequestTooLarge};
        matches!((self.status.as_u16(), self.reason), (403 | 404, _) | (400, Some(_)))
            && !matches!(self.reason, Some(InvalidCiphertext | InvalidField | RequestTooLarge))
    }

    /// Replaces the advice to add a role or a template, which would override each `deny` of the
    /// caller's path rules.
    pub(super) fn for_path_rules(mut self) -> Self {
        if let Some((facts, _)) = self.message.split_once("; an admin can ")
            && facts.contains(" is missing on ")
        {
            self.message = format!(
                "{facts}; an admin can add this path to the caller's Vault policy with `twinkeep \
                 access put-policy`"
            );
        }
        self
    }

    pub(super) fn into_response(self) -> Response {
        let message = Some(self.message).filter(|message| !message.is_empty());
        let body = format!("{}\n", json!({ "errors": message.as_slice() }));
        let mut response = json_response(self.status, body);
        if let Some(id) = self.request.and_then(|id| id.to_string().try_into().ok()) {
            response.headers_mut().insert(metadata::REQUEST_ID, id);
        }
        if let Some(after) = self.retry_after {
            response
                .headers_mut()
                .insert(RETRY_AFTER, (after.as_millis().div_ceil(1000) as u64).into());
        }
        response
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let Failure { reason, request, retry_after, message, is_permanent_limit, .. } = failure;
        let status = match Failure::code_of(reason) {
            // Not 429, which clients retry.
            _ if is_permanent_limit || reason == ErrorReason::QuotaExceeded => {
                StatusCode::BAD_REQUEST
            }
            _ if reason == ErrorReason::ConcurrentChange => StatusCode::SERVICE_UNAVAILABLE,
            _ if reason == ErrorReason::NotFound => StatusCode::NOT_FOUND,
            Code::Unauthenticated | Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Code::Unavailable | Code::DeadlineExceeded => StatusCode::SERVICE_UNAVAILABLE,
            Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        };
        let message = match status {
            StatusCode::NOT_FOUND => String::new(),
            // Vault's clients sign in again when they see these words.
            _ if Failure::code_of(reason) == Code::Unauthenticated => {
                format!("permission denied: invalid token: {message}")
            }
            StatusCode::FORBIDDEN => {
                format!("permission denied: {message}")
            }
            _ => message,
        };
        Self { status, message, reason: Some(reason), request: Some(request), retry_after }
    }
}
