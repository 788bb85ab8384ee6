//! The headers and the response format of the instance API.

use axum::response::Response;
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode};
use prost::Message;
use zeroize::Zeroizing;

pub(super) const PROTOBUF: &str = "application/x-protobuf";
pub(super) const API_NAME: &str = "x-kms-apiname";
/// Carries the key version in calls whose messages have no field for it.
pub(super) const KEY_VERSION: &str = "x-kms-migrationkeyversionid";

/// Returns a header's trimmed value; empty if it is missing or not ASCII.
pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().trim()
}

pub(super) fn respond(status: StatusCode, message: &impl Message) -> Response {
    let mut response =
        Response::new(Bytes::from_owner(Zeroizing::new(message.encode_to_vec())).into());
    *response.status_mut() = status;
    for (name, value) in [(CONTENT_TYPE, PROTOBUF), (CACHE_CONTROL, "no-store")] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
