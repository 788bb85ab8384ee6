//! Reads the context of a gRPC request.

use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{Extensions, HeaderValue};
use tonic::Request;
use twinkeep_api::Operations;
use twinkeep_pipeline::{FrontEnd, Peer, RequestContext};
use twinkeep_pki::ConnectInfo;
use twinkeep_proto::metadata::MAY_SHED;

use super::arrival;

/// The RPC that tonic calls with the decoded message of one request.
#[derive(Clone, Copy)]
pub(super) struct Endpoint<'a, R> {
    pub(super) operations: &'a Operations,
    pub(super) sender: &'a Sender,
    pub(super) rpc: R,
}

/// The parts of a request that identify its sender. They are moved out before tonic consumes the
/// request, so that a request that tonic refuses can be audited without copying those of all others.
pub(super) struct Sender {
    extensions: Extensions,
    authorization: Option<HeaderValue>,
}

impl Sender {
    pub(super) fn take<B>(request: &mut http::Request<B>) -> Self {
        Self {
            extensions: std::mem::take(request.extensions_mut()),
            authorization: request.headers_mut().remove(AUTHORIZATION),
        }
    }

    /// The peer is in the extensions, which no client can write to: as [`ConnectInfo`], or as a
    /// [`Peer`] from another transport.
    pub(super) fn peer(&self) -> Arc<Peer> {
        let connection = self.extensions.get::<ConnectInfo>();
        let peer = connection.map(Peer::from).or_else(|| self.extensions.get().cloned());
        let authorization = self.authorization.as_ref().map(HeaderValue::as_bytes);
        Arc::new(peer.unwrap_or_default().with_authorization(authorization, connection))
    }

    /// Separates a request's context from its message.
    pub(super) fn split<T>(&self, request: Request<T>) -> (RequestContext, T) {
        let (metadata, _, message) = request.into_parts();
        let header = |name| metadata.get(name).and_then(|value| value.to_str().ok());
        let context = RequestContext::new(
            self.peer(),
            FrontEnd::Grpc,
            header("grpc-timeout").and_then(parse),
            arrival::waited(&self.extensions),
        );
        let context = context.with_may_shed(header(MAY_SHED) == Some("1"));
        (context.with_trace(header("traceparent").map(str::to_owned)), message)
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
}
