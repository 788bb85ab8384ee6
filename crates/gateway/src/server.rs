//! Serves HTTP/1.1 and HTTP/2 on TLS connections.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::StreamExt as _;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::server::Connected as _;
use tower::ServiceExt as _;
use twinkeep_api::Peer;
use twinkeep_pki::Incoming;
use twinkeep_pki::server::TlsConnection;

use crate::limits::{HEADER_BYTES_MAX, HEADER_TIMEOUT, IDLE_TIMEOUT, STREAMS_MAX};

const PING_EVERY: Duration = Duration::from_secs(10);

/// Serves connections until `stop`, then finishes the requests in progress.
pub async fn serve(mut incoming: Incoming, router: Router, stop: CancellationToken) {
    let connections = TaskTracker::new();
    while let Some(Some(Ok(connection))) = stop.run_until_cancelled(incoming.next()).await {
        connections.spawn(serve_connection(connection, router.clone(), stop.clone()));
    }
    drop(incoming);
    connections.close();
    connections.wait().await;
}

async fn serve_connection(connection: TlsConnection, router: Router, stop: CancellationToken) {
    let info = connection.connect_info();
    let peer = Arc::new(Peer::from(&info));
    let requested = Arc::new(Notify::new());
    let on_request = Arc::clone(&requested);
    let service = service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        on_request.notify_one();
        request.extensions_mut().insert(Arc::clone(&peer));
        request.extensions_mut().insert(info.clone());
        router.clone().oneshot(request)
    });
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_EVERY)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX as u32);
    let mut serving = pin!(builder.serve_connection(TokioIo::new(connection), service));
    let idle = async { while timeout(IDLE_TIMEOUT, requested.notified()).await.is_ok() {} };
    let ended = tokio::select! {
        biased;
        ended = serving.as_mut() => ended,
        _ = stop.run_until_cancelled(idle) => {
            serving.as_mut().graceful_shutdown();
            timeout(IDLE_TIMEOUT, serving).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTPS connection failed");
    }
}
