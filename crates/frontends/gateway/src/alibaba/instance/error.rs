//! Errors, with the vendor's codes and HTTP statuses.

use axum::response::Response;
use http::StatusCode;
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::Failure;
use twinkeep_proto::v1::ErrorReason;

use super::messages;
use super::protocol::respond;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Code {
    InvalidApiName,
    InvalidApiVersion,
    /// A header is invalid.
    InvalidParam,
    /// A field of the body is invalid.
    InvalidParameter,
    MissingParameter,
    TimeTooSkewed,
    Unsupported,
    SignatureNotMatch,
    NoPermission,
    KeyNotFound,
    SecretNotFound,
    Unauthorized,
    Disabled,
    PendingDeletion,
    PendingImport,
    Unusable,
    TooLarge,
    InvalidContentType,
    Throttling,
    Internal,
    Unavailable,
}

impl Code {
    pub(super) fn because(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into(), request: None }
    }

    const fn wire(self) -> (StatusCode, &'static str) {
        match self {
            Self::InvalidApiName => (StatusCode::BAD_REQUEST, "InvalidApiName"),
            Self::InvalidApiVersion => (StatusCode::BAD_REQUEST, "InvalidApiVersion"),
            Self::InvalidParam => (StatusCode::BAD_REQUEST, "InvalidParam"),
            Self::InvalidParameter => (StatusCode::BAD_REQUEST, "InvalidParameter"),
            Self::MissingParameter => (StatusCode::BAD_REQUEST, "MissingParameter"),
            Self::TimeTooSkewed => (StatusCode::BAD_REQUEST, "RequestTimeTooSkewed"),
            Self::Unsupported => (StatusCode::BAD_REQUEST, "UnsupportedOperation"),
            Self::SignatureNotMatch => (StatusCode::UNAUTHORIZED, "SignatureNotMatch"),
            Self::NoPermission => (StatusCode::FORBIDDEN, "Forbidden.NoPermission"),
            Self::KeyNotFound => (StatusCode::NOT_FOUND, "Forbidden.KeyNotFound"),
            Self::SecretNotFound => (StatusCode::NOT_FOUND, "Forbidden.ResourceNotFound"),
            Self::Unauthorized => (StatusCode::NOT_FOUND, "Unauthorized"),
            Self::Disabled => (StatusCode::CONFLICT, "Rejected.Disabled"),
            Self::PendingDeletion => (StatusCode::CONFLICT, "Rejected.PendingDeletion"),
            Self::PendingImport => (StatusCode::CONFLICT, "Rejected.PendingImport"),
            Self::Unusable => (StatusCode::CONFLICT, "Rejected.Unavailable"),
            Self::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "InvalidParameter"),
            Self::InvalidContentType => (StatusCode::UNSUPPORTED_MEDIA_TYPE, "InvalidContentType"),
            Self::Throttling => (StatusCode::TOO_MANY_REQUESTS, "Rejected.Throttling"),
            Self::Internal => (StatusCode::INTERNAL_SERVER_ERROR, "InternalFailure"),
            Self::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailableTemporary"),
        }
    }
}

#[derive(Debug)]
pub(super) struct Error {
    pub(super) code: Code,
    pub(super) message: String,
    /// `None` if the request did not become a call, and so has no audit record.
    pub(super) request: Option<RequestId>,
}

impl Error {
    pub(super) fn of_request(self, id: RequestId) -> Self {
        Self { request: Some(id), ..self }
    }

    pub(super) fn into_response(self) -> Response {
        let (status, code) = self.code.wire();
        let body = messages::Error {
            status_code: status.as_u16().into(),
            error_code: code.to_owned(),
            error_message: self.message,
            request_id: self.request.map(|id| id.to_string()).unwrap_or_default(),
        };
        respond(status, &body)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        use ErrorReason as R;
        use tonic::Code as Grpc;
        let code = match (failure.reason, Failure::code_of(failure.reason)) {
            (R::WrongKeyUsage, _) => Code::Unsupported,
            (R::NotFound | R::KeyDestroyed, _) => Code::KeyNotFound,
            (R::KeyDisabled | R::ExternalKeyDisabled, _) => Code::Disabled,
            (R::KeyPendingDeletion | R::SecretPendingDeletion, _) => Code::PendingDeletion,
            (R::KeyPendingImport, _) => Code::PendingImport,
            (R::Throttled | R::RateLimited, _) => Code::Throttling,
            (_, Grpc::InvalidArgument | Grpc::ResourceExhausted) => Code::InvalidParameter,
            (_, Grpc::Unauthenticated) => Code::Unauthorized,
            (_, Grpc::PermissionDenied) => Code::NoPermission,
            (_, Grpc::FailedPrecondition) => Code::Unusable,
            (_, Grpc::Unavailable | Grpc::DeadlineExceeded | Grpc::Aborted) => Code::Unavailable,
            _ => Code::Internal,
        };
        code.because(failure.message).of_request(failure.request)
    }
}

impl From<prost::DecodeError> for Error {
    fn from(_: prost::DecodeError) -> Self {
        Code::InvalidParameter.because("the body is not the protobuf request of this API")
    }
}
