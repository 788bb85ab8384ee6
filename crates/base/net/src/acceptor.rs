//! Accepts connections and hands them to the threads that serve them.
//!
//! One task accepts connections and gives each to the least loaded lane that has room. A lane
//! belongs to one thread with its own runtime. The handshake runs there and the connection stays
//! there, so a call never crosses threads, and a stuck thread blocks only its own lane. The limits
//! on handshakes and connections apply across all lanes.

use std::convert::Infallible;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::select_ok;
use rustls::ServerConfig;
use tokio::sync::mpsc::Permit;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_stream::Stream;
use tracing::{Instrument, debug, info_span, warn};

use crate::server::{Limits, TlsConnection, accept_tls};
use crate::spare::{SparePool, SpareSlot};
use crate::transport::{Arrival, Listener};

/// Pause after an accept that failed for want of file descriptors or memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Connections that wait between accepting and a lane, and between a lane and its server.
const READY_MAX: usize = 64;

/// The TLS configuration of a listener. It can be replaced while the listener runs.
#[derive(Clone, Debug)]
pub struct ServerTls(Arc<ArcSwap<ServerConfig>>);

impl ServerTls {
    /// Sets the configuration of new connections. Open connections are not affected.
    pub fn replace(&self, config: Arc<ServerConfig>) {
        self.0.store(config);
    }
}

impl From<Arc<ServerConfig>> for ServerTls {
    fn from(config: Arc<ServerConfig>) -> Self {
        Self(Arc::new(ArcSwap::new(config)))
    }
}

/// Accepts connections and does their handshakes side by side, in tasks of their own on this
/// runtime.
#[must_use]
pub fn incoming(listener: impl Listener, config: impl Into<ServerTls>, limits: Limits) -> Incoming {
    let mut lanes = lanes(listener, config, limits, 1);
    lanes.remove(0).incoming()
}

/// Accepts connections on this runtime, for `count` threads, at least one.
#[must_use]
pub fn lanes(
    listener: impl Listener,
    config: impl Into<ServerTls>,
    limits: Limits,
    count: usize,
) -> Vec<Lane> {
    let ends: Vec<_> = (0..count.max(1)).map(|_| mpsc::channel(READY_MAX)).collect();
    let open: Vec<_> = ends.iter().map(|_| Arc::new(AtomicUsize::new(0))).collect();
    let senders =
        ends.iter().zip(&open).map(|((sender, _), open)| (sender.clone(), Arc::clone(open)));
    let acceptor = Acceptor {
        handshakes: Arc::new(Semaphore::new(limits.handshakes_max)),
        connections: Arc::new(Semaphore::new(limits.connections_max)),
        spare_max: limits.spare_max,
        lanes: senders.collect(),
    };
    let span = info_span!("accept", local = ?listener.local_addr().ok());
    let accepting = tokio::spawn(acceptor.accept_all(listener).instrument(span.clone()));
    let accepting = Arc::new(AcceptTask(accepting.abort_handle()));
    let tls: ServerTls = config.into();
    let lane = |(_, accepted)| Lane {
        accepted,
        tls: tls.clone(),
        limits,
        span: span.clone(),
        accepting: Arc::clone(&accepting),
    };
    ends.into_iter().map(lane).collect()
}

/// The connections of one thread. When all lanes are gone, nothing is accepted any more.
pub struct Lane {
    accepted: mpsc::Receiver<Accepted>,
    tls: ServerTls,
    limits: Limits,
    span: tracing::Span,
    accepting: Arc<AcceptTask>,
}

/// Finished connections of one lane.
#[derive(Debug)]
pub struct Incoming {
    ready: mpsc::Receiver<TlsConnection>,
    greeting: AbortHandle,
    _accepting: Arc<AcceptTask>,
}

/// Ends the accepting task with the last who has a use for it.
#[derive(Debug)]
struct AcceptTask(AbortHandle);

impl Drop for AcceptTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// What a connection occupies for as long as it lives.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    /// `None` if the connection has a spare slot.
    _connection: Option<OwnedSemaphorePermit>,
    pub(crate) spare: Option<Arc<SpareSlot>>,
    open: Arc<AtomicUsize>,
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A connection without its handshake.
struct Accepted {
    tcp: Arrival,
    remote: SocketAddr,
    is_proxy: bool,
    place: ConnectionSlot,
    handshake: Option<OwnedSemaphorePermit>,
}

