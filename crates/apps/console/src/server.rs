//! Accepts connections, with limits on their number and on idle time.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use rustls::server::ResolvesServerCert;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use twinkeep_net::transport::Socket;

use crate::i18n::Language;
use crate::{Console, guard};

const CONNECTIONS_MAX: usize = 512;
const CONNECTIONS_OF_ADDRESS_MAX: usize = 64;
const HEADER_BYTES_MAX: usize = 32 << 10;
/// For the handshake, for a request's headers, and between requests.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// After this a connection takes no more requests. After twice this it is closed, even if its peer
/// reads nothing.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);

/// Returns the TLS configuration of a team console.
///
/// # Errors
/// If the crypto provider lacks TLS 1.3.
pub fn tls(certificate: Arc<dyn ResolvesServerCert>) -> Result<TlsAcceptor, rustls::Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(certificate);
    Ok(Arc::new(config).into())
}

impl Console {
    /// Serves until the future is dropped.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, tls: Option<TlsAcceptor>) {
        let all = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let mut by_address = HashMap::<IpAddr, Arc<()>>::new();
        let mut sweep = tokio::time::interval(IDLE_MAX);
        while let Ok(permit) = Arc::clone(&all).acquire_owned().await {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = sweep.tick() => {
                    self.sessions.remove_expired();
                    self.sign_ins.retain_recent();
                    by_address.retain(|_, open| Arc::strong_count(open) > 1);
                    continue;
                }
            };
            let Ok((tcp, mut peer)) = accepted else {
                sleep(Duration::from_millis(50)).await;
                continue;
            };
            peer.set_ip(peer.ip().to_canonical());
            let open = by_address.entry(peer.ip()).or_default();
            if Arc::strong_count(open) > CONNECTIONS_OF_ADDRESS_MAX {
                continue;
            }
            let (console, tls, held) = (Arc::clone(&self), tls.clone(), (permit, Arc::clone(open)));
            tokio::spawn(async move {
                if let Err(error) = console.connection(tcp, peer, tls).await {
                    tracing::debug!(%peer, %error, "a connection failed");
                }
                drop(held);
            });
        }
    }

    async fn connection(
        self: Arc<Self>,
        tcp: TcpStream,
        peer: SocketAddr,
        tls: Option<TlsAcceptor>,
    ) -> std::io::Result<()> {
        tcp.set_nodelay(true)?;
        let socket: Box<dyn Socket> = match tls {
            Some(tls) => Box::new(timeout(IDLE_MAX, tls.accept(tcp)).await??),
            None => Box::new(tcp),
        };
        let service = service_fn(move |request: http::Request<_>| {
            let console = Arc::clone(&self);
            async move {
                let language = Language::of(request.headers());
                let response = language.scope(Box::pin(console.dispatch(request, peer))).await;
                Ok::<_, Infallible>(guard::protected(response))
            }
        });
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_MAX)
            .max_buf_size(HEADER_BYTES_MAX);
        let mut serving = std::pin::pin!(builder.serve_connection(TokioIo::new(socket), service));
        let ended = match timeout(CONNECTION_AGE_MAX, serving.as_mut()).await {
            Ok(ended) => ended,
            Err(_) => {
                serving.as_mut().graceful_shutdown();
                timeout(CONNECTION_AGE_MAX, serving).await?
            }
        };
        ended.map_err(std::io::Error::other)
    }
}
