//! Alibaba's error codes, and the one for each `ErrorReason`.

use std::time::Duration;

use axum::response::Response;
use http::StatusCode;
use serde_json::{Value, json};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::Failure;
use twinkeep_proto::v1::ErrorReason;

use crate::http::json_response;

/// The response of an action.
pub(super) type Reply = Result<Value, Error>;

/// Why a signature was not accepted.
pub(super) type Refusal = (Code, &'static str);

/// An HTTP status and the `Code` of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Code(pub(super) u16, pub(super) &'static str);

impl Code {
    pub(super) const MISSING: Self = Self(400, "MissingParameter");
    pub(super) const INVALID: Self = Self(400, "InvalidParameter");
    pub(super) const UNSUPPORTED: Self = Self(400, "UnsupportedOperation");
    pub(super) const VERSION: Self = Self(400, "InvalidVersion");
    pub(super) const SIGNATURE: Self = Self(400, "IncompleteSignature");
    pub(super) const TIMESTAMP: Self = Self(400, "IllegalTimestamp");
    pub(super) const NONCE: Self = Self(400, "SignatureNonceUsed");
    pub(super) const LIMIT: Self = Self(400, "Rejected.LimitExceeded");
    pub(super) const KEY_MATERIAL: Self = Self(400, "InvalidKeyMaterial");
    pub(super) const IMPORT_TOKEN: Self = Self(400, "InvalidImportToken");
    pub(super) const ORIGIN: Self = Self(400, "Unsupported.Origin");
    pub(super) const PROTECTION_LEVEL: Self = Self(400, "Unsupported.ProtectionLevel");
    pub(super) const DENIED: Self = Self(403, "Forbidden.NoPermission");
    pub(super) const HTTP_METHOD: Self = Self(403, "UnsupportedHTTPMethod");
    pub(super) const ACTION: Self = Self(404, "InvalidAction.NotFound");
    pub(super) const ACCESS_KEY: Self = Self(404, "InvalidAccessKeyId.NotFound");
    pub(super) const NO_KEY: Self = Self(404, "Forbidden.KeyNotFound");
    pub(super) const NO_KEY_VERSION: Self = Self(404, "Forbidden.KeyVersionNotFound");
    pub(super) const NO_ALIAS: Self = Self(404, "Forbidden.AliasNotFound");
    pub(super) const NO_RESOURCE: Self = Self(404, "Forbidden.ResourceNotFound");
    pub(super) const EXISTS: Self = Self(409, "Rejected.ResourceExist");
    pub(super) const STATE: Self = Self(409, "Rejected.StateModifiedFailed");
    pub(super) const INTERNAL: Self = Self(500, "InternalFailure");
    pub(super) const UNAVAILABLE: Self = Self(503, "ServiceUnavailableTemporary");

    pub(super) fn with(self, message: impl Into<String>) -> Error {
        Error {
            code: self,
            message: message.into(),
            reason: None,
            request: None,
            retry_after: None,
        }
    }

    /// Returns the code for a failure of the RPC with this name.
    fn of(reason: ErrorReason, rpc: &str) -> Self {
        use ErrorReason as R;
        use tonic::Code as Grpc;
        let changes_state = matches!(
            rpc,
            "EnableKey"
                | "DisableKey"
                | "ScheduleKeyDeletion"
                | "CancelKeyDeletion"
                | "CreateAlias"
                | "ImportKey"
        );
        match (reason, Failure::code_of(reason)) {
            (R::KeyDisabled | R::KeyPendingDeletion | R::KeyPendingImport, _) if changes_state => {
                Self::STATE
            }
            (R::KeyDisabled | R::ExternalKeyDisabled, _) => Self(409, "Rejected.Disabled"),
            (R::KeyPendingDeletion, _) => Self(409, "Rejected.PendingDeletion"),
            (R::KeyPendingImport, _) => Self(409, "Rejected.PendingImport"),
            (R::SecretPendingDeletion, _) => Self(409, "Rejected.ResourceInDeleteWindow"),
            (R::KeyDestroyed, _) => Self::NO_KEY,
            (R::NotFound, _) if matches!(rpc, "UpdateAlias" | "DeleteAlias") => Self::NO_ALIAS,
            (R::AlreadyExists, _) if rpc == "CreateAlias" => Self(400, "AliasAlreadyExists"),
            (R::ImportFailed, _) => Self::IMPORT_TOKEN,
            (_, Grpc::InvalidArgument) if rpc == "ImportKey" => Self::KEY_MATERIAL,
            (
                R::WrongKeyUsage | R::KeyNotRotatable | R::ClusterVersionTooLow | R::Unimplemented,
                _,
            ) => Self::UNSUPPORTED,
            (R::InstanceNotEnabled | R::InstanceReleased, _) => {
                Self(403, "Forbidden.KmsServiceNotEnabled")
            }
            (R::ApprovalRequired, _) => Self(403, "Forbidden.ApprovalRequired"),
            (R::InstanceExpired, _) => Self(403, "Forbidden.InDebtOverdue"),
            (R::Throttled | R::RateLimited, _) => Self(429, "Rejected.Throttling"),
            (R::RequestTooLarge | R::NetworkConflict, _) | (_, Grpc::InvalidArgument) => {
                Self::INVALID
            }
            (_, Grpc::ResourceExhausted) => Self::LIMIT,
            (_, Grpc::NotFound) => Self::NO_RESOURCE,
            (_, Grpc::AlreadyExists) => Self::EXISTS,
            (_, Grpc::Unauthenticated) => Self::ACCESS_KEY,
            (_, Grpc::PermissionDenied) => Self::DENIED,
            (_, Grpc::FailedPrecondition) => Self::STATE,
            (_, Grpc::Unavailable | Grpc::DeadlineExceeded | Grpc::Aborted) => Self::UNAVAILABLE,
            _ => Self::INTERNAL,
        }
    }
}

/// A failed action. Its message never repeats a parameter's value, which could be a secret.
#[derive(Debug)]
pub(super) struct Error {
    pub(super) code: Code,
    pub(super) message: String,
    /// Set if an RPC failed.
    pub(super) reason: Option<ErrorReason>,
    /// Set if there is an audit record.
    pub(super) request: Option<RequestId>,
    pub(super) retry_after: Option<Duration>,
}

impl Error {
    pub(super) fn of(failure: Failure, rpc: &str) -> Self {
        Self {
            code: Code::of(failure.reason, rpc),
            message: failure.message,
            reason: Some(failure.reason),
            request: Some(failure.request),
            retry_after: failure.retry_after,
        }
    }

    /// Tells whether the change is stored, but an unreachable node may not enforce it yet.
    pub(super) fn is_not_in_force(&self) -> bool {
        self.reason == Some(ErrorReason::NotInForce)
    }

    /// Reports a new object whose settings are not in force. Clients do not retry this code, and a
    /// repeat would create another key, or find that the secret exists.
    pub(super) fn created(self, object: &str) -> Self {
        let message = format!(
            "{object} was created with all its settings, but an unreachable node may not enforce \
             them yet; do not create it again, and see `twinkeep cluster status`"
        );
        Self { code: Code::STATE, message, retry_after: None, ..self }
    }

    pub(super) fn to_json(&self) -> Value {
        let mut body = json!({
            "HttpStatus": self.code.0,
            "Code": self.code.1,
            "Message": self.message,
            "RequestId": self.request.map(|id| id.to_string()).unwrap_or_default(),
        });
        if let Some(reason) = self.reason {
            body["Reason"] = reason.as_str_name().trim_start_matches("ERROR_REASON_").into();
        }
        body
    }

    pub(super) fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.code.0).expect("each code has a valid status");
        let mut response = json_response(status, self.to_json().to_string());
        // The SDKs treat any response with this header as throttling.
        if let Some(after) = self.retry_after.filter(|_| status == StatusCode::TOO_MANY_REQUESTS) {
            response
                .headers_mut()
                .insert("x-acs-retry-after", (after.as_millis().max(1) as u64).into());
        }
        response
    }
}
