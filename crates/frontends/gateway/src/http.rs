//! Request and response handling that all front ends share.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::future::OptionFuture;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{Extensions, HeaderMap, HeaderValue, StatusCode};
use twinkeep_net::ConnectInfo;
pub(crate) use twinkeep_net::budget::BodyError;
use twinkeep_net::budget::{self, BodyLimits, SMALL_MESSAGE_BYTES};
use twinkeep_pipeline::Peer;

use crate::limits::{BODY_TIMEOUT, SIGNED_BODY_BYTES_MAX};

/// Returns a JSON response that must not be cached.
pub(crate) fn json_response(status: StatusCode, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    for (name, value) in [
        (CONTENT_TYPE, "application/json"),
        (CACHE_CONTROL, "no-store"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Refuses a header that is repeated with different values, if its name starts with one of
/// `prefixes`. A front end lists the headers that it reads, because it reads only the first value.
pub(crate) fn check_repeated_headers(headers: &HeaderMap, prefixes: &[&str]) -> Result<(), String> {
    if headers.len() == headers.keys_len() {
        return Ok(());
    }
    for (name, value) in headers {
        let text = name.as_str();
        if prefixes.iter().any(|prefix| text.starts_with(*prefix))
            && headers.get(name) != Some(value)
        {
            return Err(format!("the header {text:.64} has several values; send it once"));
        }
    }
    Ok(())
}

/// Lets a request's connection be read at full speed, because its credential is valid.
pub(crate) fn set_authenticated(request: &Extensions) {
    request.get().into_iter().for_each(ConnectInfo::set_authenticated);
}

/// Reads a whole body of at most `bytes_max` bytes, within [`BODY_TIMEOUT`]. The limit must be too
/// small for a reservation.
pub(crate) async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, BodyError> {
    debug_assert!(bytes_max <= SMALL_MESSAGE_BYTES);
    read_large_body(body, bytes_max, &Extensions::new()).await
}

/// Reads the body of an AWS or Alibaba OpenAPI request, before its signature can be checked.
pub(crate) async fn read_signed_body(body: Body, request: &Extensions) -> Result<Bytes, BodyError> {
    read_large_body(body, SIGNED_BODY_BYTES_MAX, request).await
}

/// As [`read_body`], for any limit. A large body waits for room in the port's budget.
pub(crate) async fn read_large_body(
    mut body: Body,
    bytes_max: usize,
    request: &Extensions,
) -> Result<Bytes, BodyError> {
    let limits = BodyLimits { bytes_max, small_bytes: SMALL_MESSAGE_BYTES, timeout: BODY_TIMEOUT };
    let reserve = |len| {
        let account = request.get::<Arc<Peer>>().and_then(|peer| peer.account.as_ref());
        OptionFuture::from(account.map(|account| account.reserve(len)))
    };
    budget::read_body(&mut body, limits, reserve).await
}
