//! An in-memory network underneath TLS. A paused clock would not wait for the kernel's sockets.
//!
//! Delivery takes no time, except to a node whose link is [throttled](throttle).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Once;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, copy, duplex, split};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use twinkeep_net::transport::{Arrival, Listener, Network, Socket, simulate};

/// Bytes that one end can write before the other end reads.
const BUFFER_BYTES: usize = 256 << 10;
const TIMER_STEP: Duration = Duration::from_millis(1);

thread_local! {
    /// The listeners of this thread's test.
    static PORTS: RefCell<BTreeMap<SocketAddr, mpsc::UnboundedSender<DuplexStream>>> =
        const { RefCell::new(BTreeMap::new()) };
    static LINKS: RefCell<BTreeMap<SocketAddr, Link>> = const { RefCell::new(BTreeMap::new()) };
}

/// The link that all connections to a listener share.
struct Link {
    bytes_per_second: u32,
    busy_until: Instant,
    received: u64,
}

/// Limits the rate at which a listener receives.
pub(crate) fn throttle(address: SocketAddr, bytes_per_second: u32) {
    let link = Link { bytes_per_second, busy_until: Instant::now(), received: 0 };
    LINKS.with_borrow_mut(|links| links.insert(address, link));
}

/// Delivers nothing to a throttled listener for a while, and refuses no connection.
pub(crate) fn cut(address: SocketAddr, time: Duration) {
    LINKS.with_borrow_mut(|links| {
        links.get_mut(&address).unwrap().busy_until = Instant::now() + time;
    });
}

/// Returns the bytes that a listener has received since it was throttled.
pub(crate) fn received(address: SocketAddr) -> u64 {
    LINKS.with_borrow(|links| links[&address].received)
}

async fn relay(client: DuplexStream, server: DuplexStream, to: SocketAddr) -> io::Result<()> {
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (split(client), split(server));
    let requests = async {
        let mut packet = vec![0; 32 << 10];
        while let bytes @ 1.. = from_client.read(&mut packet).await? {
            let arrival = LINKS.with_borrow_mut(|links| {
                let link = links.get_mut(&to)?;
                link.received += bytes as u64;
                link.busy_until = link.busy_until.max(Instant::now())
                    + Duration::from_secs(bytes as u64) / link.bytes_per_second;
                Some(link.busy_until)
            });
            // A timer takes at least a millisecond, which would limit a fast link.
            if let Some(arrival) = arrival.filter(|at| *at > Instant::now() + TIMER_STEP) {
                sleep_until(arrival).await;
            }
            to_server.write_all(&packet[..bytes]).await?;
        }
        to_server.shutdown().await
    };
    let responses = async {
        copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::try_join!(requests, responses).map(drop)
}

/// Replaces the kernel's network for the whole process.
pub(crate) fn install() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| simulate(&InMemory));
}

struct InMemory;

impl Network for InMemory {
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        Box::pin(async move {
            let (client, server) = duplex(BUFFER_BYTES);
            let port = PORTS.with_borrow(|ports| ports.get(&address).cloned());
            let queued = port.and_then(|port| port.send(server).ok());
            queued.ok_or(io::ErrorKind::ConnectionRefused)?;
            Ok(Box::new(client) as Box<dyn Socket>)
        })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let (sender, backlog) = mpsc::unbounded_channel();
            let previous = PORTS.with_borrow_mut(|ports| ports.insert(address, sender));
            assert!(previous.is_none_or(|port| port.is_closed()), "{address} is in use");
            let port = Port { address, backlog: Mutex::new(backlog), relays: Default::default() };
            Ok(Box::new(port) as Box<dyn Listener>)
        })
    }
}

/// A listener. Dropping it also closes the connections that it accepted, as a process's exit would.
struct Port {
    address: SocketAddr,
    backlog: Mutex<mpsc::UnboundedReceiver<DuplexStream>>,
    relays: parking_lot::Mutex<JoinSet<io::Result<()>>>,
}

impl Listener for Port {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Arrival, SocketAddr)>> {
        Box::pin(async {
            let client = self.backlog.lock().await.recv().await.unwrap();
            let (relayed, server) = duplex(BUFFER_BYTES);
            self.relays.lock().spawn(relay(client, relayed, self.address));
            let arrival: Arrival = Box::new(|| Ok(Box::new(server)));
            Ok((arrival, SocketAddr::from((Ipv4Addr::LOCALHOST, 0))))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}
