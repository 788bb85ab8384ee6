//! The services and HTTP/2 settings of a port, and the loop that serves its connections.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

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
use twinkeep_net::Incoming;
use twinkeep_pipeline::Peer;

use crate::connection::Connection;
use crate::handler::{self, Route};

/// Maximum number of concurrent calls and streams per connection; the client queues the rest.
const CONNECTION_CALLS_MAX: u32 = 128;
/// Maximum size of a call's metadata. hyper's default of 16 KiB has no room for the longest token.
const METADATA_BYTES_MAX: u32 = 2 * BEARER_BYTES_MAX as u32;
/// A host that loses power does not close its connections.
const PING_INTERVAL: Duration = Duration::from_secs(10);

type NewSpan = Box<dyn Fn(&Parts) -> Span + Send + Sync>;

/// The gRPC server of one port.
pub struct Server {
    pub(crate) http2: http2::Builder<TokioExecutor>,
    /// The public RPCs by path; `None` on the peer port.
    api: Option<(Arc<Operations>, HashMap<&'static str, Route>)>,
    /// The servers that tonic has generated.
    pub(crate) generated: Routes,
    /// The path prefixes of the services from [`Self::add_service`].
    added: Vec<String>,
    new_span: Option<NewSpan>,
}

impl Server {
    /// Returns the server of the client port.
    #[must_use]
    pub fn for_callers(operations: Arc<Operations>) -> Self {
        let api = Some((operations, handler::routes()));
        let mut server = Self { api, ..Self::for_peers(Routes::default()) };
        server.http2.max_concurrent_streams(CONNECTION_CALLS_MAX);
        server.http2.max_header_list_size(METADATA_BYTES_MAX);
        server
    }

    /// Returns the server of the peer port, which has no public RPC.
    #[must_use]
    pub fn for_peers(services: Routes) -> Self {
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        http2.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL);
        // h2's limit on resets also counts refused streams, over a connection's whole lifetime, so
        // it would eventually end the calls of a correct client.
        http2.max_concurrent_streams(None).max_local_error_reset_streams(None);
        Self { http2, api: None, generated: services.prepare(), added: Vec::new(), new_span: None }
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

    pub(crate) fn span(&self, request: &Parts) -> Span {
        self.new_span.as_ref().map_or_else(Span::none, |new_span| new_span(request))
    }
}
