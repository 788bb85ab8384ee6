//! What every request must pass, and the headers of every response.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body as _, Incoming};
use tokio::time::{Instant, timeout_at};

use crate::problem::Problem;

pub(crate) type Response = http::Response<Full<Bytes>>;

const BODY_TIME_MAX: Duration = Duration::from_secs(20);
const DRAIN_BYTES_MAX: usize = 32 << 20;
const HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src \
         'self'; form-action 'self'; base-uri 'self'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    // With `no-referrer`, browsers send `Origin: null`.
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// The scheme, host and port at which browsers reach a console. Requests for any other are refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    scheme: &'static str,
    host: String,
}

impl Origin {
    /// Returns the origin of a personal console.
    #[must_use]
    pub fn loopback(port: u16) -> Self {
        let host = if port == 80 { "127.0.0.1".to_owned() } else { format!("127.0.0.1:{port}") };
        Self { scheme: "http", host }
    }

    /// Parses the URL of a team console.
    ///
    /// # Errors
    /// Unless it is `https://HOST` or `https://HOST:PORT`.
    pub fn https(url: &str) -> Result<Self, &'static str> {
        let url = url.trim().to_ascii_lowercase();
        let host = url.strip_prefix("https://").unwrap_or_default().trim_end_matches('/');
        let is_plain =
            |uri: Uri| uri.authority().is_some_and(|all| all == host) && !host.contains('@');
        if !url.parse().is_ok_and(is_plain) {
            return Err("write https://HOST or https://HOST:PORT, without a path");
        }
        Ok(Self { scheme: "https", host: host.strip_suffix(":443").unwrap_or(host).to_owned() })
    }

    /// Tells browsers to use only HTTPS for a team console's host, for a year.
    pub(crate) fn with_hsts(&self, mut response: Response) -> Response {
        if self.scheme == "https" {
            let policy = HeaderValue::from_static("max-age=31536000");
            response.headers_mut().insert(header::STRICT_TRANSPORT_SECURITY, policy);
        }
        response
    }

    /// Refuses DNS rebinding and requests that other sites make.
    pub(crate) fn check(&self, request: &Parts) -> Result<(), Problem> {
        let value = |name| request.headers.get(name).and_then(|value| value.to_str().ok());
        if !value(header::HOST).is_some_and(|host| host.eq_ignore_ascii_case(&self.host)) {
            return Err(Problem::new(
                StatusCode::MISDIRECTED_REQUEST,
                t!("sign-in-wrong-host", url = format!("{self}/")),
            ));
        }
        match request.method {
            Method::GET | Method::HEAD => Ok(()),
            Method::POST if value(header::ORIGIN) == Some(&self.to_string()) => Ok(()),
            Method::POST => Err(Problem::new(StatusCode::FORBIDDEN, t!("sign-in-other-site"))),
            _ => Err(Problem::new(StatusCode::METHOD_NOT_ALLOWED, t!("sign-in-method"))),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.host)
    }
}

pub(crate) async fn body(body: &mut Incoming, bytes_max: usize) -> Result<Bytes, Problem> {
    match tokio::time::timeout(BODY_TIME_MAX, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(all)) => Ok(all.to_bytes()),
        Ok(Err(_)) => Err(Problem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            t!("sign-in-form-large", kib = bytes_max >> 10),
        )),
        Err(_) => Err(Problem::new(StatusCode::REQUEST_TIMEOUT, t!("sign-in-form-slow"))),
    }
}

/// Discards the unread part of a request that arrived at `started`. Otherwise the connection is
/// reset while the browser is still sending, and the user never sees the response.
pub(crate) async fn drain(body: Incoming, started: Instant) {
    if body.is_end_stream() {
        return;
    }
    let mut body = Limited::new(body, DRAIN_BYTES_MAX);
    let reading = async { while let Some(Ok(_)) = body.frame().await {} };
    timeout_at(started + BODY_TIME_MAX, reading).await.unwrap_or_default();
}

pub(crate) fn response(
    status: StatusCode,
    headers: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> Response {
    let start = http::Response::builder().status(status);
    let builder =
        headers.iter().fold(start, |builder, (name, value)| builder.header(*name, *value));
    builder
        .body(Full::new(body.into()))
        .unwrap_or_else(|_| response(StatusCode::INTERNAL_SERVER_ERROR, &[], "invalid header"))
}

pub(crate) fn protected(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn team_url_is_written_as_browsers_send_it() {
        for (given, sent) in [
            (" HTTPS://Kms.Example:443/", "https://kms.example"),
            ("https://[::1]:8443", "https://[::1]:8443"),
        ] {
            assert_eq!(Origin::https(given).unwrap().to_string(), sent);
        }
        for bad in [
            "",
            "kms",
            "http://kms",
            "https://",
            "https://kms/ui",
            "https://u@kms",
            "https://kms?x",
        ] {
            assert!(Origin::https(bad).is_err(), "{bad}");
        }
    }
}
