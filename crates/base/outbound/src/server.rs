//! A host and port, and the TCP connections to it that the allow-list permits.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Uri;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::allow::{AllowList, Guard, is_public};
use crate::client::Error;
use crate::proxy::Proxy;

/// Longest wait for one address to accept.
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// How long an address is tried alone before the next one is tried too (RFC 8305, section 5).
const HEAD_START: Duration = Duration::from_millis(250);
/// Most addresses of one name that are tried.
const ADDRESSES_MAX: usize = 8;

/// A destination of connections. It is displayed as `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    /// A name or an address. An IPv6 address is in brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// Whether the traffic is encrypted.
    pub is_tls: bool,
}

/// How a server is reached.
enum Route<'a> {
    Direct(Vec<SocketAddr>),
    /// With the `HOST:PORT` that the proxy gets.
    Tunnel(&'a Proxy, String),
    /// The proxy gets the addresses that were checked.
    Tunnels(&'a Proxy, Vec<SocketAddr>),
}

impl Server {
    /// Returns the server of an HTTP or HTTPS URL.
    #[must_use]
    pub fn of_url(url: &str) -> Option<Self> {
        url.parse().ok().map(|uri| Self::of_uri(&uri))
    }

    /// Returns the TLS server at `HOST` or `HOST:PORT`.
    #[must_use]
    pub fn of_address(address: &str) -> Option<Self> {
        Self::of_url(&format!("https://{address}"))
    }

    pub(crate) fn of_uri(uri: &Uri) -> Self {
        let is_tls = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        Self { host: uri.host().unwrap_or_default().to_owned(), port, is_tls }
    }

    /// Returns the host without brackets.
    #[must_use]
    pub fn bare_host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    /// Checks that the guard allows the server, and does not connect.
    ///
    /// # Errors
    /// [`Error::Denied`], or [`Error::Connection`] if the name has no address.
    pub async fn check(&self, guard: &Guard) -> Result<(), Error> {
        self.route(Some(&guard.list())).await.map(drop)
    }

    /// Opens a TCP connection where the guard allows it.
    ///
    /// # Errors
    /// [`Error::Denied`], [`Error::Connection`] or [`Error::Proxy`].
    pub async fn dial(&self, guard: Option<&Guard>) -> Result<TcpStream, Error> {
        if let Some(guard) = guard {
            guard.record_dial(self);
        }
        let list = guard.map(Guard::list);
        match self.route(list.as_deref()).await? {
            Route::Tunnel(proxy, target) => Box::pin(proxy.tunnel(&target)).await,
            Route::Tunnels(proxy, addresses) => Box::pin(race_tunnels(proxy, addresses)).await,
            Route::Direct(addresses) => race(addresses)
                .await
                .map_err(|error| Error::Connection(format!("cannot connect to {self}: {error}"))),
        }
    }

    /// A proxy gets a name only if that name is listed. Otherwise it gets the address that was
    /// checked, so its own DNS cannot lead anywhere else.
    async fn route<'a>(&self, list: Option<&'a AllowList>) -> Result<Route<'a>, Error> {
        let Some(list) = list else {
            return Ok(match Proxy::of_process()?.filter(|proxy| proxy.serves(self)) {
                Some(proxy) => Route::Tunnel(proxy, self.to_string()),
                None => Route::Direct(self.addresses().await?),
            });
        };
        if let Some(proxy) = list.proxy_for_name(self) {
            return Ok(Route::Tunnel(proxy, self.to_string()));
        }
        let allowed = self.allowed_addresses(list).await?;
        let proxy = list.proxy.as_ref().filter(|proxy| proxy.serves(self));
        Ok(match proxy {
            Some(proxy) if allowed.iter().all(|address| is_public(address.ip())) => {
                Route::Tunnels(proxy, allowed)
            }
            _ => Route::Direct(allowed),
        })
    }

    async fn allowed_addresses(&self, list: &AllowList) -> Result<Vec<SocketAddr>, Error> {
        if self.bare_host().parse::<IpAddr>().is_err() {
            list.check_name(&self.host, self.port)?;
        }
        let (mut allowed, mut denial) = (Vec::new(), None);
        for address in self.addresses().await? {
            match list.check_address(&self.host, address, self.is_tls) {
                Ok(()) => allowed.push(address),
                Err(denied) => denial = denial.or(Some(denied)),
            }
        }
        denial.filter(|_| allowed.is_empty()).map_or(Ok(allowed), |denied| Err(denied.into()))
    }

    /// Returns all addresses of the host, whatever a list allows.
    ///
    /// # Errors
    /// [`Error::Connection`].
    pub async fn addresses(&self) -> Result<Vec<SocketAddr>, Error> {
        let found = lookup_host((self.bare_host(), self.port)).await;
        let unresolved = |why| Error::Connection(format!("cannot resolve {}: {why}", self.host));
        found.map(Iterator::collect).map_err(unresolved)
    }
}

/// Returns the first connection that one of the addresses accepts.
pub(crate) async fn race(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    race_with(addresses, connect, io::ErrorKind::NotFound.into()).await
}

