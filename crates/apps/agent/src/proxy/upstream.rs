//! HTTP/2 connections to the nodes' HTTPS listeners.
//!
//! They present no client certificate, so a request has only the credential that it carries.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use tonic::{ConnectError, Status};
use tower::Service as _;
use twinkeep_client::Client;
use twinkeep_files::input;
use twinkeep_net::Connector;
use twinkeep_pki::{pem, tls};

use super::config::Config;

const TCP_TIMEOUT: Duration = Duration::from_millis(250);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const PING_EVERY: Duration = Duration::from_millis(500);
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// Nodes close a connection without a certificate after 60 s, unless its credentials extend that.
const REUSE_FOR: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// A node's gRPC address, and the instance name to connect to.
pub(super) type Target = (String, Option<Arc<str>>);

pub(super) struct Upstream {
    client: Client,
    connector: Connector,
    port: u16,
    slots: Mutex<HashMap<Target, Slot>>,
}

struct Slot {
    connecting: Shared<BoxFuture<'static, Result<Connection, Arc<io::Error>>>>,
    opened: Instant,
    /// The newest incarnation at that time. A recovery makes the connection outdated.
    incarnation: u64,
}

#[derive(Clone)]
pub(super) struct Connection(http2::SendRequest<Full<Bytes>>);

impl Upstream {
    pub(super) fn new(config: &Config, root: &Path, client: &Client) -> anyhow::Result<Self> {
        let mut roots = Vec::new();
        for path in [root].into_iter().chain(config.node_root.as_deref()) {
            let context = || format!("cannot read root certificates from {}", path.display());
            let text = input::pem(path, input::TEXT_BYTES_MAX).with_context(context)?;
            roots.extend(pem::read_certificates(&text).with_context(context)?);
        }
        let tls = tls::wary_caller(None, &roots, client.endpoint_trust())?;
        let mut connector = Connector::new(tls, CONNECT_TIMEOUT).tcp_limit(TCP_TIMEOUT);
        if let Some(name) = &config.node_name {
            connector = connector.server_name(name);
        }
        let (client, port) = (client.clone(), config.node_port);
        Ok(Self { client, connector, port, slots: Mutex::default() })
    }

    /// Returns the connection to a node, which concurrent requests share.
    pub(super) async fn connect(&self, target: &Target) -> Result<Connection, Status> {
        let incarnation = self.client.incarnation();
        let connecting = {
            let mut slots = self.slots.lock();
            if !slots.get(target).is_some_and(|slot| slot.is_usable(incarnation)) {
                slots.retain(|key, slot| key != target && slot.is_usable(incarnation));
                slots.insert(target.clone(), self.open(target, incarnation));
            }
            slots[target].connecting.clone()
        };
        connecting.await.map_err(|error| never_sent(ConnectFailure(error)))
    }

    fn open(&self, (node, instance): &Target, incarnation: u64) -> Slot {
        let host = node.rsplit_once(':').map_or(node.as_str(), |(host, _)| host);
        let connector = match instance {
            Some(name) => self.connector.clone().server_name(name),
            None => self.connector.clone(),
        };
        let connecting = handshake(connector, format!("https://{host}:{}", self.port));
        let connecting = connecting.map(|result| result.map_err(Arc::new)).boxed().shared();
        // The attempt that started it may lose to a hedge.
        tokio::spawn(connecting.clone());
        Slot { connecting, opened: Instant::now(), incarnation }
    }
}

impl Slot {
    fn is_usable(&self, incarnation: u64) -> bool {
        let is_open = match self.connecting.peek() {
            Some(Ok(connection)) => !connection.0.is_closed(),
            Some(Err(_)) => false,
            None => true,
        };
        is_open && self.incarnation == incarnation && self.opened.elapsed() < REUSE_FOR
    }
}

async fn handshake(mut connector: Connector, url: String) -> io::Result<Connection> {
    let stream = connector.call(url.parse().map_err(io::Error::other)?).await;
    let stream = stream.map_err(|error| match error.raw_os_error() {
        Some(_) => io::Error::other(format!("cannot connect to {url}: {error}")),
        None => error,
    })?;
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_while_idle(true);
    builder.keep_alive_interval(PING_EVERY).keep_alive_timeout(PING_TIMEOUT);
    let (sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
    tokio::spawn(connection);
    Ok(Connection(sender))
}

impl Connection {
    /// Returns the node's response to `/readyz`.
    pub(super) async fn readiness(&mut self) -> Result<Response<Bytes>, Status> {
        let mut request = Request::new(Bytes::new());
        *request.uri_mut() = Uri::from_static("https://localhost/readyz");
        self.send(request).await
    }

    /// Reads the whole response, so that a node that fails midway is retried too.
    pub(super) async fn send(
        &mut self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Status> {
        let response = self.0.send_request(request.map(Full::new)).await;
        let (head, body) = response.map_err(|error| broken(error.into()))?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(broken)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Keeps the `io::Error` in the chain of sources, where the client looks for certificate errors.
#[derive(Debug)]
struct ConnectFailure(Arc<io::Error>);

impl std::fmt::Display for ConnectFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for ConnectFailure {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&*self.0)
    }
}

/// Returns the status of an attempt that certainly did not reach the node.
pub(super) fn never_sent(cause: impl Into<BoxError>) -> Status {
    broken(Box::new(ConnectError(cause.into())))
}

fn broken(cause: BoxError) -> Status {
    let mut status = Status::unavailable("the connection to the node failed");
    status.set_source(cause.into());
    status
}
