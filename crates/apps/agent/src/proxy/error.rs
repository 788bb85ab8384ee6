//! The agent's own errors, in the format that each API's clients parse.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use prost::Message as _;
use serde_json::json;
use twinkeep_client::Outcome;

use super::classify::Api;

#[derive(Debug)]
pub(super) enum Error {
    /// The agent does not forward the request.
    Refused(StatusCode, &'static str),
    /// No node ran the request.
    Unavailable(String),
    /// A write was sent, and no response says whether it was applied.
    OutcomeUnknown(String),
}

/// The error body of Alibaba Cloud's instance API.
#[derive(prost::Message)]
struct InstanceError {
    #[prost(int32, tag = "1")]
    status: i32,
    #[prost(string, tag = "2")]
    code: String,
    #[prost(string, tag = "3")]
    message: String,
}

impl From<twinkeep_client::Error> for Error {
    fn from(error: twinkeep_client::Error) -> Self {
        match error.outcome() {
            Outcome::NotDone => Self::Unavailable(format!("no node served the request: {error}")),
            Outcome::Unknown => Self::outcome_unknown(&error.to_string()),
        }
    }
}

impl Error {
    pub(super) fn outcome_unknown(cause: &str) -> Self {
        let advice = "the change may have been applied; check before repeating it";
        Self::OutcomeUnknown(format!("{advice}: {cause}"))
    }

    /// An AWS request without `x-amz-target` is for STS, whose clients read XML.
    pub(super) fn into_response(self, api: Api, has_target: bool) -> Response<Bytes> {
        let (status, reason, message) = match &self {
            Self::Refused(status @ StatusCode::PAYLOAD_TOO_LARGE, why) => {
                (*status, "REQUEST_TOO_LARGE", *why)
            }
            Self::Refused(status, why) => (*status, "INVALID_FIELD", *why),
            Self::Unavailable(why) => (StatusCode::SERVICE_UNAVAILABLE, "UNSPECIFIED", &**why),
            // Vault's Go client repeats a request after a 5xx, and has no idempotency token.
            Self::OutcomeUnknown(why) if api == Api::Vault => {
                (StatusCode::FAILED_DEPENDENCY, "OUTCOME_UNKNOWN", &**why)
            }
            Self::OutcomeUnknown(why) => {
                (StatusCode::SERVICE_UNAVAILABLE, "OUTCOME_UNKNOWN", &**why)
            }
        };
        let (grpc, aws, alibaba) = match self {
            Self::Refused(..) => ("INVALID_ARGUMENT", "ValidationException", "InvalidParameter"),
            _ => ("UNAVAILABLE", "KMSInternalException", "ServiceUnavailableTemporary"),
        };
        let (number, message) = (status.as_u16(), format!("twinkeep agent: {message}"));
        let text = |body: serde_json::Value| ("application/json", body.to_string().into_bytes());
        let (content_type, body) = match api {
            Api::Json => {
                text(json!({"code": grpc, "reason": reason, "message": message, "requestId": ""}))
            }
            Api::AlibabaOpen => text(
                json!({"HttpStatus": number, "Code": alibaba, "Message": message, "RequestId": ""}),
            ),
            Api::AlibabaInstance => {
                let error = InstanceError { status: number.into(), code: alibaba.into(), message };
                ("application/x-protobuf", error.encode_to_vec())
            }
            Api::Aws if !has_target => {
                let code = if number < 500 { "ValidationError" } else { "ServiceUnavailable" };
                let message = message.replace('&', "&amp;").replace('<', "&lt;");
                let xml = format!(
                    "<ErrorResponse><Error><Code>{code}</Code><Message>{message}</Message></\
                     Error></ErrorResponse>"
                );
                ("text/xml", xml.into_bytes())
            }
            Api::Aws => text(json!({"__type": aws, "message": message})),
            Api::Vault => text(json!({"errors": [message]})),
        };
        let mut response = Response::new(Bytes::from(body));
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        response
    }
}
