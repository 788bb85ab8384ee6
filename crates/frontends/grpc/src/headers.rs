//! The request headers that affect a call.

use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method, StatusCode};
use tonic::Status;
use tonic::metadata::MetadataValue;
use twinkeep_proto::metadata::MAY_SHED;

/// The first value of each header.
#[derive(Default)]
pub(crate) struct Headers<'a> {
    authorization: Option<&'a HeaderValue>,
    content_type: Option<&'a HeaderValue>,
    encoding: Option<&'a HeaderValue>,
    may_shed: Option<&'a HeaderValue>,
    timeout: Option<&'a HeaderValue>,
    traceparent: Option<&'a HeaderValue>,
}

impl<'a> Headers<'a> {
    /// Reads all headers in one pass, which costs less than hashing six names.
    pub(crate) fn read(map: &'a HeaderMap) -> Self {
        let mut headers = Self::default();
        for (name, value) in map {
            let field = match name.as_str() {
                "authorization" => &mut headers.authorization,
                "content-type" => &mut headers.content_type,
                "grpc-encoding" => &mut headers.encoding,
                MAY_SHED => &mut headers.may_shed,
                "grpc-timeout" => &mut headers.timeout,
                "traceparent" => &mut headers.traceparent,
                _ => continue,
            };
            field.get_or_insert(value);
        }
        headers
    }

    pub(crate) fn authorization(&self) -> Option<&[u8]> {
        self.authorization.map(HeaderValue::as_bytes)
    }

    pub(crate) fn may_shed(&self) -> bool {
        self.may_shed.is_some_and(|value| value == "1")
    }

    pub(crate) fn timeout(&self) -> Option<Duration> {
        parse(self.timeout?.to_str().ok()?)
    }

    pub(crate) fn traceparent(&self) -> Option<&str> {
        self.traceparent?.to_str().ok()
    }

    /// Returns the HTTP status and message for a request that is not gRPC (gRPC over HTTP/2,
    /// "Requests").
    pub(crate) fn check_protocol(&self, method: &Method) -> Option<(StatusCode, &'static str)> {
        let is_grpc = |value: &HeaderValue| value.as_bytes().starts_with(b"application/grpc");
        if method != Method::POST {
            Some((StatusCode::METHOD_NOT_ALLOWED, "this port serves gRPC, which uses POST"))
        } else if !self.content_type.is_some_and(is_grpc) {
            let message = "content-type must be application/grpc; send JSON to the HTTPS port";
            Some((StatusCode::UNSUPPORTED_MEDIA_TYPE, message))
        } else {
            None
        }
    }

    /// Refuses a request that announces compression.
    pub(crate) fn check_encoding(&self) -> Result<(), Status> {
        if self.encoding.is_none_or(|value| value == "identity") {
            return Ok(());
        }
        let mut status =
            Status::unimplemented("grpc-encoding must be identity; turn compression off");
        status
            .metadata_mut()
            .insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
        Err(status)
    }
}

/// Reads at most eight digits and a unit (gRPC over HTTP/2, "Timeout").
fn parse(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|c| c.is_ascii_digit()) {
        return None;
    }
    let number = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(number * 3600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_as_grpc_writes_them() {
        assert_eq!(parse("250m"), Some(Duration::from_millis(250)));
        assert_eq!(parse("99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
        for bad in ["", "m", "1", "-1S", "1.5S", "123456789S", "1s", "+1S", "1µ"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn first_value_of_a_repeated_header_counts() {
        let request = http::Request::builder().header("authorization", "a");
        let request = request.header("authorization", "b");
        assert_eq!(Headers::read(request.headers_ref().unwrap()).authorization().unwrap(), b"a");
    }
}