impl fmt::Debug for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lane").field("limits", &self.limits).finish_non_exhaustive()
    }
}

impl Lane {
    /// Does the handshakes of this lane's connections, side by side, on the runtime that this is
    /// called in.
    #[must_use]
    pub fn incoming(self) -> Incoming {
        let Self { mut accepted, tls, limits, span, accepting } = self;
        let (sender, ready) = mpsc::channel(READY_MAX);
        let greet_all = async move {
            while let Some(accepted) = accepted.recv().await {
                let acceptor = TlsAcceptor::from(tls.0.load_full());
                let greeting = greet(acceptor, limits, accepted, sender.clone());
                tokio::spawn(greeting.in_current_span());
            }
        };
        let greeting = tokio::spawn(greet_all.instrument(span)).abort_handle();
        Incoming { ready, greeting, _accepting: accepting }
    }
}

impl Stream for Incoming {
    type Item = Result<TlsConnection, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.ready.poll_recv(cx).map(|connection| connection.map(Ok))
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.greeting.abort();
    }
}

struct Acceptor {
    handshakes: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    spare_max: usize,
    lanes: Vec<(mpsc::Sender<Accepted>, Arc<AtomicUsize>)>,
}

impl Acceptor {
    async fn accept_all(self, listener: impl Listener) {
        let mut spares = SparePool::new(self.spare_max, Arc::clone(&self.connections));
        loop {
            match listener.accept().await {
                Ok((tcp, remote)) => {
                    let is_proxy = listener.is_proxy(remote.ip());
                    self.dispatch(tcp, remote, is_proxy, &mut spares).await;
                }
                // The connection broke while it waited in the backlog; that is its own affair.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    warn!(%error, "accept failed");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Waits for a slot, and gives the connection to the lane that has the fewest.
    async fn dispatch(
        &self,
        tcp: Arrival,
        remote: SocketAddr,
        is_proxy: bool,
        spares: &mut SparePool,
    ) {
        let regular = async { (permit(&self.connections).await, permit(&self.handshakes).await) };
        let (connection, handshake, spare) = tokio::select! {
            biased;
            (connection, handshake) = regular => (Some(connection), Some(handshake), None),
            spare = spares.take() => (None, None, Some(spare)),
        };
        // All lanes are gone only when the server stops; the connection ends with it.
        let Some((room, open)) = self.room().await else { return };
        open.fetch_add(1, Ordering::Relaxed);
        let place = ConnectionSlot { _connection: connection, spare, open: Arc::clone(open) };
        room.send(Accepted { tcp, remote, is_proxy, place, handshake });
    }

    /// Returns room in the lane that has the fewest connections, of those that have any; waits only
    /// while none has. `None` if all lanes are gone.
    async fn room(&self) -> Option<(Permit<'_, Accepted>, &Arc<AtomicUsize>)> {
        let free =
            self.lanes.iter().filter_map(|(lane, open)| Some((lane.try_reserve().ok()?, open)));
        if let Some(fewest) = free.min_by_key(|(_, open)| open.load(Ordering::Relaxed)) {
            return Some(fewest);
        }
        let first = self.lanes.iter().map(|(lane, open)| {
            Box::pin(async move { lane.reserve().await.map(|room| (room, open)) })
        });
        select_ok(first).await.ok().map(|(room, _)| room)
    }
}

async fn greet(
    acceptor: TlsAcceptor,
    limits: Limits,
    accepted: Accepted,
    ready: mpsc::Sender<TlsConnection>,
) {
    let Accepted { tcp, remote, is_proxy, place, handshake } = accepted;
    match timeout(limits.handshake, accept_tls(&acceptor, tcp, remote, is_proxy, place)).await {
        // The permit goes back before the wait for the server, so it delays no other handshake.
        Ok(Ok(mut finished)) => {
            finished.limit_strangers(limits.without_certificate);
            drop(handshake);
            // The receiver is gone only when the server stops; the connection ends with it.
            ready.send(finished).await.ok();
        }
        Ok(Err(error)) => debug!(%remote, %error, "handshake failed"),
        Err(_) => debug!(%remote, "handshake took too long"),
    }
}

pub(crate) async fn permit(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_owned().await.expect("the semaphore is never closed")
}
