//! Serves HTTP/1.1 on TCP, TLS or a Unix socket, with a connection limit.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::socket::UnixSocket;

/// Largest request header section, as on the nodes.
pub(crate) const HEADER_BYTES_MAX: usize = 64 << 10;
/// Longest wait for a TLS handshake or a request's headers, and so the longest idle time.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failed accept, usually for lack of file descriptors.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(250);

pub(crate) type Handler =
    Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Bytes>> + Send + Sync>;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(crate) enum Listener {
    Tcp(TcpListener, Option<TlsAcceptor>),
    Unix(UnixSocket),
}

impl Listener {
    pub(crate) fn tcp(
        key: &str,
        address: SocketAddr,
        tls: Option<TlsAcceptor>,
    ) -> anyhow::Result<Self> {
        Ok(Self::Tcp(bind(key, address)?, tls))
    }

    /// Serves until `stop`, then finishes the requests in progress. A connection waits until it
    /// gets one of the permits.
    pub(crate) async fn serve(
        &self,
        permits: &Arc<Semaphore>,
        handler: Handler,
        stop: &CancellationToken,
    ) {
        let connections = TaskTracker::new();
        let accepting = async {
            loop {
                match self.accept().await {
                    Ok((stream, tls)) => {
                        let permit = Arc::clone(permits).acquire_owned().await;
                        let serving = serve(stream, tls, Arc::clone(&handler), stop.clone());
                        connections.spawn(serving.map(move |ended| {
                            drop(permit);
                            ended.inspect_err(|error| tracing::debug!(%error, "connection failed"))
                        }));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        };
        let _: Option<()> = stop.run_until_cancelled(accepting).await;
        connections.close();
        connections.wait().await;
    }

    async fn accept(&self) -> io::Result<(Box<dyn Stream>, Option<TlsAcceptor>)> {
        match self {
            Self::Tcp(listener, tls) => {
                let (stream, _) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Ok((Box::new(stream), tls.clone()))
            }
            Self::Unix(socket) => Ok((Box::new(socket.accept().await?), None)),
        }
    }
}

/// Binds the address of a configuration key, and logs it, since its port may be 0.
pub(crate) fn bind(key: &str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(address)
        .with_context(|| format!("cannot listen on {address}; change {key}"))?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    tracing::info!(%key, %address, "listening");
    Ok(TcpListener::from_std(listener)?)
}

async fn serve(
    mut stream: Box<dyn Stream>,
    tls: Option<TlsAcceptor>,
    handler: Handler,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    if let Some(tls) = tls {
        stream = Box::new(timeout(HEADER_TIMEOUT, tls.accept(stream)).await??);
    }
    let service = service_fn(move |request| {
        handler(request).map(|response| Ok::<_, Infallible>(response.map(Full::new)))
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    builder.max_buf_size(HEADER_BYTES_MAX);
    let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service));
    if let Some(ended) = stop.run_until_cancelled(serving.as_mut()).await {
        return Ok(ended?);
    }
    serving.as_mut().graceful_shutdown();
    Ok(serving.await?)
}

/// Tells whether a browser sent the request. Node.js sends `Sec-Fetch-Mode` too, but neither of
/// these headers.
pub(crate) fn is_from_browser(headers: &http::HeaderMap) -> bool {
    headers.contains_key(http::header::ORIGIN) || headers.contains_key("sec-fetch-site")
}

/// Tells whether a host is one that no web page can rebind.
pub(crate) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
