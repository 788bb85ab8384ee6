//! Serves HTTP/1.1 and HTTP/2 on TLS connections.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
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
use twinkeep_net::budget::{ChargedBody, Metered};
use twinkeep_net::server::TlsConnection;
use twinkeep_net::{Incoming, http2};
use twinkeep_pipeline::Peer;

use crate::drain::SharedBody;
use crate::limits::{HEADER_BYTES_MAX, HEADER_TIMEOUT, IDLE_TIMEOUT, STREAMS_MAX, WINDOW_BYTES};
use crate::routes::Router;

/// The memory of an open request without its headers and body: its task and HTTP/2 stream.
const REQUEST_BYTES: usize = 7 << 10;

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
    let account = router.budget().account(Some(info.clone()));
    let peer = Arc::new(Peer { account: Some(Arc::clone(&account)), ..Peer::from(&info) });
    if router.operations().gate().has_valid_credential(&peer).await {
        info.set_authenticated();
    }
    let requests_account = Arc::clone(&account);
    let last_request = Arc::new(Mutex::new(Instant::now()));
    let on_request = Arc::clone(&last_request);
    let service = service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        *on_request.lock() = Instant::now();
        request.extensions_mut().insert(Arc::clone(&peer));
        request.extensions_mut().insert(info.clone());
        let is_http1 = request.version() < http::Version::HTTP_2;
        // A pool must not reuse a connection on which its calls are refused.
        let is_last = is_http1 && peer.spare.as_ref().is_some_and(|slot| !slot.try_promote());
        let (mut head, body) = request.into_parts();
        let (charge, body) = requests_account.admit(&mut head, body, REQUEST_BYTES);
        let body = SharedBody::new(Body::new(body), requests_account.charge(0));
        let request = http::Request::from_parts(head, body.clone());
        let router = router.clone();
        async move {
            charge.account().room().await;
            // The body and the call itself are charged already.
            let free_bytes = || 2 * body.read_bytes() + REQUEST_BYTES;
            let responded = {
                let responding = pin!(router.respond(request.map(Body::new)));
                charge.account().charge(0).drive(free_bytes, responding).await
            };
            // The connection is closed, which ends this task.
            let Some(mut response) = responded else { return std::future::pending().await };
            if is_last {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            // The response exists already, and waits for the rest of the request.
            let len = usize::try_from(response.body().size_hint().lower()).unwrap_or_default();
            let waiting = charge.account().charge(len);
            body.drain().await;
            drop(waiting);
            Ok::<_, Infallible>(response.map(|body| ChargedBody::new(body, charge)))
        }
    });
    let builder = builder();
    let socket = TokioIo::new(Metered::new(connection, &account));
    let mut serving = pin!(builder.serve_connection(socket, service));
    let ended = tokio::select! {
        biased;
        ended = account.drive(serving.as_mut()) => ended,
        _ = stop.run_until_cancelled(until_idle(&last_request)) => {
            serving.as_mut().graceful_shutdown();
            timeout(IDLE_TIMEOUT, account.drive(serving)).await.unwrap_or_default()
        }
    };
    if let Some(Err(error)) = ended {
        tracing::debug!(%error, "an HTTPS connection failed");
    }
}

fn builder() -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(http2::PING_INTERVAL)
        .keep_alive_timeout(http2::PING_TIMEOUT)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX as u32)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(http2::CONNECTION_WINDOW_BYTES)
        .max_frame_size(http2::FRAME_BYTES_MAX)
        .max_send_buf_size(http2::SEND_BUFFER_BYTES)
        .max_pending_accept_reset_streams(http2::EARLY_RESETS_MAX)
        .max_local_error_reset_streams(http2::ERROR_RESETS_MAX);
    builder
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
    use std::time::Duration;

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
