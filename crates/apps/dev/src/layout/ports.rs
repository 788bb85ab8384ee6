//! Finds and reserves free ports for a new cluster.

use std::net::{SocketAddr, TcpListener};

use anyhow::bail;

/// The ports that a cluster takes when they are free on all its addresses.
pub(super) const PORTS: [u16; 5] = [7100, 7101, 7102, 7103, 7104];
/// How often other ports are tried.
const PORT_TRIES: usize = 100;
/// The address on which a new cluster reserves its ports until its nodes listen. No node uses it.
const RESERVATION_ADDRESS: [u8; 4] = [127, 0, 4, 1];

/// Ports that no other cluster is given as long as this is kept.
#[derive(Debug, Default)]
pub(crate) struct ReservedPorts(
    #[expect(dead_code, reason = "they are held by being open")] Vec<TcpListener>,
);

/// Finds five ports that are free on every address of the three ranges that nodes will use.
pub(super) fn free_ports() -> anyhow::Result<([u16; 5], ReservedPorts)> {
    if let Some(held) = hold(PORTS) {
        return Ok((PORTS, held));
    }
    for _ in 0..PORT_TRIES {
        let port = TcpListener::bind("127.0.1.1:0")?.local_addr()?.port();
        let Some(last) = port.checked_add(4) else { continue };
        let ports = [port, port + 1, port + 2, port + 3, last];
        if let Some(held) = hold(ports) {
            return Ok((ports, held));
        }
    }
    bail!(
        "no five consecutive ports are free on 127.0.1.1 to 127.0.4.1; stop the processes that \
         listen there"
    )
}

/// Holds five ports, if they are free.
///
/// Nodes start listening one by one, seconds after their ports were chosen. The ports are reserved
/// before the node addresses are probed, because a probe binds an address briefly and could make
/// another new cluster's node fail to bind.
fn hold(ports: [u16; 5]) -> Option<ReservedPorts> {
    let bind = |ip: [u8; 4], port| TcpListener::bind(SocketAddr::from((ip, port))).ok();
    let held =
        ports.into_iter().map(|port| bind(RESERVATION_ADDRESS, port)).collect::<Option<_>>()?;
    let free = |port| {
        let mut nets = 1..=3;
        nets.all(|net| (1..=4).all(|host| bind([127, 0, net, host], port).is_some()))
    };
    let is_udp_free =
        std::net::UdpSocket::bind(SocketAddr::from((RESERVATION_ADDRESS, ports[4]))).is_ok();
    (is_udp_free && ports.into_iter().all(free)).then_some(ReservedPorts(held))
}
