//! Serves HTTP/1.1 and HTTP/2 on TLS connections.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::StreamExt as _;
use http::header::{CONNECTION, HeaderValue};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::server::Connected as _;
use twinkeep_net::Incoming;
use twinkeep_net::server::TlsConnection;
use twinkeep_pipeline::Peer;

use crate::drain::SharedBody;
use crate::limits::{HEADER_BYTES_MAX, HEADER_TIMEOUT, IDLE_TIMEOUT, STREAMS_MAX};
use crate::routes::Router;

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
    let last_request = Arc::new(Mutex::new(Instant::now()));
    let on_request = Arc::clone(&last_request);
    let service = service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        *on_request.lock() = Instant::now();
        request.extensions_mut().insert(Arc::clone(&peer));
        request.extensions_mut().insert(info.clone());
        // A pool must not reuse a connection on which its calls are refused.
        let is_last = request.version() < http::Version::HTTP_2
            && peer.spare.as_ref().is_some_and(|slot| !slot.try_promote());
        let request = request.map(|body| SharedBody::new(Body::new(body)));
        let body = request.body().clone();
        let router = router.clone();
        async move {
            let mut response = router.respond(request.map(Body::new)).await;
            if is_last {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            body.drain().await;
            Ok::<_, Infallible>(response)
        }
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
    let ended = tokio::select! {
        biased;
        ended = serving.as_mut() => ended,
        _ = stop.run_until_cancelled(until_idle(&last_request)) => {
            serving.as_mut().graceful_shutdown();
            timeout(IDLE_TIMEOUT, serving).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTPS connection failed");
    }
}

/// Waits until the last request is [`IDLE_TIMEOUT`] old. Requests neither wake this future nor
/// reset its timer.
async fn until_idle(last_request: &Mutex<Instant>) {
    let deadline = || *last_request.lock() + IDLE_TIMEOUT;
    while Instant::now() < deadline() {
        sleep_until(deadline()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_time_counts_from_the_last_request() {
        let opened = Instant::now();
        let last_request = Mutex::new(opened);
        tokio::join!(until_idle(&last_request), async {
            tokio::time::sleep(Duration::from_secs(45)).await;
            *last_request.lock() = Instant::now();
        });
        assert_eq!(opened.elapsed().as_secs(), 45 + IDLE_TIMEOUT.as_secs());
    }
}
