//! PROXY protocol version 2: a trusted proxy names the client before the TLS handshake.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use futures::future::BoxFuture;
use ipnet::IpNet;
use ppp::v2::{Addresses, Builder, Command, Header, PROTOCOL_PREFIX, Protocol, Version};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

use crate::transport::{Arrival, Listener, Socket};

const FIXED_BYTES: usize = 16;
/// Room for the addresses and for the extensions that load balancers add.
const HEADER_BYTES_MAX: usize = 2048;

/// A listener whose connections from `proxies` may start with a header. From anywhere else, a
/// header fails the handshake.
#[derive(Debug)]
pub struct BehindProxies<L> {
    /// The listener.
    pub listener: L,
    /// The addresses of the trusted proxies.
    pub proxies: Vec<IpNet>,
}

impl<L: Listener> Listener for BehindProxies<L> {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Arrival, SocketAddr)>> {
        self.listener.accept()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn is_proxy(&self, peer: IpAddr) -> bool {
        self.proxies.iter().any(|range| range.contains(&peer.to_canonical()))
    }
}

/// Returns the header that names a client.
pub(crate) fn header(client: SocketAddr) -> io::Result<Vec<u8>> {
    // Both addresses must be of one family, and nodes ignore the destination.
    let destination: IpAddr =
        if client.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let addresses = (client, SocketAddr::new(destination, 0));
    Builder::with_addresses(Version::Two | Command::Proxy, Protocol::Stream, addresses).build()
}

/// Consumes the header if there is one. Returns the rest of the connection and the client's
/// address.
pub(crate) async fn strip(
    tcp: Box<dyn Socket>,
    peer: SocketAddr,
) -> io::Result<(Box<dyn Socket>, SocketAddr)> {
    let mut tcp = Box::new(BufReader::with_capacity(FIXED_BYTES, tcp));
    // No TLS record starts with this byte.
    if tcp.fill_buf().await?.first() != PROTOCOL_PREFIX.first() {
        return Ok((tcp, peer));
    }
    let mut bytes = vec![0; FIXED_BYTES];
    tcp.read_exact(&mut bytes).await?;
    let length = FIXED_BYTES + usize::from(u16::from_be_bytes([bytes[14], bytes[15]]));
    if length > HEADER_BYTES_MAX {
        return Err(io::Error::other("the PROXY header is longer than 2048 bytes"));
    }
    bytes.resize(length, 0);
    tcp.read_exact(&mut bytes[FIXED_BYTES..]).await?;
    let header = Header::try_from(&bytes[..]).map_err(io::Error::other)?;
    let client = match (header.command, header.addresses) {
        (Command::Local, _) => peer,
        (_, Addresses::IPv4(v4)) => (v4.source_address, v4.source_port).into(),
        (_, Addresses::IPv6(v6)) => (v6.source_address.to_canonical(), v6.source_port).into(),
        _ => return Err(io::Error::other("the PROXY header has no IP address")),
    };
    Ok((tcp, client))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: &str = "10.0.0.1:1";

    async fn stripped(bytes: &[u8]) -> io::Result<(String, Vec<u8>)> {
        let tcp = Box::new(io::Cursor::new(bytes.to_vec()));
        let (mut tcp, client) = strip(tcp, PEER.parse().unwrap()).await?;
        let mut rest = Vec::new();
        tcp.read_to_end(&mut rest).await?;
        Ok((client.to_string(), rest))
    }

    #[tokio::test]
    async fn header_names_the_client_and_leaves_the_handshake_whole() {
        let hello = b"\x16\x03\x01 and more than sixteen bytes".to_vec();
        assert_eq!(stripped(&hello).await.unwrap(), (PEER.to_owned(), hello.clone()));
        for client in ["192.0.2.7:4711", "[2001:db8::7]:4711"] {
            let header = header(client.parse().unwrap()).unwrap();
            let mut sent = [&header[..], &hello].concat();
            assert_eq!(stripped(&sent).await.unwrap(), (client.to_owned(), hello.clone()));
            for cut in 1..header.len() {
                assert!(stripped(&header[..cut]).await.is_err(), "{cut}");
            }
            sent[12] = Version::Two | Command::Local;
            assert_eq!(stripped(&sent).await.unwrap().0, PEER);
            sent[14] = 0xff;
            assert!(stripped(&sent).await.unwrap_err().to_string().contains("longer"));
        }
    }
}
