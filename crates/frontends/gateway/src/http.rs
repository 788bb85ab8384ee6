//! Request and response handling that all front ends share.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use tokio::time::timeout;

use crate::limits::BODY_TIMEOUT;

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

/// Why a request body could not be read.
pub(crate) enum BodyError {
    TooLarge,
    Incomplete,
    TimedOut,
}

impl BodyError {
    /// Classifies an error of a [`Limited`] body.
    pub(crate) fn of(error: axum::BoxError) -> Self {
        if error.is::<LengthLimitError>() { Self::TooLarge } else { Self::Incomplete }
    }
}

/// Reads a whole body of at most `bytes_max` bytes, within [`BODY_TIMEOUT`].
pub(crate) async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, BodyError> {
    match timeout(BODY_TIMEOUT, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(whole)) => Ok(whole.to_bytes()),
        Ok(Err(error)) => Err(BodyError::of(error)),
        Err(_) => Err(BodyError::TimedOut),
    }
}
