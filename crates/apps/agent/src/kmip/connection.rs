//! Accepts connections, and reads their requests one at a time.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::Context as _;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Join, Take};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use twinkeep_kmip::message::{Request, Version, request_bytes};
use twinkeep_kmip::ttlv::{Encoded, HEADER_BYTES, Item};
use zeroize::Zeroizing;

use super::Kmip;
use super::caller::{CONNECTIONS_MAX, Caller};
use super::pin::Fingerprint;
use crate::listener::ACCEPT_PAUSE;

/// A new connection displaces the oldest handshake, so that silent peers cannot lock clients out.
const HANDSHAKES_MAX: usize = 256;
/// What a peer may send before it is authenticated.
const HANDSHAKE_BYTES_MAX: u64 = 32 << 10;
/// For a handshake, for the rest of a request after its first byte, and for sending a response.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle connections stay open, because some clients do not reconnect. TCP finds the dead ones.
const KEEPALIVE: Duration = Duration::from_secs(60);

type Stream = TlsStream<Join<Take<OwnedReadHalf>, OwnedWriteHalf>>;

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
        let closing = || async {
            tokio::select! {
                () = pin.removed.cancelled() => {}
                () = stop.cancelled() => {}
            }
        };
        // Many clients close without a TLS alert, so an error between requests is a normal end.
        while let Some(Ok(first)) = unless(closing(), stream.read_u8()).await {
            if !Box::pin(exchange(&mut stream, first, caller, &closing)).await? {
                break;
            }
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
        let (reader, writer) = stream.into_split();
        let limited = tokio::io::join(reader.take(HANDSHAKE_BYTES_MAX), writer);
        match self.acceptor.accept(limited).into_fallible().await {
            Ok(mut stream) => {
                stream.get_mut().0.reader_mut().set_limit(u64::MAX);
                Ok(Some(stream))
            }
            Err((_, stream)) if stream.reader().limit() == 0 => Err(std::io::Error::other(
                format!("the handshake is over {HANDSHAKE_BYTES_MAX} bytes"),
            )),
            Err((error, _)) => Err(error),
        }
    }
}

async fn unless<T>(closing: impl Future<Output = ()>, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = closing => None,
        done = work => Some(done),
    }
}

/// Responds to one request. Returns `false` if the connection must close before the request starts.
/// Time spent waiting for memory does not count against the client's deadlines.
async fn exchange<F: Future<Output = ()>>(
    stream: &mut Stream,
    first: u8,
    caller: &Caller,
    closing: &impl Fn() -> F,
) -> anyhow::Result<bool> {
    let mut header = [first; HEADER_BYTES];
    receive(stream, &mut header[1..]).await?;
    let size = match request_bytes(header) {
        Ok(size) => size,
        // The start of the next request is unknown, so the connection ends.
        Err(error) => {
            send(stream, &caller.reject(None, &error)).await?;
            // Closing with unread input would reset the connection before the client reads the
            // reason.
            let drain = async {
                stream.shutdown().await?;
                tokio::io::copy(stream, &mut tokio::io::sink()).await
            };
            drop(timeout(TRANSFER_TIMEOUT, drain).await);
            return Err(error.into());
        }
    };
    let (response, _reserved) = {
        let Some(_room) = unless(closing(), caller.budget.for_request(size)).await else {
            return Ok(false);
        };
        let mut bytes = Zeroizing::new(vec![0; size]);
        bytes[..HEADER_BYTES].copy_from_slice(&header);
        receive(stream, &mut bytes[HEADER_BYTES..]).await?;
        let message = Item::decode(&bytes);
        match message.as_ref().map_err(Clone::clone).and_then(Request::parse) {
            Ok(request) => {
                let Some(mut work) = unless(closing(), caller.budget.for_work(&request)).await
                else {
                    return Ok(false);
                };
                let response = caller.run_batch(&request).await;
                work.keep(response.size());
                (response, Some(work))
            }
            Err(error) => {
                let version = message.as_ref().ok().and_then(|message| Version::of(message).ok());
                (caller.reject(version, &error), None)
            }
        }
    };
    send(stream, &response).await.map(|()| true)
}

async fn receive(stream: &mut Stream, out: &mut [u8]) -> anyhow::Result<()> {
    timeout(TRANSFER_TIMEOUT, stream.read_exact(out)).await.context("incomplete request")??;
    Ok(())
}

/// Writes the chunks together, because some clients expect a small response in one TLS record.
async fn send(stream: &mut Stream, response: &Encoded) -> anyhow::Result<()> {
    let mut chunks: Vec<_> = response.chunks().map(IoSlice::new).collect();
    let sending = async {
        let mut rest = chunks.as_mut_slice();
        while !rest.is_empty() {
            match stream.write_vectored(rest).await? {
                0 => return Err(std::io::ErrorKind::WriteZero.into()),
                written => IoSlice::advance_slices(&mut rest, written),
            }
        }
        stream.flush().await
    };
    Ok(timeout(TRANSFER_TIMEOUT, sending).await.context("the client does not read")??)
}
