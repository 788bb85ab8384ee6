//! The transport below TLS: the kernel's TCP, or a simulated network.
//!
//! The transport is not trusted: every connection has a handshake with certificates.

use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

static NETWORK: OnceLock<&'static dyn Network> = OnceLock::new();

/// Where a process connects and listens.
pub trait Network: Sync {
    /// Connects to an address. Callers bound the wait.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Socket>>>;

    /// As [`Self::connect`], with at most `bytes` of data in each segment, in both directions. A
    /// network without segments ignores that.
    fn connect_clamped(
        &self,
        address: SocketAddr,
        _bytes: u16,
    ) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        self.connect(address)
    }

    /// Listens on an address of this machine.
    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;
}

/// A connection that sends what is written at once.
pub trait Socket: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> Socket for S {}

/// A port that is listened on.
pub trait Listener: Send + Sync + 'static {
    /// Waits for the next connection, and tells where it comes from.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Arrival, SocketAddr)>>;

    /// Returns where it listens.
    ///
    /// # Errors
    /// Those of `getsockname(2)`.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Tells whether a peer may name the client in a PROXY header.
    fn is_proxy(&self, _peer: IpAddr) -> bool {
        false
    }
}

/// A connection that belongs to no runtime yet. It is called on the one that serves it.
pub type Arrival = Box<dyn FnOnce() -> io::Result<Box<dyn Socket>> + Send>;

/// Returns the network of this process.
#[must_use]
pub fn network() -> &'static dyn Network {
    *NETWORK.get_or_init(|| &KernelNetwork)
}

/// Puts a network in place of the kernel's, for the whole process: nodes and clients of a
/// simulation need no other change.
///
/// # Panics
/// When the process has a network already, as it has after its first connection.
pub fn simulate(network: &'static dyn Network) {
    assert!(NETWORK.set(network).is_ok(), "a process has one network");
}

struct KernelNetwork;

impl Network for KernelNetwork {
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        async move { without_delay(TcpStream::connect(address).await?) }.boxed()
    }

    fn connect_clamped(
        &self,
        address: SocketAddr,
        bytes: u16,
    ) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        Box::pin(async move {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            // Before the handshake, which announces the size to the server. A kernel that refuses
            // the option can still connect.
            if let Err(error) = SockRef::from(&socket).set_tcp_mss(bytes.into()) {
                tracing::debug!(%error, "the TCP segment size cannot be set");
            }
            without_delay(socket.connect(address).await?)
        })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        async move { Ok(Box::new(TcpListener::bind(address).await?) as Box<dyn Listener>) }.boxed()
    }
}

impl Listener for TcpListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Arrival, SocketAddr)>> {
        Box::pin(async {
            let (tcp, remote) = Self::accept(self).await?;
            let tcp = tcp.into_std();
            let arrival: Arrival = Box::new(move || without_delay(TcpStream::from_std(tcp?)?));
            Ok((arrival, remote))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Self::local_addr(self)
    }
}

impl Listener for Box<dyn Listener> {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Arrival, SocketAddr)>> {
        (**self).accept()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        (**self).local_addr()
    }

    fn is_proxy(&self, peer: IpAddr) -> bool {
        (**self).is_proxy(peer)
    }
}

fn without_delay(tcp: TcpStream) -> io::Result<Box<dyn Socket>> {
    tcp.set_nodelay(true)?;
    Ok(Box::new(tcp))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clamped_connection_also_limits_the_segments_of_the_server() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let _client = KernelNetwork.connect_clamped(address, 1_200).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        assert!(SockRef::from(&server).tcp_mss().unwrap() <= 1_200);
    }
}
