//! The server side: TLS connections for hyper. [`crate::acceptor`] accepts them.
//!
//! A client that stalls, sends rubbish or opens connections without end costs bounded time and
//! memory, and nothing that goes wrong with one connection ends the loop (RUSTSEC-2024-0376 was
//! a server that stopped accepting after a failed handshake).

use std::fmt;
use std::future::Future as _;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Context;
use std::time::Duration;

use rustls::CommonState;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Sleep, sleep};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;
use twinkeep_core::id::InstanceId;
use twinkeep_core::instance::endpoint::instance_of;
use twinkeep_pki::certificate::{Facts, InvalidCertificate};
use twinkeep_pki::identity::Identity;

use crate::acceptor::ConnectionSlot;
use crate::coalesce::Coalesced;
use crate::read_ahead::ReadAhead;
use crate::spare::SpareSlot;
use crate::transport::{Arrival, Socket};

/// Label of the exported keying material that binds a join to its connection (RFC 8446, 7.5).
pub const EXPORTER_LABEL: &[u8] = b"EXPORTER-twinkeep-join-v1";

/// What a listener spends on connections.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Longest time from accepting to the end of the handshake. Default 10 s.
    pub handshake: Duration,
    /// Most handshakes at one time. Default 256.
    pub handshakes_max: usize,
    /// Most open connections, handshakes included. Default 4096.
    pub connections_max: usize,
    /// Most connections beyond these two limits, each in a [`SpareSlot`]. Default 0: they wait in
    /// the backlog.
    pub spare_max: usize,
    /// How long a connection without a certificate may stay: strangers must not use up the
    /// connections. Long enough to be told what is missing, or for a load balancer's probe. Default
    /// 60 s.
    pub without_certificate: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            handshake: Duration::from_secs(10),
            handshakes_max: 256,
            connections_max: 4096,
            spare_max: 0,
            without_certificate: Duration::from_secs(60),
        }
    }
}

/// What is known of a connection. Cheap to clone.
#[derive(Clone)]
pub struct ConnectInfo(Arc<Connection>);

struct Connection {
    remote: SocketAddr,
    peer: Option<Facts>,
    exporter: [u8; 32],
    instance: Option<InstanceId>,
    /// Seconds that the connection may stay without a certificate when its time limit next ends.
    extension_s: AtomicU64,
    is_authenticated: AtomicBool,
    spare: Option<Arc<SpareSlot>>,
}

impl ConnectInfo {
    /// Describes a finished handshake.
    pub(crate) fn of(
        remote: SocketAddr,
        tls: &CommonState,
        exporter: [u8; 32],
        server_name: Option<&str>,
        spare: Option<Arc<SpareSlot>>,
    ) -> Result<Self, InvalidCertificate> {
        let certificate = tls.peer_certificates().and_then(<[_]>::first);
        let peer = certificate.map(Facts::of).transpose()?;
        Ok(Self(Arc::new(Connection {
            remote,
            peer,
            exporter,
            instance: server_name.and_then(instance_of),
            extension_s: AtomicU64::new(0),
            is_authenticated: AtomicBool::new(false),
            spare,
        })))
    }

    #[cfg(test)]
    pub(crate) fn unauthenticated() -> Self {
        Self(Arc::new(Connection {
            remote: ([127, 0, 0, 1], 1).into(),
            peer: None,
            exporter: [0; 32],
            instance: None,
            extension_s: AtomicU64::new(0),
            is_authenticated: AtomicBool::new(false),
            spare: None,
        }))
    }

