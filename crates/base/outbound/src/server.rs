//! A host and port, and the TCP connections to it that the allow-list permits.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

use http::Uri;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::allow::Guard;
use crate::client::Error;

/// Longest wait for one address to accept.
const CONNECT_MAX: Duration = Duration::from_secs(3);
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

    /// Returns the server's addresses that the guard allows, and connects to none of them.
    ///
    /// # Errors
    /// [`Error::Denied`] if it allows none, [`Error::Connection`] if the name has no address.
    pub async fn resolve(&self, guard: Option<&Guard>) -> Result<Vec<SocketAddr>, Error> {
        let (Self { host, port, is_tls }, list) = (self, guard.map(Guard::list));
        if let Some(list) = &list
            && self.bare_host().parse::<IpAddr>().is_err()
        {
            list.check_name(host, *port)?;
        }
        let unresolved = |error| Error::Connection(format!("cannot resolve {host}: {error}"));
        let addresses = lookup_host((self.bare_host(), *port)).await.map_err(unresolved)?;
        let (mut allowed, mut denial) = (Vec::new(), None);
        for address in addresses.take(ADDRESSES_MAX) {
            match list.as_ref().map(|list| list.check_address(host, address, *is_tls)) {
                Some(Err(denied)) => denial = denial.or(Some(denied)),
                _ => allowed.push(address),
            }
        }
        if allowed.is_empty() {
            let none = || unresolved(io::ErrorKind::NotFound.into());
            return Err(denial.map_or_else(none, Error::Denied));
        }
        Ok(allowed)
    }

    /// Opens a TCP connection to the first address that the guard allows and that accepts.
    ///
    /// # Errors
    /// [`Error::Denied`] or [`Error::Connection`].
    pub async fn dial(&self, guard: Option<&Guard>) -> Result<TcpStream, Error> {
        if let Some(guard) = guard {
            guard.record_dial(self);
        }
        let mut failure = io::Error::from(io::ErrorKind::NotFound);
        for address in self.resolve(guard).await? {
            let stream = timeout(CONNECT_MAX, TcpStream::connect(address))
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            match stream.and_then(|stream| stream.set_nodelay(true).map(|()| stream)) {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = error,
            }
        }
        Err(Error::Connection(format!("cannot connect to {self}: {failure}")))
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Calls [`Server::dial`] for a host and port.
///
/// # Errors
/// [`Error::Denied`] or [`Error::Connection`].
pub async fn dial(
    guard: Option<&Guard>,
    name: &str,
    port: u16,
    is_tls: bool,
) -> Result<TcpStream, Error> {
    Server { host: name.to_owned(), port, is_tls }.dial(guard).await
}
