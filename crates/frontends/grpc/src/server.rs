//! The services and HTTP/2 settings of a port, and the loop that serves its connections.

use std::convert::Infallible;
use std::sync::Arc;

use foldhash::HashMap;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{Request, Response};
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic::transport::server::Connected as _;
use tower::Service;
use tracing::Span;
use twinkeep_api::Operations;
use twinkeep_core::credential::BEARER_BYTES_MAX;
use twinkeep_net::budget::Budget;
use twinkeep_net::{Incoming, http2 as limits};
use twinkeep_pipeline::Peer;

use crate::connection::Connection;
use crate::handler::{self, Route};

/// Maximum number of concurrent calls and streams per connection; the client queues the rest.
const CONNECTION_CALLS_MAX: u32 = 128;
/// Maximum size of a call's metadata. hyper's default of 16 KiB has no room for the longest token.
const METADATA_BYTES_MAX: u32 = 2 * BEARER_BYTES_MAX as u32;
/// Unread bytes of one call or stream: 1 KiB for each of a crypto stream's concurrent calls.
const WINDOW_BYTES: u32 = 256 << 10;
/// Largest request of health and reflection.
const ADDED_MESSAGE_BYTES_MAX: usize = 32 << 10;
/// The same limits for a peer. Heartbeats must not queue behind forwarded writes, so it may open
/// more streams than a node queues writes.
const PEER_STREAMS_MAX: u32 = 16_384;
const PEER_METADATA_BYTES_MAX: u32 = 16 << 10;
const PEER_WINDOW_BYTES: u32 = 1 << 20;
/// Memory for the large messages of all peers, and of one connection.
const PEER_BUDGET_BYTES: usize = 256 << 20;
const PEER_SHARE_BYTES: usize = 32 << 20;

type NewSpan = Box<dyn Fn(&Parts) -> Span + Send + Sync>;

/// The gRPC server of one port.
pub struct Server {
    pub(crate) budget: Budget,
    /// The public RPCs by path; `None` on the peer port.
    api: Option<(Arc<Operations>, HashMap<&'static str, Route>)>,
    /// The servers that tonic has generated.
    pub(crate) generated: Routes,
    /// Largest request message of those servers.
    pub(crate) generated_bytes_max: usize,
    /// The path prefixes of the services from [`Self::add_service`].
    added: Vec<String>,
    new_span: Option<NewSpan>,
}

impl Server {
    /// Returns the server of the client port.
    #[must_use]
    pub fn for_callers(operations: Arc<Operations>) -> Self {
        Self {
            budget: Budget::for_callers(operations.gate().ledger()),
            api: Some((operations, handler::routes())),
            ..Self::for_peers(Routes::default(), ADDED_MESSAGE_BYTES_MAX)
        }
    }

    /// Returns the server of the peer port, which has no public RPC.
    #[must_use]
    pub fn for_peers(services: Routes, message_bytes_max: usize) -> Self {
        Self {
            budget: Budget::new(PEER_BUDGET_BYTES, PEER_SHARE_BYTES),
            api: None,
            generated: services.prepare(),
            generated_bytes_max: message_bytes_max,
            added: Vec::new(),
            new_span: None,
        }
    }

    /// Adds a service whose calls are neither authenticated nor audited, such as health.
    #[must_use]
    pub fn add_service<S>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
        S: NamedService + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        self.added.push(format!("/{}/", S::NAME));
        Self { generated: self.generated.add_service(service), ..self }
    }

    /// Adds gRPC reflection (v1 and v1alpha, as older clients ask) for the public services and
    /// health. Peer services are not in it.
    #[must_use]
    pub fn with_reflection(self) -> Self {
        let builder = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(twinkeep_proto::FILE_DESCRIPTOR_SET)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
                // Tools need `google.rpc.ErrorInfo` to print an error's reason.
                .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
        };
        let v1 = builder().build_v1().expect("our own descriptors decode");
        let v1alpha = builder().build_v1alpha().expect("our own descriptors decode");
        self.add_service(v1).add_service(v1alpha)
    }

    /// Runs each call in the span that `new_span` creates for it.
    #[must_use]
    pub fn with_spans(self, new_span: impl Fn(&Parts) -> Span + Send + Sync + 'static) -> Self {
        Self { new_span: Some(Box::new(new_span)), ..self }
    }

    /// Serves connections until `stop` is cancelled, and then finishes the calls in progress. If
    /// `incoming` ends first, it returns immediately.
    ///
    /// It is neither generic nor `async`, so that the HTTP/2 server is compiled once, in this
    /// crate.
    pub fn serve(
        self: Arc<Self>,
        mut incoming: Incoming,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let connections = TaskTracker::new();
            while let Some(Some(Ok(socket))) = stop.run_until_cancelled(incoming.next()).await {
                let tls = socket.connect_info();
                let connection = Connection::new(Arc::clone(&self), Peer::from(&tls), Some(tls));
                // Polling a token locks it, so each connection has its own.
                connections.spawn(connection.serve(socket, stop.child_token()));
            }
            drop(incoming);
            if stop.is_cancelled() {
                connections.close();
                connections.wait().await;
            }
        })
    }

    /// Returns the API and its RPC for a path; `None` if the path belongs to a generated server.
    /// The API also gets unknown paths, to audit them.
    pub(crate) fn route(&self, path: &str) -> Option<(&Operations, Option<&Route>)> {
        let (operations, routes) = self.api.as_ref()?;
        let route = routes.get(path);
        let is_added = route.is_none() && self.added.iter().any(|prefix| path.starts_with(prefix));
        (!is_added).then_some((&**operations, route))
    }

    /// Tells whether a sender has a valid credential. The peer port's TLS admits no other sender.
    pub(crate) async fn admits(&self, peer: &Peer) -> bool {
        match &self.api {
            Some((operations, _)) => operations.gate().has_valid_credential(peer).await,
            None => true,
        }
    }

    pub(crate) fn http2(&self) -> http2::Builder<TokioExecutor> {
        let (streams_max, metadata_bytes_max, window_bytes) = match self.api {
            Some(_) => (CONNECTION_CALLS_MAX, METADATA_BYTES_MAX, WINDOW_BYTES),
            None => (PEER_STREAMS_MAX, PEER_METADATA_BYTES_MAX, PEER_WINDOW_BYTES),
        };
        let connection_window_bytes = match self.api {
            Some(_) => limits::CONNECTION_WINDOW_BYTES,
            None => limits::PEER_CONNECTION_WINDOW_BYTES,
        };
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        http2
            .timer(TokioTimer::new())
            .keep_alive_interval(limits::PING_INTERVAL)
            .keep_alive_timeout(limits::PING_TIMEOUT)
            .max_concurrent_streams(streams_max)
            .max_header_list_size(metadata_bytes_max)
            .initial_stream_window_size(window_bytes)
            .initial_connection_window_size(connection_window_bytes)
            .max_frame_size(limits::FRAME_BYTES_MAX)
            .max_send_buf_size(limits::SEND_BUFFER_BYTES)
            .max_pending_accept_reset_streams(limits::EARLY_RESETS_MAX)
            .max_local_error_reset_streams(limits::ERROR_RESETS_MAX);
        http2
    }

    pub(crate) fn span(&self, request: &Parts) -> Span {
        self.new_span.as_ref().map_or_else(Span::none, |new_span| new_span(request))
    }
}
