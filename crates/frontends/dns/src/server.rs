//! The UDP and TCP listeners. Clients are not authenticated, so every resource that they can use is
//! bounded.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::zone::{Transport, Zone};

/// The limit of open TCP connections; further ones wait in the backlog.
pub const TCP_CONNECTIONS_MAX: usize = 32;
/// The maximum lifetime of a TCP connection.
const TCP_TIME_MAX: Duration = Duration::from_secs(5);
/// The maximum size of a query.
const QUERY_BYTES_MAX: usize = 1232;
/// Pause after a socket error, which may persist.
const PAUSE: Duration = Duration::from_millis(100);

/// A UDP and a TCP socket on one address.
#[derive(Debug)]
pub struct Listeners {
    udp: UdpSocket,
    tcp: TcpListener,
}

impl Listeners {
    /// Binds both sockets.
    ///
    /// # Errors
    /// When `bind(2)` fails.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        Ok(Self { udp: UdpSocket::bind(address).await?, tcp: TcpListener::bind(address).await? })
    }

    /// Serves until `stop`.
    pub async fn serve(self: Arc<Self>, zone: Arc<Zone>, stop: CancellationToken) {
        stop.run_until_cancelled(async {
            tokio::join!(self.serve_udp(&zone), self.serve_tcp(&zone))
        })
        .await;
    }

    async fn serve_udp(&self, zone: &Zone) {
        let mut buffer = [0; QUERY_BYTES_MAX];
        loop {
            let Ok((len, client_ip)) = self.udp.recv_from(&mut buffer).await else {
                sleep(PAUSE).await;
                continue;
            };
            if let Some(response) = zone.respond(&buffer[..len], client_ip.ip(), Transport::Udp)
                && let Err(error) = self.udp.send_to(&response, client_ip).await
            {
                tracing::debug!(%client_ip, %error, "a DNS response was not sent");
            }
            // A flood of queries must not starve other tasks.
            tokio::task::yield_now().await;
        }
    }

    async fn serve_tcp(&self, zone: &Arc<Zone>) {
        let permits = Arc::new(Semaphore::new(TCP_CONNECTIONS_MAX));
        while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
            let Ok((stream, client_ip)) = self.tcp.accept().await else {
                sleep(PAUSE).await;
                continue;
            };
            let zone = Arc::clone(zone);
            tokio::spawn(async move {
                drop(timeout(TCP_TIME_MAX, serve_connection(stream, client_ip.ip(), &zone)).await);
                drop(permit);
            });
        }
    }
}

async fn serve_connection(mut stream: TcpStream, client_ip: IpAddr, zone: &Zone) -> io::Result<()> {
    let mut buffer = [0; QUERY_BYTES_MAX];
    loop {
        let query =
            buffer.get_mut(..stream.read_u16().await?.into()).ok_or(io::ErrorKind::InvalidData)?;
        stream.read_exact(query).await?;
        let response =
            zone.respond(query, client_ip, Transport::Tcp).ok_or(io::ErrorKind::InvalidData)?;
        stream.write_all(&[&(response.len() as u16).to_be_bytes(), &response[..]].concat()).await?;
    }
}
