//! An in-memory network underneath TLS. A paused clock would not wait for the kernel's sockets.
//!
//! Delivery takes no time. A snapshot is read by a blocking task, which stops the clock until the
//! receiver has taken the chunks, so a delay on a timer would deadlock.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Once;

use futures::future::BoxFuture;
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use twinkeep_net::transport::{Arrival, Listener, Network, Socket, simulate};

/// Bytes that one end can write before the other end reads.
const BUFFER_BYTES: usize = 256 << 10;

thread_local! {
    /// The listeners of this thread's test.
    static PORTS: RefCell<BTreeMap<SocketAddr, mpsc::UnboundedSender<DuplexStream>>> =
        const { RefCell::new(BTreeMap::new()) };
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
    relays: parking_lot::Mutex<JoinSet<io::Result<(u64, u64)>>>,
}

impl Listener for Port {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Arrival, SocketAddr)>> {
        Box::pin(async {
            let mut client = self.backlog.lock().await.recv().await.unwrap();
            let (mut relay, server) = duplex(BUFFER_BYTES);
            let relaying = async move { copy_bidirectional(&mut client, &mut relay).await };
            self.relays.lock().spawn(relaying);
            let arrival: Arrival = Box::new(|| Ok(Box::new(server)));
            Ok((arrival, SocketAddr::from((Ipv4Addr::LOCALHOST, 0))))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}
