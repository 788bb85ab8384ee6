//! Accepts connections, and reads their requests one at a time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::Context as _;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use twinkeep_kmip::message::request_bytes;
use twinkeep_kmip::ttlv::{HEADER_BYTES, Item};
use zeroize::Zeroizing;

use super::Kmip;
use super::caller::{CONNECTIONS_MAX, Caller};
use super::pin::Fingerprint;
use crate::listener::ACCEPT_PAUSE;

/// A new connection displaces the oldest handshake, so that silent peers cannot lock clients out.
const HANDSHAKES_MAX: usize = 256;
/// For a handshake, for the rest of a request after its first byte, and for sending a response.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle connections stay open, because some clients do not reconnect. TCP finds the dead ones.
const KEEPALIVE: Duration = Duration::from_secs(60);

type Stream = TlsStream<TcpStream>;

impl Kmip {
    /// Serves until `stop`, then finishes the requests in progress.
    pub(super) async fn serve(self: &Arc<Self>, stop: &CancellationToken) {
        let (tasks, mut handshakes) = (TaskTracker::new(), VecDeque::<CancellationToken>::new());
        while let Some(accepted) = stop.run_until_cancelled(self.listener.accept()).await {
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a KMIP connection");
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            handshakes.retain(|handshake| !handshake.is_cancelled());
            if handshakes.len() >= HANDSHAKES_MAX {
                handshakes[0].cancel();
            }
            let (kmip, handshake, stop) = (Arc::clone(self), stop.child_token(), stop.clone());
            handshakes.push_back(handshake.clone());
            tasks.spawn(async move {
                if let Err(error) = Box::pin(kmip.connection(stream, handshake, &stop)).await {
                    kmip.failed_connections.fetch_add(1, Relaxed);
                    if kmip.warnings.allows() {
                        tracing::warn!(
                            %peer,
                            error = format!("{error:#}"),
                            "a KMIP connection failed"
                        );
                    }
                }
            });
        }
        tasks.close();
        tasks.wait().await;
    }

    async fn connection(
        &self,
        stream: TcpStream,
        handshake: CancellationToken,
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        let accepted =
            handshake.run_until_cancelled(timeout(TRANSFER_TIMEOUT, self.handshake(stream))).await;
        handshake.cancel();
        let accepted = accepted.context("too many handshakes, or the agent is stopping")?;
        let Some(mut stream) = accepted.context("no TLS handshake")?? else { return Ok(()) };
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let fingerprint = Fingerprint::of(chain.first().context("no client certificate")?);
        let found = self.callers.iter().find_map(|one| Some((one, one.pin(&fingerprint)?)));
        let (caller, pin) = found.context("unknown client certificate")?;
        let _permit = caller.connections.try_acquire().with_context(|| {
            format!("client {} already has {CONNECTIONS_MAX} connections", caller.name)
        })?;
        // Many clients close without a TLS alert, so an error between requests is a normal end.
        loop {
            let first = tokio::select! {
                biased;
                () = pin.removed.cancelled() => break,
                () = stop.cancelled() => break,
                first = stream.read_u8() => first,
            };
            let Ok(first) = first else { break };
            exchange(&mut stream, first, caller).await?;
        }
        drop(timeout(TRANSFER_TIMEOUT, stream.shutdown()).await);
        Ok(())
    }

    /// Returns `None` for a peer that closes at once, such as a load balancer's health check.
    async fn handshake(&self, stream: TcpStream) -> std::io::Result<Option<Stream>> {
        if stream.peek(&mut [0]).await.unwrap_or(0) == 0 {
            return Ok(None);
        }
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
        self.acceptor.accept(stream).await.map(Some)
    }
}

async fn exchange(stream: &mut Stream, first: u8, caller: &Caller) -> anyhow::Result<()> {
    match timeout(TRANSFER_TIMEOUT, receive(stream, first))
        .await
        .context("incomplete request")??
    {
        Ok(request) => send(stream, caller.respond(&request).await).await,
        // The start of the next request is unknown, so the connection ends.
        Err(error) => {
            send(stream, caller.reject(None, &error)).await?;
            // Closing with unread input would reset the connection before the client reads the
            // reason.
            let drain = async {
                stream.shutdown().await?;
                tokio::io::copy(stream, &mut tokio::io::sink()).await
            };
            drop(timeout(TRANSFER_TIMEOUT, drain).await);
            Err(error.into())
        }
    }
}

async fn receive(
    stream: &mut Stream,
    first: u8,
) -> std::io::Result<twinkeep_kmip::Result<Zeroizing<Vec<u8>>>> {
    let mut header = [first; HEADER_BYTES];
    stream.read_exact(&mut header[1..]).await?;
    let mut request = request_bytes(header).map(|size| Zeroizing::new(vec![0; size]));
    if let Ok(request) = &mut request {
        request[..HEADER_BYTES].copy_from_slice(&header);
        stream.read_exact(&mut request[HEADER_BYTES..]).await?;
    }
    Ok(request)
}

async fn send(stream: &mut Stream, response: Item) -> anyhow::Result<()> {
    let sending = async {
        stream.write_all(&response.encode()).await?;
        stream.flush().await
    };
    Ok(timeout(TRANSFER_TIMEOUT, sending).await.context("the client does not read")??)
}
