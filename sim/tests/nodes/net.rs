//! turmoil's TCP underneath TLS, and the faults of a link between two machines.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::future::BoxFuture;
use turmoil::Sim;
use turmoil::net::{TcpListener, TcpStream};
use twinkeep_net::transport::{Arrival, Listener, Network, Socket};

/// Longest latency of a segment on a healthy link.
pub(crate) const LATENCY_MAX: Duration = Duration::from_millis(5);

/// The network of the machine that is currently running.
pub(crate) struct Turmoil;

impl Network for Turmoil {
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        Box::pin(async move { Ok(Box::new(TcpStream::connect(address).await?) as Box<dyn Socket>) })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            // A machine has one address, and turmoil does not let it be named.
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await?;
            Ok(Box::new(Port(listener)) as Box<dyn Listener>)
        })
    }
}

struct Port(TcpListener);

impl Listener for Port {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Arrival, SocketAddr)>> {
        Box::pin(async {
            let (tcp, remote) = self.0.accept().await?;
            let arrival: Arrival = Box::new(|| Ok(Box::new(tcp)));
            Ok((arrival, remote))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// The state of the link between two machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    /// Segments are held in both directions and delivered afterwards, as TCP would retransmit them.
    pub(crate) is_silent: bool,
    /// Whether segments from the first and from the second machine are dropped. turmoil does not
    /// retransmit, so such a connection stays silent permanently, as behind a firewall that has
    /// lost its state.
    pub(crate) loses: [bool; 2],
    pub(crate) latency_max: Duration,
}

impl Link {
    pub(crate) const HEALTHY: Self =
        Self { is_silent: false, loses: [false; 2], latency_max: LATENCY_MAX };

    /// Applies this state to a link. Every segment takes `distance` longer.
    pub(crate) fn set(
        self,
        sim: &Sim<'_>,
        (first, second): (Ipv4Addr, Ipv4Addr),
        distance: Duration,
    ) {
        sim.set_link_latency(first, second, distance);
        sim.set_link_max_message_latency(first, second, distance + self.latency_max);
        if self.is_silent {
            return sim.hold(first, second);
        }
        sim.release(first, second);
        if self.loses[0] {
            sim.partition_oneway(first, second);
        }
        if self.loses[1] {
            sim.partition_oneway(second, first);
        }
    }
}
