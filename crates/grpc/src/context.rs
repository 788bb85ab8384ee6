//! Reads the context of a gRPC request.

use std::sync::Arc;
use std::time::Duration;

use tonic::Request;
use twinkeep_pipeline::{FrontEnd, Peer, RequestContext};
use twinkeep_pki::ConnectInfo;
use twinkeep_proto::metadata::MAY_SHED;

use super::arrival;

/// Separates a request's context from its message.
///
/// The peer is in the extensions, which no client can write to: as [`ConnectInfo`], or as a
/// [`Peer`] from another transport.
pub(super) fn split<T>(request: Request<T>) -> (RequestContext, T) {
    let (metadata, extensions, message) = request.into_parts();
    let peer =
        extensions.get::<ConnectInfo>().map(Peer::from).or_else(|| extensions.get().cloned());
    let header = |name| metadata.get(name).and_then(|value| value.to_str().ok());
    let context = RequestContext::new(
        Arc::new(peer.unwrap_or_default().with_authorization(
            metadata.get("authorization").map(|value| value.as_bytes()),
            extensions.get(),
        )),
        FrontEnd::Grpc,
        header("grpc-timeout").and_then(parse),
        arrival::waited(&extensions),
    );
    let context = context.with_may_shed(header(MAY_SHED) == Some("1"));
    (context.with_trace(header("traceparent").map(str::to_owned)), message)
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
