//! AWS's error types, and the one for each `ErrorReason`.

use axum::response::Response;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, StatusCode};
use serde_json::{Value, json};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::Failure;
use twinkeep_proto::v1::ErrorReason;

use crate::encoding::wiped;
use crate::http::json_response;

pub(super) const JSON: &str = "application/x-amz-json-1.1";

/// The response of an action. Members that are null are not sent.
pub(super) type Reply = Result<Value, Error>;

/// Adds a member to the response of a revocation that an unreachable node may not enforce yet.
pub(super) fn revoked(mut reply: Value, is_effective_everywhere: bool) -> Value {
    if !is_effective_everywhere {
        reply["EffectiveEverywhere"] = false.into();
    }
    reply
}

/// An HTTP status and the `__type` of the response. SDKs retry throttling and statuses from 500.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Code(pub(super) u16, pub(super) &'static str);

impl Code {
    pub(super) const UNSIGNED: Self = Self(400, "MissingAuthenticationTokenException");
    pub(super) const INCOMPLETE_SIGNATURE: Self = Self(400, "IncompleteSignatureException");
    pub(super) const SIGNATURE: Self = Self(400, "InvalidSignatureException");
    pub(super) const UNKNOWN_CLIENT: Self = Self(400, "UnrecognizedClientException");
    pub(super) const EXPIRED: Self = Self(400, "ExpiredTokenException");
    pub(super) const UNKNOWN_ACTION: Self = Self(400, "UnknownOperationException");
    pub(super) const SERIALIZATION: Self = Self(400, "SerializationException");
    pub(super) const VALIDATION: Self = Self(400, "ValidationException");
    pub(super) const UNSUPPORTED: Self = Self(400, "UnsupportedOperationException");
    pub(super) const DENIED: Self = Self(400, "AccessDeniedException");
    pub(super) const NOT_FOUND: Self = Self(400, "NotFoundException");
    pub(super) const DISABLED: Self = Self(400, "DisabledException");
    pub(super) const STATE: Self = Self(400, "KMSInvalidStateException");
    pub(super) const USAGE: Self = Self(400, "InvalidKeyUsageException");
    pub(super) const CIPHERTEXT: Self = Self(400, "InvalidCiphertextException");
    pub(super) const INCORRECT_KEY: Self = Self(400, "IncorrectKeyException");
    pub(super) const MATERIAL: Self = Self(400, "IncorrectKeyMaterialException");
    pub(super) const IMPORT_TOKEN: Self = Self(400, "InvalidImportTokenException");
    pub(super) const MAC: Self = Self(400, "KMSInvalidMacException");
    pub(super) const MARKER: Self = Self(400, "InvalidMarkerException");
    pub(super) const POLICY: Self = Self(400, "MalformedPolicyDocumentException");
    pub(super) const TAG: Self = Self(400, "TagException");
    pub(super) const LIMIT: Self = Self(400, "LimitExceededException");
    pub(super) const THROTTLED: Self = Self(400, "ThrottlingException");
    pub(super) const INTERNAL: Self = Self(500, "KMSInternalException");
    pub(super) const UNAVAILABLE: Self = Self(503, "KMSInternalException");

