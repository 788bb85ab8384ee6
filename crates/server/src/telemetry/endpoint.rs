//! The metrics endpoint: `GET /metrics`, `/healthz` and `/readyz` over plain HTTP.
//!
//! The endpoint must work on a node that is overloaded, sealed or out of audit disk space, so it
//! runs on the telemetry thread and shares nothing with the API path. There is no authentication:
//! the configuration restricts the address to loopback or the vSwitch, and the output holds no
//! names of keys or callers.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{sleep, timeout};

use super::exposition;
use super::scrape::Scrape;
use crate::config::listen_error;

/// Maximum number of concurrent connections. A further connection closes the oldest, so that idle
/// connections cannot fail a probe.
const CONNECTIONS_MAX: usize = 16;
/// Timeout for reading a request's headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lifetime of a connection. Prometheus keeps its connection open, and reconnects when it
/// closes.
const CONNECTION_MAX: Duration = Duration::from_secs(600);
/// Pause after a failed accept, which is usually caused by a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Binds the listener. Must be called within a runtime.
///
/// # Errors
/// When the address cannot be listened on.
pub(super) fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    std::net::TcpListener::bind(address)
        .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
        .and_then(TcpListener::from_std)
        .map_err(|error| listen_error("metrics.address", address, &error))
}

/// Serves requests until the process exits.
pub(super) async fn serve(listener: TcpListener, scrape: Arc<Scrape>) {
    let mut open: Vec<JoinHandle<()>> = Vec::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                open.retain(|connection| !connection.is_finished());
                if open.len() >= CONNECTIONS_MAX {
                    open.remove(0).abort();
                }
                open.push(tokio::spawn(serve_connection(stream, Arc::clone(&scrape))));
                // Serves the requests that have arrived, before a burst can close their
                // connections.
                yield_now().await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a metrics connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve_connection(stream: TcpStream, scrape: Arc<Scrape>) {
    let service = service_fn(move |request| {
        let response = response(&request, &scrape);
        async move { Ok::<_, Infallible>(response) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = timeout(CONNECTION_MAX, connection).await {
        tracing::debug!(%error, "a metrics connection failed");
    }
}

fn response(request: &Request<Incoming>, scrape: &Scrape) -> Response<Full<Bytes>> {
    let text = |status, body: &str| (status, (CONTENT_TYPE, "text/plain"), body.to_owned());
    let (status, header, body) = match (request.method(), request.uri().path()) {
        (&Method::GET, "/metrics") => {
            (StatusCode::OK, (CONTENT_TYPE, exposition::CONTENT_TYPE), scrape.text())
        }
        (&Method::GET, "/healthz") => text(StatusCode::OK, "ok\n"),
        (&Method::GET, "/readyz") => {
            let (status, body) = scrape.readiness.response(request.uri());
            text(status, body)
        }
        (_, "/metrics" | "/healthz" | "/readyz") => {
            (StatusCode::METHOD_NOT_ALLOWED, (ALLOW, "GET"), String::new())
        }
        _ => text(StatusCode::NOT_FOUND, "the paths are /metrics, /healthz and /readyz\n"),
    };
    let response = Response::builder().status(status).header(header.0, header.1);
    response.body(Full::new(body.into())).expect("our own headers are valid")
}
