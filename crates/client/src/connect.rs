//! Opens connections, and confirms that the node has accepted them.
//!
//! In TLS 1.3 the client finishes its handshake before the node has checked the client certificate,
//! and a refusal is the first thing that the client reads (RFC 8446, 4.4.2.4 and 6.2). A call sent
//! before then fails on a closed connection, with no reason and an unknown outcome. A new
//! connection therefore waits for the first data from the node, which is either the HTTP/2 server
//! preface (RFC 9113, 3.4) or the refusal. A refusal then fails the connection before any call is
//! sent. This costs one round trip per connection.
//!
//! A proxy may wait for the client to send first, so after [`PREFACE_TIMEOUT`] the connection is
//! used anyway.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::AsyncBufRead as _;
use tokio::time::{Instant, timeout_at};
use tonic::transport::Uri;
use tower::Service;
use twinkeep_net::Connector;
use twinkeep_net::connect::Connection;

/// How long to wait for the server preface: many round trips between zones.
const PREFACE_TIMEOUT: Duration = Duration::from_millis(250);

/// Opens connections and waits for the server preface. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Dialer {
    connector: Connector,
    limit: Duration,
}

impl Dialer {
    /// `limit` bounds connecting and waiting together.
    pub(crate) fn new(connector: Connector, limit: Duration) -> Self {
        Self { connector, limit }
    }
}

impl Service<Uri> for Dialer {
    type Response = <Connector as Service<Uri>>::Response;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connector.poll_ready(cx)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let deadline = Instant::now() + self.limit;
        let address = uri.authority().map(ToString::to_string).unwrap_or_default();
        let connecting = self.connector.call(uri);
        let accepted = async move {
            let mut connection = connecting.await.map_err(|error| with_address(&address, error))?;
            let wait_until = deadline.min(Instant::now() + PREFACE_TIMEOUT);
            let preface = timeout_at(wait_until, wait_for_preface(connection.inner_mut()));
            // A timeout is not an error: the peer may be waiting for the client preface.
            preface.await.unwrap_or(Ok(()))?;
            Ok(connection)
        };
        accepted.boxed()
    }
}

/// Adds the address to an operating system error, which does not name it. Other errors are left
/// unchanged, because they are classified by their causes.
fn with_address(address: &str, error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(_) => io::Error::new(error.kind(), format!("cannot connect to {address}: {error}")),
        None => error,
    }
}

/// Waits until data is readable, without consuming it. A connection that closes first, even
/// cleanly, has failed: a node that is shutting down, or a proxy without a backend, just closes it.
async fn wait_for_preface(connection: &mut Connection) -> io::Result<()> {
    let filled = |preface: &[u8]| !preface.is_empty();
    match poll_fn(|cx| Pin::new(&mut *connection).poll_fill_buf(cx).map_ok(filled)).await? {
        true => Ok(()),
        false => {
            let why = "the node closed the connection before sending any data";
            Err(io::Error::new(io::ErrorKind::UnexpectedEof, why))
        }
    }
}