    pub(super) fn with(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into(), request: None }
    }

    /// Returns the code for a failure of the RPC with this name.
    fn of(reason: ErrorReason, rpc: &str) -> Self {
        use ErrorReason as R;
        use tonic::Code as Grpc;
        match (reason, rpc) {
            (R::KeyDisabled, "CancelKeyDeletion") | (R::KeyNotRotatable, "RotateKey") => {
                Self::STATE
            }
            (R::KeyDisabled, _) => Self::DISABLED,
            (R::RequestTooLarge, "VerifyMac") => Self::MAC,
            (R::RequestTooLarge, "ImportKey") => Self::CIPHERTEXT,
            (R::KeyDestroyed, _) => Self::NOT_FOUND,
            (R::WrongKeyUsage, "UpdateAlias") | (R::RequestTooLarge, _) => Self::VALIDATION,
            (R::WrongKeyUsage, "CreateKey" | "DeleteKeyMaterial" | "ImportKey")
            | (R::InvalidField, "GetPublicKey")
            | (R::KeyNotRotatable | R::ClusterVersionTooLow | R::Unimplemented, _) => {
                Self::UNSUPPORTED
            }
            (R::WrongKeyUsage, _) => Self::USAGE,
            (R::InvalidCiphertext | R::KeyVersionLost, _)
            | (R::InvalidField, "ImportKey" | "Decapsulate") => Self::CIPHERTEXT,
            (R::InvalidField, "PutPolicy") => Self::POLICY,
            (R::InvalidField, "TagKey" | "UntagKey") => Self::TAG,
            (R::InvalidPageToken, _) | (R::InvalidField, "ListKeys" | "ListAliases") => {
                Self::MARKER
            }
            (R::ApprovalRequired, _) => Self::DENIED,
            (R::IncorrectKeyMaterial, _) => Self::MATERIAL,
            (R::ImportFailed, _) => Self::IMPORT_TOKEN,
            (R::InstanceNotEnabled | R::InstanceExpired | R::InstanceReleased, _) => Self::DENIED,
            (R::CredentialExpired, _) => Self::EXPIRED,
            (R::Throttled | R::RateLimited, _) => Self::THROTTLED,
            _ => match Failure::code_of(reason) {
                Grpc::InvalidArgument => Self::VALIDATION,
                Grpc::ResourceExhausted => Self::LIMIT,
                Grpc::NotFound => Self::NOT_FOUND,
                Grpc::AlreadyExists => Self(400, "AlreadyExistsException"),
                Grpc::Unauthenticated => Self::UNKNOWN_CLIENT,
                Grpc::PermissionDenied => Self::DENIED,
                Grpc::FailedPrecondition => Self::STATE,
                Grpc::Unavailable | Grpc::DeadlineExceeded | Grpc::Aborted => Self::UNAVAILABLE,
                _ => Self::INTERNAL,
            },
        }
    }
}

/// A failed action. Its message never repeats a plaintext or other secret.
#[derive(Debug)]
pub(super) struct Error {
    pub(super) code: Code,
    pub(super) message: String,
    /// Set if there is an audit record.
    pub(super) request: Option<RequestId>,
}

impl Error {
    /// Terraform's AWS provider looks for these words.
    pub(super) const PENDING_DELETION: &str =
        "the key is pending deletion; cancel the deletion first";

    pub(super) fn of(failure: Failure, rpc: &str) -> Self {
        let code = Code::of(failure.reason, rpc);
        let message = message(failure.reason, rpc, failure.message);
        Self { code, message, request: Some(failure.request) }
    }

    pub(super) fn into_response(self) -> Response {
        let body = json!({"__type": self.code.1, "message": self.message});
        response(self.code.0, JSON, self.request, body.to_string().into_bytes())
    }
}

/// Adds the words that AWS documents for each key state to the node's message.
fn message(reason: ErrorReason, rpc: &str, message: String) -> String {
    match reason {
        ErrorReason::KeyPendingDeletion => Error::PENDING_DELETION.to_owned(),
        _ if rpc == "CancelKeyDeletion" && Code::of(reason, rpc) == Code::STATE => {
            format!("the key is not pending deletion: {message}")
        }
        ErrorReason::KeyDisabled => format!("the key is disabled: {message}"),
        ErrorReason::KeyPendingImport => format!("the key is pending import: {message}"),
        ErrorReason::AmbiguousName => "the caller has several accounts; give an ARN, connect to \
                                       the instance's DNS name, or have an admin run `twinkeep \
                                       access set-default-instances`"
            .to_owned(),
        _ => message,
    }
}

pub(super) fn response(
    status: u16,
    content_type: &'static str,
    request: Option<RequestId>,
    body: Vec<u8>,
) -> Response {
    let status = StatusCode::from_u16(status).expect("each code has a valid status");
    let mut response = json_response(status, wiped(body));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if let Some(id) = request {
        headers.insert(
            const { HeaderName::from_static("x-amzn-requestid") },
            id.to_string().try_into().expect("an id is ASCII"),
        );
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_for_a_key_state_come_from_the_reason() {
        for (reason, rpc, words) in [
            (ErrorReason::KeyDisabled, "Encrypt", "is disabled"),
            (ErrorReason::KeyPendingImport, "Encrypt", "is pending import"),
            (ErrorReason::KeyDisabled, "CancelKeyDeletion", "is not pending deletion"),
        ] {
            let text = message(reason, rpc, "any wording".to_owned());
            assert_eq!(text, format!("the key {words}: any wording"));
        }
    }
}