    /// Returns the address at the other end.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        self.0.remote
    }

    /// Returns what the certificate at the other end says; `None` when none was shown.
    ///
    /// The certificate was verified in the handshake. Expiry and trust have to be checked again as
    /// the connection grows old: see [`Facts::valid_at`].
    #[must_use]
    pub fn peer(&self) -> Option<&Facts> {
        self.0.peer.as_ref()
    }

    /// Returns the instance whose name the client asked for (SNI).
    #[must_use]
    pub fn instance(&self) -> Option<InstanceId> {
        self.0.instance
    }

    /// Lets a connection without a certificate stay for at least this long, because a caller has
    /// authenticated on it.
    pub fn keep_for(&self, time: Duration) {
        self.0.extension_s.fetch_max(time.as_secs(), Ordering::Relaxed);
        self.set_authenticated();
    }

    /// Records that a valid credential was presented. The connection is then read at full speed.
    #[inline]
    pub fn set_authenticated(&self) {
        self.0.is_authenticated.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn is_authenticated(&self) -> bool {
        self.0.is_authenticated.load(Ordering::Relaxed)
    }

    /// Returns the slot of a connection that was opened over the port's limit.
    #[must_use]
    pub fn spare(&self) -> Option<&Arc<SpareSlot>> {
        self.0.spare.as_ref()
    }

    /// Returns who is at the other end.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        self.peer().map(|facts| &facts.identity)
    }

    /// Returns keying material that both ends of this connection know and nobody else.
    #[must_use]
    pub fn exporter(&self) -> &[u8; 32] {
        &self.0.exporter
    }
}

impl fmt::Debug for ConnectInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectInfo")
            .field("remote", &self.0.remote)
            .field("peer", &self.0.peer)
            .finish_non_exhaustive()
    }
}

/// Does the handshake of a connection, on the runtime that this is called in.
pub(crate) async fn accept_tls(
    acceptor: &TlsAcceptor,
    arrival: Arrival,
    remote: SocketAddr,
    is_proxy: bool,
    place: ConnectionSlot,
) -> io::Result<TlsConnection> {
    let tcp = match &place.spare {
        Some(slot) => slot.guard(arrival()?),
        None => arrival()?,
    };
    let (tcp, remote) =
        if is_proxy { crate::proxy::strip(tcp, remote).await? } else { (tcp, remote) };
    let mut stream = acceptor.accept(ReadAhead::new(tcp)).await?;
    let tls = stream.get_ref().1;
    let exporter =
        tls.export_keying_material([0; 32], EXPORTER_LABEL, None).map_err(io::Error::other)?;
    let spare = place.spare.clone().filter(|slot| !slot.try_promote());
    let info = ConnectInfo::of(remote, tls, exporter, tls.server_name(), spare)
        .map_err(io::Error::other)?;
    if info.peer().is_none() {
        stream.get_mut().0.pause_until_authenticated(info.clone());
    }
    Ok(TlsConnection { stream: Coalesced::new(stream), info, end: None, _place: place })
}

/// A connection whose handshake is done.
#[derive(Debug)]
pub struct TlsConnection {
    stream: Coalesced<TlsStream<ReadAhead<Box<dyn Socket>>>>,
    info: ConnectInfo,
    /// When the connection has to end, if it has to.
    end: Option<Pin<Box<Sleep>>>,
    _place: ConnectionSlot,
}

impl TlsConnection {
    pub(crate) fn limit_strangers(&mut self, limit: Duration) {
        if self.info.peer().is_none() {
            self.end = Some(Box::pin(sleep(limit)));
        }
    }

    /// Fails once the time is over. An HTTP/2 connection is read all the time, so this wakes it;
    /// one whose other end takes nothing waits to write.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while self.end.as_mut().is_some_and(|end| end.as_mut().poll(cx).is_ready()) {
            if let seconds @ 1.. = self.info.0.extension_s.swap(0, Ordering::Relaxed) {
                self.end = Some(Box::pin(sleep(Duration::from_secs(seconds))));
                continue;
            }
            let why = "a connection without a certificate reached its time limit";
            return Err(io::Error::new(io::ErrorKind::TimedOut, why));
        }
        Ok(())
    }
}

impl Connected for TlsConnection {
    type ConnectInfo = ConnectInfo;

    fn connect_info(&self) -> ConnectInfo {
        self.info.clone()
    }
}

impl AsyncRead for TlsConnection {
    forward!(poll_read => stream, after poll_end);
}

impl AsyncWrite for TlsConnection {
    forward!(poll_write, poll_write_vectored, poll_flush => stream, after poll_end);
    forward!(is_write_vectored, poll_shutdown => stream);
}