async fn race_tunnels(proxy: &Proxy, addresses: Vec<SocketAddr>) -> Result<TcpStream, Error> {
    let tunnel = |address: SocketAddr| async move { proxy.tunnel(&address.to_string()).await };
    race_with(addresses, tunnel, Error::Connection("the name has no address".to_owned())).await
}

/// Starts each attempt when the previous one has failed or used up its head start. If all fail,
/// returns the first address's error, because the resolver puts addresses without a route last.
/// Returns `failure` if there is no address.
async fn race_with<E, F: Future<Output = Result<TcpStream, E>>>(
    addresses: Vec<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
    mut failure: E,
) -> Result<TcpStream, E> {
    let mut waiting = alternate_families(addresses).into_iter().take(ADDRESSES_MAX).enumerate();
    let mut attempts = FuturesUnordered::new();
    loop {
        if let Some((index, address)) = waiting.next() {
            let started = attempt(address);
            attempts.push(async move { (index, started.await) });
        }
        match timeout(HEAD_START, attempts.next()).await {
            Ok(Some((_, Ok(stream)))) => return Ok(stream),
            Ok(Some((0, Err(error)))) => failure = error,
            Ok(None) => return Err(failure),
            Ok(Some(_)) | Err(_) => {}
        }
    }
}

async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_MAX, TcpStream::connect(address)).await;
    let stream = stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
    stream.set_nodelay(true).map(|()| stream)
}

/// Keeps the resolver's order within each family, and starts with the family that it prefers.
fn alternate_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let is_v6_first = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, other): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == is_v6_first);
    let pairs = (0..preferred.len().max(other.len())).map(|at| [preferred.get(at), other.get(at)]);
    pairs.flatten().flatten().copied().collect()
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Calls [`Server::dial`] for a host and port.
///
/// # Errors
/// As [`Server::dial`].
pub async fn dial(
    guard: Option<&Guard>,
    name: &str,
    port: u16,
    is_tls: bool,
) -> Result<TcpStream, Error> {
    Server { host: name.to_owned(), port, is_tls }.dial(guard).await
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// The first address used to take all of a key set's three seconds.
    #[tokio::test]
    async fn next_address_is_tried_while_a_silent_one_is_still_pending() {
        // A listener whose queue is full ignores further connections.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let full = socket.listen(0).unwrap();
        let silent = full.local_addr().unwrap();
        let _queued = TcpStream::connect(silent).await.unwrap();
        let working = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = working.local_addr().unwrap();

        let mut racing = pin!(race(vec![silent, address]));
        tokio::time::pause();
        assert!(futures::poll!(&mut racing).is_pending());
        tokio::time::advance(2 * HEAD_START).await;
        let early = futures::poll!(&mut racing);
        // Only an attempt that has started by now can arrive, because nothing polls the race.
        tokio::time::resume();
        timeout(Duration::from_secs(30), working.accept()).await.unwrap().unwrap();
        let stream = match early {
            std::task::Poll::Ready(stream) => stream,
            std::task::Poll::Pending => racing.await,
        };
        assert_eq!(stream.unwrap().peer_addr().unwrap(), address);
    }

    /// The proxy forwards nothing. It ignores port 1, fails port 2 and accepts port 3.
    #[tokio::test]
    async fn next_address_is_tried_through_a_proxy() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Proxy::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let serve = async {
            let mut open = Vec::new();
            while open.len() < 3 {
                let ((mut stream, _), mut head) = (listener.accept().await.unwrap(), String::new());
                while !head.ends_with("\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap().into());
                }
                let response = match head.split(' ').nth(1) {
                    Some("127.0.0.1:2") => "HTTP/1.1 502 X\r\n\r\n",
                    Some("127.0.0.1:3") => "HTTP/1.1 200 OK\r\n\r\n3",
                    _ => "",
                };
                stream.write_all(response.as_bytes()).await.unwrap();
                open.push(stream);
            }
            open
        };
        let addresses = (1..=3).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect();
        let dial = async { race_tunnels(&proxy, addresses).await.unwrap() };
        let (_open, mut stream) = tokio::join!(serve, dial);
        assert_eq!(stream.read_u8().await.unwrap(), b'3');
    }

    /// A host without an IPv6 route blamed the network for a server that was only stopped.
    #[tokio::test]
    async fn failure_of_the_preferred_address_is_reported() {
        let addresses = (1..=3).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect();
        let fail = |address: SocketAddr| std::future::ready(Err(address.port()));
        assert_eq!(race_with(addresses, fail, 0_u16).await.unwrap_err(), 1);
    }

    #[test]
    fn many_addresses_of_one_family_do_not_displace_the_other() {
        let v6 = |port| SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, port));
        let v4 = SocketAddr::from(([127, 0, 0, 1], 1));
        let ordered = alternate_families((1..=9).map(v6).chain([v4]).collect());
        assert_eq!((ordered.len(), &ordered[..4]), (10, &[v6(1), v4, v6(2), v6(3)][..]));
    }
}
